//! Converts the file of mosquitto's dynamic security plugin to passwords and `[[acl]]` rules.
//!
//! Mosquitto checks a client's own roles, and then the roles of its groups. Each list is ordered by
//! descending priority and then by name, and the first matching ACL decides. Quorate has no roles, so
//! every user gets rules of their own.

mod file;
mod roles;
mod rules;

use super::conf::MosquittoVersion;
use super::directive::MosquittoOptionLine;
use super::locator::{FILE_BYTES_MAX, FileLocator};
use super::unsupported::WILL_DIFFERENCE;
use crate::commands::import_acl::{AclFile, has_placeholder};
use broker_core::internal::base::collect::CollectBTree as _;
use file::{DynsecClient, DynsecGroup, DynsecReference, File};
use quorate_common::config::AclRule;
use quorate_common::error::Failure;
use quorate_node::auth::password_line;
use roles::{AclLists, RoleConverter};
use rules::AclSubject;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of rules. More would not fit into a node's configuration file.
const RULES_MAX: usize = 250_000;
/// Maximum number of comparisons of filters, which bounds the time and the memory of the conversion.
const COST_MAX: usize = 20_000_000;
/// Maximum number of comparisons of filters for one user.
const USER_COST_MAX: usize = 2_000_000;

pub(super) struct DynamicSecurity {
    /// The path as the configuration gives it.
    pub(super) path: String,
    /// The mosquitto version. `None` if neither the configuration nor the plugin's file reveals it.
    pub(super) version: Option<MosquittoVersion>,
    /// Password hashes by user name.
    pub(super) users: BTreeMap<String, String>,
    /// The converted access rules. Never empty, because an empty list allows everything.
    pub(super) rules: Vec<AclRule>,
    /// Whether a client may subscribe to a filter that its rules do not cover.
    pub(super) needs_wide_subscriptions: bool,
}

/// Converts the file that `line` names.
pub(super) fn convert(
    line: &MosquittoOptionLine,
    locator: &FileLocator,
    version: Option<MosquittoVersion>,
) -> Result<DynamicSecurity, Failure> {
    let (path, text) = locator.read(line)?;
    let file = File::parse(&text).map_err(|error| {
        line.error(format!("{} is not a file of dynamic security: {error}; correct it", path.display()))
    })?;
    let version = version.or(file.needs_2_1().then_some(MosquittoVersion::V2_1));
    let roles = by_name(line, "role", &file.roles, |role| &role.rolename)?;
    let groups = by_name(line, "group", &file.groups, |group| &group.groupname)?;
    by_name(line, "user", &file.clients, |client| &client.username)?;

    let (mut users, mut subjects) = (BTreeMap::new(), Vec::new());
    let mut memberships = memberships(&file.groups);
    for client in file.clients.iter().filter(|client| has_usable_name(line, client)) {
        users.extend(password(line, client).map(|hash| (client.username.clone(), hash)));
        let groups = memberships.remove(&*client.username).unwrap_or_default();
        let lists = [&client.roles].into_iter().chain(groups.into_iter().map(|group| &group.roles));
        subjects.push((Some(client), lists.collect::<Vec<_>>()));
    }
    let anonymous = file.anonymous_group.as_deref().and_then(|name| groups.get(name));
    subjects.push((None, anonymous.map(|group| &group.roles).into_iter().collect()));
    check_bindings(line, &file.clients)?;

    // Convert only the roles in use, so that an unused role cannot fail the import or add to its report.
    let members = file.groups.iter().filter(|group| !group.clients.is_empty()).chain(anonymous.copied());
    let references =
        file.clients.iter().flat_map(|client| &client.roles).chain(members.flat_map(|group| &group.roles));
    let used: BTreeSet<&str> = references.filter_map(|role| role.rolename.as_deref()).collect_btree();
    let (converter, mut lists) = (RoleConverter::new(&file, line, version)?, BTreeMap::new());
    for name in used {
        match roles.get(name) {
            Some(role) => drop(lists.insert(name, converter.convert(role)?)),
            None => line.note(format!("the role {name:?} does not exist, so it grants nothing")),
        }
    }

    let (mut rules, mut needs_wide_subscriptions, mut budget) = (Vec::new(), false, COST_MAX);
    // Each comparison can copy a topic filter, so the limit on comparisons is lower if filters are long.
    let longest = file.roles.iter().flat_map(|role| &role.acls).map(|acl| acl.topic.len()).max();
    let (user_cost_max, mut bytes) = (USER_COST_MAX / (1 + longest.unwrap_or(0) / 256), 0);
    for (client, references) in subjects {
        let cost = references.iter().map(|roles| roles.len()).sum();
        let subject = AclSubject {
            user: client.map(|client| &*client.username),
            client_id: client.and_then(|client| client.clientid.as_deref()),
            roles: references.into_iter().flat_map(|roles| in_order(roles, &lists)).collect(),
        };
        budget = budget.saturating_sub(cost);
        let own = subject.rules(&file.defaults, budget.min(user_cost_max));
        let Some(own) = own.filter(|own| budget > 0 && rules.len() + own.list.len() <= RULES_MAX) else {
            return Err(line.error(format!(
                "every user gets their own copy of a role's ACLs, and the import is limited to {RULES_MAX} \
                 rules and {COST_MAX} comparisons, {user_cost_max} for one user; use fewer ACLs"
            )));
        };
        let size = |rule: &AclRule| rule.filter.len() + rule.user.as_ref().map_or(0, String::len);
        bytes += own.list.iter().map(size).sum::<usize>() as u64;
        if bytes > FILE_BYTES_MAX {
            return Err(line.error(format!(
                "every user gets their own copy of a role's ACLs, and the rules would exceed {} MiB; use fewer \
                 or shorter ACLs",
                FILE_BYTES_MAX >> 20
            )));
        }
        budget -= own.cost;
        needs_wide_subscriptions |= own.needs_wide_subscriptions;
        rules.extend(own.list);
    }
    note_differences(line, &file, &rules);
    if rules.is_empty() {
        rules = AclFile::default().ordered_rules();
    }
    Ok(DynamicSecurity { path: line.value.clone(), version, users, rules, needs_wide_subscriptions })
}

/// Fails on a repeated name, because mosquitto's versions disagree on which entry applies.
fn by_name<'a, T>(
    line: &MosquittoOptionLine,
    kind: &str,
    items: &'a [T],
    name: fn(&T) -> &String,
) -> Result<BTreeMap<&'a str, &'a T>, Failure> {
    let mut map = BTreeMap::new();
    match items.iter().find(|item| map.insert(name(item).as_str(), *item).is_some()) {
        Some(item) => Err(line.error(format!("the {kind} {:?} occurs twice; remove one entry", name(item)))),
        None => Ok(map),
    }
}

/// The groups of each user, in the order in which mosquitto checks them.
fn memberships(groups: &[DynsecGroup]) -> BTreeMap<&str, Vec<&DynsecGroup>> {
    let mut all = Vec::new();
    for group in groups {
        let mut seen = BTreeSet::new();
        for member in &group.clients {
            let user = member.username.as_deref().filter(|user| seen.insert(*user));
            all.extend(user.map(|user| (user, member.priority(), group)));
        }
    }
    all.sort_by_key(|(_, priority, group)| (Reverse(*priority), &group.groupname));
    let mut memberships: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (user, _, group) in all {
        memberships.entry(user).or_default().push(group);
    }
    memberships
}

/// The existing roles among `references`, in the order in which mosquitto checks them.
fn in_order<'a>(references: &[DynsecReference], lists: &'a BTreeMap<&str, AclLists>) -> Vec<&'a AclLists> {
    let mut seen = BTreeSet::new();
    let named =
        references.iter().filter_map(|role| Some((Reverse(role.priority()), role.rolename.as_deref()?)));
    let mut roles: Vec<_> = named.filter(|(_, name)| seen.insert(*name)).collect();
    roles.sort_unstable();
    roles.into_iter().filter_map(|(_, name)| lists.get(name)).collect()
}

/// Whether a rule can match exactly this user. Reports the user if not.
fn has_usable_name(line: &MosquittoOptionLine, client: &DynsecClient) -> bool {
    let name = &client.username;
    let is_usable = !name.is_empty()
        && !name.contains(['*', '\0'])
        && !has_placeholder(name)
        && !client.clientid.as_ref().is_some_and(|id| id.contains('*'));
    if !is_usable {
        line.note(format!(
            "the user {name:?} is left out, because no rule can match a name or client identifier that is \
             empty or has `*`, `%c` or `%u`; rename it"
        ));
    }
    is_usable
}

/// The hash for the password file. A user without one keeps their rules, because mosquitto applies
/// those to a login by certificate, and to the user's retained messages.
fn password(line: &MosquittoOptionLine, client: &DynsecClient) -> Option<String> {
    let name = &client.username;
    let checked = |hash: String| match password_line::parse(&format!("{name}:{hash}")) {
        Ok(Some(parsed)) if parsed == (&**name, &*hash) => Ok(hash),
        Err(why) if !name.contains(':') => Err(why),
        _ => Err("a password file cannot hold this name or hash"),
    };
    let hash = match client.disabled {
        true => Err("the user is disabled"),
        false => client.hash().ok_or("the file has none").and_then(checked),
    };
    hash.inspect_err(|why| line.note(format!("the user {name:?} gets no password, because {why}"))).ok()
}

fn check_bindings(line: &MosquittoOptionLine, clients: &[DynsecClient]) -> Result<(), Failure> {
    let mut bound = clients.iter().filter(|client| client.clientid.is_some() && !client.disabled);
    let Some(first) = bound.next() else { return Ok(()) };
    line.widens_access(format!(
        "users with a `clientid` ({}, first {:?}) could connect with another identifier, and occupy it, \
         though without access to any topic; remove these bindings",
        1 + bound.count(),
        first.username
    ))
}

fn note_differences(line: &MosquittoOptionLine, file: &File, rules: &[AclRule]) {
    line.note(
        "roles and groups become rules for each user; `quorate users` and `quorate acl` replace `$CONTROL`",
    );
    line.note("a client may use a shared subscription for every filter that it may read");
    line.note(WILL_DIFFERENCE);
    let defaults = &file.defaults;
    if !defaults.unsubscribe {
        line.note("the default access forbids unsubscribing, but in Quorate a client may always unsubscribe");
    }
    if defaults.send || (defaults.subscribe && defaults.receive) {
        line.note("the default access becomes rules for `#` and `$SYS`, but none for other `$` topics");
    }
    if rules.iter().any(|rule| rule.filter.contains("%c")) {
        line.note("ACLs with `%c` refuse the connection of a client whose identifier contains `+` or `#`");
    }
}
