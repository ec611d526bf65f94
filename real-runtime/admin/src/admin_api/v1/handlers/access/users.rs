//! The routes for users. No response contains a password hash.

use super::commit::{ChangeReply, check_string, commit};
use crate::admin_api::access::calls::FindUsers;
use crate::admin_api::access::session_cleanup;
use crate::admin_api::activity::anti_entropy::FlushScope;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::devices::with_view;
use crate::admin_api::v1::handlers::sessions::count_of_user;
use broker_core::internal::admin::{SETTINGS_BYTES_MAX, Settings};
use hyper::StatusCode;
use quorate_common::admin_types::v1::access::{
    HashedUser, IMPORTED_USERS_MAX, SettingSource, SettingsChanged, User, UserImport, UserPage, UserPassword,
    UserQuery, UserSessions, UsersQuery,
};
use quorate_common::config::{Config, explain_names};
use quorate_node::access::users::{self, StoredUser as Stored};
use quorate_node::access::{FileUsersAndRules, rules};
use quorate_node::auth::{PasswordFileError, Passwords, SCRAM, check_name, password_line};
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use quorate_node::util::tasks::spawn_blocking;
use serde_json::json;
use std::collections::BTreeSet;

/// Maximum size of an import. A larger change of the settings is committed in batches, and is not atomic.
pub(in crate::admin_api::v1) const IMPORT_BYTES_MAX: usize = SETTINGS_BYTES_MAX;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: UsersQuery,
    (): (),
) -> Result<Json<UserPage>, ApiError> {
    let pager = Pager::<String>::new(query.limit, query.cursor.as_deref())?;
    let mut page = read_page(&call, SearchTerm::parse(query.search)?, &pager);
    if query.logins == Some(true) {
        page.list.is_complete = call.server.activity.refresh(call.cluster(), FlushScope::Nothing).await;
        with_view(&call, |view| view.add_last_logins(&mut page.list.items));
    }
    Ok(Json(page))
}

fn read_page(call: &ApiCall, search: SearchTerm, pager: &Pager<String>) -> UserPage {
    let search = search.into_matcher();
    let node = call.node().borrow();
    let (files, settings) = (node.file_access(), node.settings());
    let user = |name: &str, source, hash: Option<&str>| User {
        name: name.to_owned(),
        source,
        scram: hash.is_some_and(is_scram),
        overrides_file: source == SettingSource::Cluster && files.hash_of(name).is_some(),
        is_removed: hash.is_none(),
        last_login: None,
    };
    let (names, total) =
        node.user_names(&search, pager.after.as_deref().unwrap_or_default(), pager.limit + 1);
    let page = names.iter().map(|name| match users::get(&settings, name) {
        Some(stored) => user(name, SettingSource::Cluster, stored.hash()),
        None => user(name, SettingSource::File, files.hash_of(name)),
    });
    let mut list = pager.page(page.collect(), |user| user.name.clone());
    list.total = total as u64;
    UserPage { list, passwords_required: users::are_required(files, &settings) }
}

pub(in crate::admin_api::v1) async fn add(
    call: ApiCall,
    (): (),
    Json(request): Json<UserPassword>,
) -> ChangeReply {
    let UserPassword { name, password, scram } = request;
    check_user(&call, &name)?;
    let hash = hash(password, scram.unwrap_or(false)).await?;
    let changed = commit(&call, |files, settings, changed| {
        if users::exists(files, settings, &name) {
            return Err(already_exists(&name));
        }
        warn_about_logins(call.config(), files, settings, changed);
        let acl = rules::effective(files, settings);
        changed.warnings.extend(explain_names(&acl, "", Some(&name)).map(|problem| problem.to_string()));
        Ok(users::set(&name, &hash))
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn import(
    call: ApiCall,
    (): (),
    Json(request): Json<UserImport>,
) -> ChangeReply {
    let too_large = || ApiError::bad_request("the users do not fit into one commit; split the import");
    if request.users.len() > IMPORTED_USERS_MAX {
        return Err(too_large());
    }
    let (mut names, mut entries) = (BTreeSet::new(), Vec::new());
    for (index, HashedUser { name, hash }) in request.users.iter().enumerate() {
        let invalid = |cause: &str| ApiError::bad_request(format!("users[{index}]: {cause}"));
        check_user_name(name).map_err(|error| invalid(&error.message))?;
        if password_line::parse(&format!("user:{hash}")) != Ok(Some(("user", hash))) {
            return Err(invalid("`hash` is not a password hash; `quorate passwd` writes one"));
        }
        if !names.insert(name.as_str()) {
            return Err(invalid("the name is listed twice"));
        }
        entries.extend(users::set(name, hash));
    }
    let sizes = entries.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, |value| value.len()));
    if sizes.sum::<usize>() > IMPORT_BYTES_MAX {
        return Err(too_large());
    }
    call.audit(json!({ "users": names.len(), "first": names.first(), "last": names.last() }));
    let changed = commit(&call, |files, settings, changed| {
        for HashedUser { name, hash } in &request.users {
            let is_repeated = users::get(settings, name).is_some_and(|stored| stored.hash() == Some(hash));
            if !is_repeated && users::exists(files, settings, name) {
                return Err(already_exists(name));
            }
        }
        if !entries.is_empty() {
            warn_about_logins(call.config(), files, settings, changed);
        }
        Ok(entries.clone())
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn set_password(
    call: ApiCall,
    (): (),
    Json(request): Json<UserPassword>,
) -> ChangeReply {
    let UserPassword { name, password, scram } = request;
    check_user(&call, &name)?;
    let uses_scram = {
        let node = call.node().borrow();
        match users::get(&node.settings(), &name) {
            Some(stored) => stored.hash().is_some_and(is_scram),
            None => node.file_access().hash_of(&name).is_some_and(is_scram),
        }
    };
    let hash = hash(password, scram.unwrap_or(uses_scram)).await?;
    let changed = commit(&call, |files, settings, changed| {
        if !users::exists(files, settings, &name) {
            return Err(no_such_user(&name));
        }
        if users::get(settings, &name).is_none() {
            changed.warnings.push(format!(
                "the entry of {name:?} in the password file has no effect now; `quorate users unset` undoes this"
            ));
        }
        Ok(users::set(&name, &hash))
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn count_sessions(
    call: ApiCall,
    UserQuery { name }: UserQuery,
    (): (),
) -> Result<Json<UserSessions>, ApiError> {
    check_user_name(&name)?;
    if !exists_on_a_member(&call, &name).await {
        return Err(no_such_user(&name));
    }
    Ok(Json(count_of_user(&call, &name).await))
}

async fn exists_on_a_member(call: &ApiCall, name: &str) -> bool {
    let is_local = {
        let node = call.node().borrow();
        users::exists(node.file_access(), &node.settings(), name)
    };
    // The user may exist only in another member's password file.
    is_local || {
        let responses = call.cluster().call_all(&FindUsers([name.to_owned()].into())).await;
        responses.values().flatten().any(|found| found.with_password.contains(name))
    }
}

pub(in crate::admin_api::v1) async fn remove(
    call: ApiCall,
    UserQuery { name }: UserQuery,
    (): (),
) -> ChangeReply {
    check_user(&call, &name)?;
    let is_known = exists_on_a_member(&call, &name).await;
    // Count first, because the commit already ends the user's clean sessions, and groups with them.
    let messages = count_of_user(&call, &name).await.messages;
    let mut changed = commit(&call, |_, settings, _| match users::get(settings, &name) {
        Some(Stored::Hash(_)) => Ok(users::remove(settings, &name)),
        None if is_known => Ok(users::remove(settings, &name)),
        _ => Err(no_such_user(&name)),
    })
    .await?;
    if call.server.listeners().have_certificate_users() {
        let warning = "a client certificate of this user stays valid; if there is one, use \
                       `quorate revocations add` or `quorate bans add --user`";
        changed.warnings.push(warning.to_owned());
    }
    match session_cleanup::purge(call.node(), &name).await {
        Ok(sessions) => {
            changed.deleted_sessions = Some(sessions);
            changed.deleted_messages = messages;
        }
        Err(error) => changed.warnings.push(format!("the user's sessions will be deleted later: {error}")),
    }
    Ok(Json(changed))
}

/// Removes a user's replicated password or deletion marker, so that the user's entries in the members'
/// password files apply again.
pub(in crate::admin_api::v1) async fn unset(
    call: ApiCall,
    UserQuery { name }: UserQuery,
    (): (),
) -> ChangeReply {
    check_user(&call, &name)?;
    let changed = commit(&call, |files, settings, _| match users::get(settings, &name) {
        None => Err(ApiError::not_found(format!(
            "the replicated settings have no entry for {name:?}, so the password file already applies"
        ))),
        Some(Stored::Hash(_)) if files.hash_of(&name).is_none() => Err(ApiError::new(
            StatusCode::CONFLICT,
            format!("the password file has no entry for {name:?}; add one, or use `quorate users remove`"),
        )),
        Some(_) => Ok(users::unset(&name)),
    });
    changed.await.map(Json)
}

/// Adds the warnings that accompany a new user.
fn warn_about_logins(
    config: &Config,
    files: &FileUsersAndRules,
    settings: &Settings,
    changed: &mut SettingsChanged,
) {
    if !users::are_required(files, settings) && !config.allow_anonymous {
        let warning = "passwords are now checked; clients without a user name need `allow_anonymous = true`";
        changed.warnings.push(warning.to_owned());
    }
    if config.needs_certificates() {
        let warning = "TLS listeners still require a client certificate; to accept passwords there, set \
                           `password_file` to a file, which may be empty, and restart the nodes";
        changed.warnings.push(warning.to_owned());
    }
}

fn check_user(call: &ApiCall, name: &str) -> Result<(), ApiError> {
    check_user_name(name)?;
    call.audit(json!({ "user": name }));
    Ok(())
}

fn check_user_name(name: &str) -> Result<(), ApiError> {
    check_string("name", name)?;
    check_name(name).map_err(|error| ApiError::bad_request(PasswordFileError::BadName(error).to_string()))
}

fn already_exists(name: &str) -> ApiError {
    let message = format!("the user {name:?} already exists; `quorate users passwd` changes a password");
    ApiError::new(StatusCode::CONFLICT, message)
}

fn no_such_user(name: &str) -> ApiError {
    ApiError::not_found(format!("there is no user {name:?} with a password; see `quorate users list`"))
}

fn is_scram(hash: &str) -> bool {
    hash.starts_with(SCRAM)
}

/// Hashes `password` on a blocking thread, so that the node keeps serving clients.
async fn hash(password: String, for_scram: bool) -> Result<String, ApiError> {
    if password.is_empty() || password.len() > usize::from(u16::MAX) {
        return Err(ApiError::bad_request("`password` must have 1 to 65535 bytes"));
    }
    let failed = |error: String| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error);
    let hashed = spawn_blocking(move || Passwords::hash(password.as_bytes(), for_scram)).await;
    hashed.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
}
