//! The routes for access rules.

use super::commit::{ChangeReply, check_string, commit};
use crate::admin_api::activity::cluster_time_ms;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::sessions::count_queued;
use broker_core::auth::{Action, Permissions};
use broker_core::internal::admin::Settings;
use broker_core::{TopicFilter, TopicName};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::PageQuery;
use quorate_common::admin_types::v1::access::{
    AclDecision, AclTest, AclTestQuery, NewRule, Rule, RulePage, RuleQuery, SettingSource, SettingsChanged,
};
use quorate_common::config::{self, ANONYMOUS, AclAccess, AclRule};
use quorate_node::access::bans::BanIndex;
use quorate_node::access::rules::{self, RuleList};
use quorate_node::access::{FileUsersAndRules, users};
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use serde_json::json;
use std::cell::Cell;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<RulePage>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let search = SearchTerm::parse(query.search)?.into_matcher();
    let node = call.node().borrow();
    let rules = listed(node.file_access(), &node.settings()).into_iter().map(|(_, rule)| rule);
    let rules = rules
        .filter(|rule| {
            search.includes(rule.user.iter().chain(&rule.client).chain([&rule.filter]).map(String::as_str))
        })
        .collect();
    let default = if node.has_rules() { AclAccess::Deny } else { AclAccess::Allow };
    Ok(Json(RulePage { list: pager.page(rules, |rule: &Rule| rule.position), default }))
}

pub(in crate::admin_api::v1) async fn add(
    call: ApiCall,
    (): (),
    Json(request): Json<NewRule>,
) -> ChangeReply {
    let rule = parse(&request)?;
    call.audit(json!({ "rule": rule, "position": request.position }));
    let denies_all = Cell::new(false);
    let changed = commit(&call, |files, settings, changed| {
        let mut list = RuleList::read(settings).unwrap_or_default();
        let last = list.rules.len() + 1;
        let position = request.position.unwrap_or(last);
        if !(1..=last).contains(&position) {
            return Err(ApiError::bad_request(format!(
                "`position` must be from 1 to {last}, because replicated rules precede those of the file"
            )));
        }
        let before = rules::effective(files, settings);
        if before.is_empty() {
            changed
                .warnings
                .push("this is the first rule, so access that no rule allows is now denied".to_owned());
        }
        changed.id = Some(list.insert(position - 1, rule.clone()).to_string());
        let after: Vec<AclRule> =
            list.rules.iter().map(|stored| &stored.rule).chain(&*files.acl).cloned().collect();
        denies_all.set(!allows_any(&after));
        changed.warnings.extend(config::shadow_warning(&after, position - 1));
        changed.warnings.extend(config::overridden_denial_warning(&after, position - 1));
        Ok(vec![list.entry()])
    });
    Ok(Json(warn_of_lockout(&call, changed.await?, denies_all.get()).await))
}

pub(in crate::admin_api::v1) async fn remove(
    call: ApiCall,
    RuleQuery { id }: RuleQuery,
    (): (),
) -> ChangeReply {
    call.audit(json!({ "id": id }));
    let denies_all = Cell::new(false);
    let changed = commit(&call, |files, settings, _| {
        let mut list = RuleList::read(settings).unwrap_or_default();
        let index = list.rules.iter().position(|stored| stored.id == id).ok_or_else(|| {
            ApiError::not_found(format!("no replicated rule has the identifier {id}; see `quorate acl list`"))
        })?;
        call.audit(json!({ "rule": list.rules.remove(index).rule }));
        denies_all.set(!allows_any(list.rules.iter().map(|stored| &stored.rule).chain(&*files.acl)));
        Ok(vec![list.entry()])
    });
    Ok(Json(warn_of_lockout(&call, changed.await?, denies_all.get()).await))
}

fn allows_any<'r>(rules: impl IntoIterator<Item = &'r AclRule>) -> bool {
    rules.into_iter().any(|rule| rule.access == AclAccess::Allow)
}

/// Adds a warning with the number of locked messages if the rules now deny all access.
async fn warn_of_lockout(call: &ApiCall, mut changed: SettingsChanged, denies_all: bool) -> SettingsChanged {
    if denies_all {
        let count = count_queued(call).await.map(|count| format!(" ({count})")).unwrap_or_default();
        changed.warnings.push(format!(
            "there is no allow rule, so all access is denied and the queued messages{count} are locked until \
             you add one"
        ));
    }
    changed
}

pub(in crate::admin_api::v1) async fn test(
    call: ApiCall,
    query: AclTestQuery,
    (): (),
) -> Result<Json<AclTest>, ApiError> {
    let filter = TopicFilter::parse(&query.topic.as_str().into())
        .map_err(|error| ApiError::bad_request(format!("`topic` is invalid: {error}")))?;
    let now_ms = cluster_time_ms(call.node());
    let node = call.node().borrow();
    let (files, settings) = (node.file_access(), node.settings());
    let client = query.client.as_deref().unwrap_or_default();
    let mut user = query.user.as_deref().filter(|user| !user.is_empty());
    let mut warnings = Vec::new();
    if BanIndex::read(&settings).matches(client, user, "", now_ms) {
        warnings.push("this client is banned, so it cannot connect");
    }
    if !call.server.listeners().have_certificate_users() {
        if !users::are_required(files, &settings) && user.take().is_some() {
            warnings.push("passwords are not checked, so every client counts as anonymous");
        } else if user.is_some_and(|user| !users::exists(files, &settings, user)) {
            warnings.push("this user does not exist, so the client cannot connect");
        }
    }
    let rules = listed(files, &settings);
    if client.is_empty() && rules.iter().any(|(rule, _)| rule.client.is_some() || rule.filter.contains("%c"))
    {
        warnings.push("some rules depend on the client identifier, which was not given");
    }
    let acl = Vec::from_iter(rules.iter().map(|(rule, _)| rule.clone()));
    let skipped = config::explain_names(&acl, client, user).map(|problem| problem.to_string());
    warnings.extend(skipped.as_deref());
    let mut expanded = Vec::new();
    for (rule, listed) in &rules {
        let mut entries = Vec::new();
        rule.rules_for(&acl, client, user, &mut entries).map_err(|_| {
            ApiError::bad_request(format!(
                "this client cannot connect, because its name would change the meaning of the filter of rule \
                 {}; choose a name without `+`, `#` and `$`",
                listed.position
            ))
        })?;
        expanded.push((Permissions { rules: entries.into(), otherwise: false }, listed));
    }
    let decide = |allows: &dyn Fn(&Permissions) -> bool| {
        // Find the first matching rule. Evaluated alone, a rule that matches gives the same result whether
        // the default is to deny or to allow.
        let matching = expanded.iter().find(|(permissions, _)| {
            allows(permissions) == allows(&Permissions { otherwise: true, ..permissions.clone() })
        });
        AclDecision {
            allowed: matching.map_or(!node.has_rules(), |(permissions, _)| allows(permissions)),
            rule: matching.map(|(_, rule)| (*rule).clone()),
        }
    };
    let topic = TopicName::parse(query.topic.as_str().into()).ok().filter(|_| filter.share().is_none());
    let publish = topic.map(|topic| decide(&|permissions| permissions.allows(Action::Publish, &topic)));
    let subscribe = decide(&|permissions| permissions.allows_filter(&filter));
    if !subscribe.allowed && call.config().wide_subscriptions {
        warnings
            .push("`wide_subscriptions` may accept the subscription, but only allowed topics are delivered");
    }
    Ok(Json(AclTest { publish, subscribe, warnings: warnings.into_iter().map(str::to_owned).collect() }))
}

/// Validates a rule in the same way as an `[[acl]]` table.
fn parse(request: &NewRule) -> Result<AclRule, ApiError> {
    let NewRule { user, anonymous, client, access, action, filter, position: _ } = request;
    for (field, value) in [("user", user.as_ref()), ("client", client.as_ref()), ("filter", Some(filter))] {
        value.map_or(Ok(()), |value| check_string(field, value))?;
    }
    let table = json!({
        "user": user, "anonymous": anonymous, "client": client,
        "access": to_json(access), "action": to_json(action), "filter": filter,
    });
    let rule: AclRule =
        serde_json::from_value(table).map_err(|error| ApiError::bad_request(error.to_string()))?;
    rule.check().map_err(|error| ApiError::bad_request(format!("`filter` is invalid: {error}")))?;
    Ok(rule)
}

/// The replicated rules and those of the configuration file, each with its representation in the API.
fn listed(files: &FileUsersAndRules, settings: &Settings) -> Vec<(AclRule, Rule)> {
    let replicated = RuleList::read(settings).unwrap_or_default().rules;
    let replicated = replicated.into_iter().map(|stored| (Some(stored.id), stored.rule));
    let all = replicated.chain(files.acl.iter().map(|rule| (None, rule.clone())));
    all.zip(1..).map(|((id, rule), position)| (rule.clone(), describe(rule, id, position))).collect()
}

fn describe(rule: AclRule, id: Option<u64>, position: usize) -> Rule {
    let anonymous = rule.user.as_deref() == Some(ANONYMOUS);
    Rule {
        position,
        id,
        source: if id.is_some() { SettingSource::Cluster } else { SettingSource::File },
        user: rule.user.filter(|_| !anonymous),
        anonymous,
        client: rule.client,
        access: rule.access,
        action: rule.action,
        filter: rule.filter,
    }
}
