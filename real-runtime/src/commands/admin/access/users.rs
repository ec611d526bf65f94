//! `quorate users`: manages the users of all nodes.

use super::shared::{confirm_password_checks, name_of, notes, print_change};
use super::user_import;
use crate::commands::admin::api::{AdminOptions, ApiClient, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::listing::{ago, counted, list_table, queued_messages};
use crate::commands::admin::render::{print_result, table};
use crate::commands::passwd::read_password;
use clap::{Args, Subcommand};
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::access::{SettingsChanged, User, UserPage, UserPassword, UserSessions};
use quorate_common::error::Failure;
use quorate_node::auth::new_password;
use serde_json::json;

/// List, add, import and remove users, and change passwords, on all nodes
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct UsersOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: UsersCommand,
}

#[derive(Subcommand)]
enum UsersCommand {
    /// List the users with passwords
    List {
        /// Show each user's last login
        #[arg(long)]
        logins: bool,
    },
    /// Add a user
    Add {
        #[command(flatten)]
        user: PasswordOptions,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    Import(user_import::UserImportOptions),
    /// Change a password, and end the user's connections
    Passwd(PasswordOptions),
    /// Print a random password that gets a fast hash; changes no user
    GeneratePassword,
    /// Remove a user, and delete the user's sessions and queued messages
    Remove {
        /// The user's name
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    /// Remove a user's override, so that the password files apply
    Unset {
        /// The user's name
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

#[derive(Args)]
struct PasswordOptions {
    /// The user's name
    #[arg(value_name = "USER")]
    name: String,
    /// Read the password from the first line of standard input, instead of prompting
    #[arg(long)]
    stdin: bool,
    /// Also allow login with SCRAM-SHA-256
    #[arg(long)]
    scram: bool,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(UsersOptions { admin, action }: &UsersOptions) -> Result<(), Failure> {
    match action {
        UsersCommand::List { logins: false } => list(&mut admin.connect()?, admin),
        UsersCommand::List { logins: true } => list_logins(&mut admin.connect()?, admin),
        UsersCommand::Import(options) => user_import::execute(admin, options),
        UsersCommand::Add { user, confirmation } => {
            let mut api = admin.connect()?;
            confirm_password_checks(&mut api, *confirmation)?;
            let changed = api.post("/users", &with_password(user)?)?;
            print_change(admin.format, &changed, &format!("added user {}", user.name))
        }
        UsersCommand::Passwd(user) => {
            let changed = admin.connect()?.put("/user/password", &with_password(user)?)?;
            print_change(admin.format, &changed, &format!("changed the password of {}", user.name))
        }
        UsersCommand::GeneratePassword => {
            let password = new_password()
                .map_err(|error| Failure::run(format!("cannot generate a password: {error}")))?;
            let result = json!({ "password": password });
            print_result(admin.format, &result, |_| password)
        }
        UsersCommand::Remove { name, confirmation } => {
            remove(&mut admin.connect()?, admin, name, *confirmation)
        }
        UsersCommand::Unset { name, confirmation } => {
            let mut api = admin.connect()?;
            confirmation.ask(&format!("make the entry of {name:?} in the password files valid again"))?;
            let changed = api.delete(&with_query("/user/override", &[("name", name)]))?;
            print_change(admin.format, &changed, &format!("removed the override of {name}"))
        }
    }
}

fn remove(
    api: &mut ApiClient,
    admin: &AdminOptions,
    name: &str,
    confirmation: ConfirmFlag,
) -> Result<(), Failure> {
    let path = with_query("/user", &[("name", name)]);
    let response = api.send(Method::GET, &path, None)?;
    // A node of c8cb122c lacks this route.
    let is_unknown = response.status == StatusCode::METHOD_NOT_ALLOWED;
    let counts = if is_unknown { UserSessions::default() } else { api.decode(response)? };
    let losses = match counts.sessions {
        Some(0) => "who has no session".to_owned(),
        Some(sessions) => {
            format!("{} with {}", counted(sessions, "session"), queued_messages(counts.messages))
        }
        None => format!("and the user's sessions with {}", queued_messages(None)),
    };
    confirmation.ask_to_delete(&format!("the user {name:?}, {losses}"))?;
    let changed: SettingsChanged = api.delete(&path)?;
    let deleted = changed.deleted_sessions.filter(|sessions| *sessions > 0).map(|sessions| {
        format!(", and {} with {}", counted(sessions, "session"), queued_messages(changed.deleted_messages))
    });
    print_change(admin.format, &changed, &format!("removed user {name}{}", deleted.unwrap_or_default()))
}

fn list(api: &mut ApiClient, admin: &AdminOptions) -> Result<(), Failure> {
    let passwords_required = api.get::<UserPage>("/users?limit=1")?.passwords_required;
    let page = UserPage { list: api.list("/users", None)?, passwords_required };
    print_result(admin.format, &page, |page| {
        let row = |user: &User| {
            let remark = match (user.is_removed, user.overrides_file) {
                (true, _) => "removed; the entry in the password file has no effect",
                (false, true) => "overrides the password file",
                (false, false) => "",
            };
            let scram = if user.scram { "yes" } else { "no" };
            [user.name.clone(), name_of(user.source), scram.to_owned(), remark.to_owned()]
        };
        let users = table(["user", "source", "scram", "remark"], page.list.items.iter().map(row));
        if passwords_required { users } else { users + &notes(&["passwords are not checked"]) }
    })
}

fn list_logins(api: &mut ApiClient, admin: &AdminOptions) -> Result<(), Failure> {
    let list = api.list::<User>("/users?logins=true", None)?;
    print_result(admin.format, &list, |list| {
        list_table(list, true, ["user", "last login", "client"], |user| match &user.last_login {
            Some(login) => [user.name.clone(), ago(Some(login.age_s)), login.detail.clone()],
            None => [user.name.clone(), "none known".to_owned(), "-".to_owned()],
        })
    })
}

fn with_password(options: &PasswordOptions) -> Result<UserPassword, Failure> {
    let password = String::from_utf8(read_password(options.stdin, "nothing was changed")?)
        .map_err(|_| Failure::usage("the password is not UTF-8; choose another, or use `quorate passwd`"))?;
    Ok(UserPassword { name: options.name.clone(), password, scram: options.scram.then_some(true) })
}
