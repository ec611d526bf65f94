//! Changes the replicated settings and the files at random, and records each change in the model.

use super::cases::InvariantCase;
use super::client::{api, get, items};
use super::devices::SILENCE_MS;
use super::model::{API_USERS, AccessRule, BanTarget, CERTIFICATES, NodeFiles, Settings, TOPICS, USERS};
use super::topology::{GUEST_NETWORK, JOINER};
use super::world::{OperationsRun, node_list, pause};
use super::{files, webhook};
use serde_json::{Value, json};
use std::fmt;
use std::rc::Rc;
use tokio::task::spawn_local;

/// The error of cluster time, which decides when a ban ends.
const CLOCK_ERROR_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
enum SettingsChange {
    SetPassword { user: usize, password: u64 },
    RemoveUser(usize),
    UnsetUser(usize),
    AddRule { rule: AccessRule, is_first: bool },
    RemoveRule { topic: usize, index: usize },
    Ban { target: BanTarget, number: usize, seconds: Option<u64> },
    Unban(BanTarget),
    Revoke(usize),
    Unrevoke(usize),
    AddressLimit(Option<u64>),
    AddWebhook(&'static str),
    RemoveWebhook,
    WatchSensors,
}

impl fmt::Display for SettingsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            SettingsChange::SetPassword { user, password } => {
                write!(f, "give user-{user} password {password}")
            }
            SettingsChange::RemoveUser(user) => write!(f, "remove user-{user}"),
            SettingsChange::UnsetUser(user) => write!(f, "remove the override of user-{user}"),
            SettingsChange::AddRule { rule, is_first: true } => write!(f, "prepend the rule \"{rule}\""),
            SettingsChange::AddRule { rule, is_first: false } => write!(f, "append the rule \"{rule}\""),
            SettingsChange::RemoveRule { topic, index } => {
                write!(f, "remove rule {} of topic-{topic}/#", index + 1)
            }
            SettingsChange::Ban { target, seconds: None, .. } => write!(f, "ban {}", ban_field(target).1),
            SettingsChange::Ban { target, seconds: Some(seconds), .. } => {
                write!(f, "ban {} for {seconds} s", ban_field(target).1)
            }
            SettingsChange::Unban(target) => write!(f, "unban {}", ban_field(target).1),
            SettingsChange::Revoke(number) => write!(f, "revoke cert-{number}"),
            SettingsChange::Unrevoke(number) => write!(f, "remove the revocation of cert-{number}"),
            SettingsChange::AddressLimit(Some(limit)) => write!(f, "set the address limit to {limit}"),
            SettingsChange::AddressLimit(None) => f.write_str("unset the address limit"),
            SettingsChange::AddWebhook(name) => write!(f, "add the webhook {name}"),
            SettingsChange::RemoveWebhook => write!(f, "remove the webhook {}", webhook::TEMPORARY),
            SettingsChange::WatchSensors => f.write_str("watch the sensors"),
        }
    }
}

/// The number of independent parts of the settings. Changes of different parts commute.
const PARTS: usize = API_USERS + TOPICS + 4;

impl SettingsChange {
    fn draw(world: &OperationsRun, part: usize, settings: &Settings) -> SettingsChange {
        if part < API_USERS {
            let user = part;
            let has_entry = |node| {
                world.certain(world.probe(node), &|view| view.files.users.contains_key(&user)) == Some(true)
            };
            let is_in_files = world.members().into_iter().all(has_entry);
            return match (settings.users.get(&user), world.below(4)) {
                (Some(None), 0 | 1) => SettingsChange::UnsetUser(user),
                (Some(Some(_)), 0 | 1) if is_in_files => SettingsChange::UnsetUser(user),
                (Some(Some(_)), 1 | 2) => SettingsChange::RemoveUser(user),
                (None, 0 | 1) if is_in_files => SettingsChange::RemoveUser(user),
                _ => SettingsChange::SetPassword {
                    user,
                    password: world.model.borrow_mut().new_password(user),
                },
            };
        }
        let topic = part - API_USERS;
        if let Some(rules) = settings.rules.get(topic) {
            return match world.below(3) {
                index if index < rules.len() => SettingsChange::RemoveRule { topic, index },
                _ => SettingsChange::AddRule { rule: draw_rule(world, topic), is_first: world.one_in(2) },
            };
        }
        match (topic - TOPICS, world.below(CERTIFICATES)) {
            (0, _) => match settings.bans.keys().nth(world.below(3)) {
                Some(target) => SettingsChange::Unban(*target),
                None => {
                    let user = world.below(USERS);
                    let target =
                        world.pick(&[BanTarget::User(user), BanTarget::Client(user), BanTarget::Guests]);
                    let seconds = (!world.one_in(3)).then(|| world.between(5, 30));
                    let ends = &mut world.model.borrow_mut().ban_ends;
                    ends.push((
                        seconds.map_or(u64::MAX, |seconds| world.now() + 1_000 * seconds - CLOCK_ERROR_MS),
                        u64::MAX,
                    ));
                    SettingsChange::Ban { target, number: ends.len() - 1, seconds }
                }
            },
            (1, number) if settings.revoked.contains(&number) => SettingsChange::Unrevoke(number),
            (1, number) => SettingsChange::Revoke(number),
            (2, _) => SettingsChange::AddressLimit(world.pick(&[None, None, Some(0), Some(1), Some(2)])),
            (_, 0) if settings.has_temporary_webhook => SettingsChange::RemoveWebhook,
            _ => SettingsChange::AddWebhook(webhook::TEMPORARY),
        }
    }

    fn apply(self, mut settings: Settings) -> Settings {
        match self {
            SettingsChange::SetPassword { user, password } => _ = settings.users.insert(user, Some(password)),
            SettingsChange::RemoveUser(user) => _ = settings.users.insert(user, None),
            SettingsChange::UnsetUser(user) => _ = settings.users.remove(&user),
            SettingsChange::AddRule { rule, is_first: true } => settings.rules[rule.topic].insert(0, rule),
            SettingsChange::AddRule { rule, is_first: false } => settings.rules[rule.topic].push(rule),
            SettingsChange::RemoveRule { topic, index } => _ = settings.rules[topic].remove(index),
            SettingsChange::Ban { target, number, .. } => _ = settings.bans.insert(target, number),
            SettingsChange::Unban(target) => _ = settings.bans.remove(&target),
            SettingsChange::Revoke(number) => _ = settings.revoked.insert(number),
            SettingsChange::Unrevoke(number) => _ = settings.revoked.remove(&number),
            SettingsChange::AddressLimit(limit) => settings.address_limit = limit,
            SettingsChange::AddWebhook(name) => settings.has_temporary_webhook |= name == webhook::TEMPORARY,
            SettingsChange::RemoveWebhook => settings.has_temporary_webhook = false,
            SettingsChange::WatchSensors => {}
        }
        settings
    }

    /// Makes one attempt at `node`, whose settings must be current. The status 404 means that the change had
    /// already taken effect.
    async fn attempt(self, world: &OperationsRun, node: usize, before: &Settings) -> Option<(u16, Value)> {
        let delete = |route: String| ("DELETE", route, Value::Null);
        let (method, route, body) = match self {
            SettingsChange::SetPassword { user, password } => {
                let name = format!("user-{user}");
                let body = json!({ "name": name, "password": password.to_string() });
                match api(node, "PUT", "/user/password", &body).await? {
                    (404, _) if world.one_in(2) => ("POST", "/users".into(), body),
                    (404, _) => (
                        "POST",
                        "/users/import".into(),
                        json!({ "users": [{ "name": name, "hash": files::hash(world, password) }] }),
                    ),
                    response => return Some(response),
                }
            }
            SettingsChange::RemoveUser(user) => delete(format!("/user?name=user-{user}")),
            SettingsChange::UnsetUser(user) => delete(format!("/user/override?name=user-{user}")),
            SettingsChange::AddRule { rule: AccessRule { topic, .. }, .. }
            | SettingsChange::RemoveRule { topic, .. } => {
                let (filter, listed) = (format!("topic-{topic}/#"), get(node, "/acl").await?);
                let rules = Vec::from_iter(
                    items(&listed["items"])
                        .iter()
                        .filter(|rule| rule["filter"] == filter && rule["source"] == "cluster"),
                );
                match self {
                    _ if rules.len() != before.rules[topic].len() => return Some((404, listed)),
                    SettingsChange::RemoveRule { index, .. } => {
                        delete(format!("/acl?id={}", rules[index]["id"]))
                    }
                    SettingsChange::AddRule { rule: AccessRule { user, action, access, .. }, is_first } => {
                        let (user, position) =
                            (user.map(|user| format!("user-{user}")), is_first.then_some(1));
                        let body = json!({
                            "user": user, "action": action, "access": access, "filter": filter,
                            "position": position
                        });
                        ("POST", "/acl".into(), body)
                    }
                    _ => unreachable!("the change concerns a rule"),
                }
            }
            SettingsChange::Ban { target, seconds, .. } => {
                let (field, value) = ban_field(target);
                ("POST", "/bans".into(), json!({ field: value, "duration_s": seconds }))
            }
            SettingsChange::Unban(target) => {
                let (field, value) = ban_field(target);
                delete(format!("/bans?{field}={value}"))
            }
            SettingsChange::Revoke(number) => {
                let path = world.folder.path().join(format!("cert-{number}.crt"));
                let pem =
                    quorate_common::text_file::read(&path, 1 << 20).expect("the certificate was issued");
                ("POST", "/revocations".into(), json!({ "certificate": pem }))
            }
            SettingsChange::Unrevoke(number) => {
                let (name, listed) = (format!("cert-{number}"), get(node, "/revocations").await?);
                let found =
                    items(&listed["items"]).iter().find(|item| item["subject"].to_string().contains(&name));
                let Some(found) = found else { return Some((404, Value::Null)) };
                delete(format!("/revocations?fingerprint={}", found["fingerprint"].as_str()?))
            }
            SettingsChange::AddressLimit(value) => {
                ("PUT", "/limits".into(), json!({ "name": "connections_per_address_max", "value": value }))
            }
            SettingsChange::AddWebhook(name) => (
                "PUT",
                format!("/alerts/destination?name={name}"),
                json!({ "kind": "webhook", "url": webhook::url(name) }),
            ),
            SettingsChange::RemoveWebhook => {
                delete(format!("/alerts/destination?name={}", webhook::TEMPORARY))
            }
            SettingsChange::WatchSensors => (
                "PUT",
                "/silence/rules".into(),
                json!({ "filter": "sensor/+", "after_s": SILENCE_MS / 1_000 }),
            ),
        };
        world.busy_node.set(Some(node));
        api(node, method, &route, &body).await
    }

    /// Retries at random nodes until the change is committed. Returns the nodes that have confirmed it.
    async fn commit(self, world: Rc<OperationsRun>, before: Settings) -> Vec<usize> {
        let mut is_retry = false;
        loop {
            let (probe, members) = (world.probe(world.any_node()), world.members());
            let node = probe.node;
            // Any commit brings the node up to date, and keeps undecided attempts from committing later.
            let is_current = (!is_retry && probe.applied.settings == world.model.borrow().committed)
                || matches!(
                    api(node, "PUT", "/presence", &json!({ "enabled": false })).await,
                    Some((200, _))
                );
            let response = if is_current { self.attempt(&world, node, &before).await } else { None };
            let (status, body) = response.unwrap_or_default();
            let observed = format!("node {node} answers the request to {self} with {status}");
            world.note(&observed);
            let may_be_done = is_retry
                || matches!(self, SettingsChange::Unban(target)
                    if world.certain(probe, &|view| view.bans_any(&[target])
                        || !view.settings.bans.contains_key(&target)) != Some(true));
            let is_done = status == 200 || (status == 404 && may_be_done);
            if is_done || world.is_undisturbed(probe) {
                world.check(InvariantCase::Change, is_done, &format!("{observed} {body}"));
            }
            if is_done {
                if let SettingsChange::Ban { number, seconds: Some(seconds), .. } = self {
                    world.model.borrow_mut().ban_ends[number].1 =
                        world.now() + 1_000 * seconds + CLOCK_ERROR_MS;
                }
                let (topology, warnings) = (world.topology.borrow(), body["warnings"].to_string());
                let has_confirmed = |node: &usize| {
                    let host = &topology.hosts[*node];
                    status == 200
                        && host.is_listed
                        && host.started_at < probe.at
                        && !warnings.contains(&format!("node {} has not", host.id))
                };
                return members.into_iter().filter(has_confirmed).collect();
            }
            is_retry = true;
            pause(500).await;
        }
    }
}

fn ban_field(target: BanTarget) -> (&'static str, String) {
    match target {
        BanTarget::User(user) => ("user", format!("user-{user}")),
        BanTarget::Client(user) => ("client", format!("login-0-user-{user}")),
        BanTarget::Guests => ("address", GUEST_NETWORK.to_owned()),
    }
}

fn draw_rule(world: &OperationsRun, topic: usize) -> AccessRule {
    let (user, action) =
        (world.one_in(2).then(|| world.below(USERS)), world.pick(&["publish", "subscribe", "all"]));
    AccessRule { user, topic, action, access: world.pick(&["allow", "deny"]) }
}

/// Commits `changes` concurrently. They must commute.
async fn change_settings(world: &Rc<OperationsRun>, changes: &[SettingsChange]) {
    let (first, began) = (world.model.borrow().committed, world.now());
    let mut tasks = Vec::new();
    for change in changes {
        world.note(&format!("the operator begins to {change}"));
        let versions = &mut world.model.borrow_mut().settings;
        // A node can have any subset of the changes. The last version has them all.
        for index in first..versions.len() {
            versions.push(change.apply(versions[index].clone()));
        }
        tasks.push(spawn_local(change.commit(world.clone(), versions[first].clone())));
    }
    let mut confirmed = world.members();
    confirmed.retain(|node| world.topology.borrow().hosts[*node].is_listed);
    for task in tasks {
        let nodes = task.await.expect("the operator does not panic");
        confirmed
            .retain(|node| nodes.contains(node) && world.topology.borrow().hosts[*node].started_at < began);
    }
    let model = &mut *world.model.borrow_mut();
    model.committed = model.settings.len() - 1;
    confirmed.into_iter().for_each(|node| model.confirm(node, model.committed));
}

/// Adds the permanent destinations and the silence rule.
pub(super) async fn set_up(world: &Rc<OperationsRun>) {
    spawn_local(track_catch_up(world.clone()));
    pause(3_000).await;
    change_settings(
        world,
        &[
            SettingsChange::AddWebhook(webhook::STEADY),
            SettingsChange::AddWebhook(webhook::FLAKY),
            SettingsChange::WatchSensors,
        ],
    )
    .await;
}

/// A node with a quorum must learn a committed change within seconds, even if it has not confirmed it.
async fn track_catch_up(world: Rc<OperationsRun>) {
    loop {
        let (committed, probes) = (
            world.model.borrow().committed,
            Vec::from_iter(world.members().into_iter().map(|node| world.probe(node))),
        );
        pause(1_500).await;
        for probe in probes.into_iter().filter(|probe| world.is_undisturbed(*probe)) {
            world.model.borrow_mut().confirm(probe.node, committed);
        }
    }
}

pub(super) async fn run(world: Rc<OperationsRun>) {
    let mut next_edit = 0;
    while world.continues_after(300, 2_500).await {
        if world.now() >= next_edit {
            let differ = edit_files(&world).await;
            next_edit =
                world.now() + if differ { world.between(5_000, 50_000) } else { world.between(3_000, 9_000) };
            continue;
        }
        let settings = world.model.borrow().settings.last().cloned().unwrap_or_default();
        let mut parts = vec![world.below(PARTS), world.below(PARTS)];
        parts.truncate(if parts[0] == parts[1] || world.one_in(2) { 1 } else { 2 });
        change_settings(
            &world,
            &Vec::from_iter(parts.into_iter().map(|part| SettingsChange::draw(&world, part, &settings))),
        )
        .await;
    }
}

/// Edits the files of some nodes, and reloads them. Returns whether only one node was edited.
async fn edit_files(world: &OperationsRun) -> bool {
    let mut new = world.model.borrow().newest_files(world.any_node()).clone();
    for user in (0..USERS).filter(|_| world.one_in(3)) {
        if new.users.remove(&user).is_none() || world.one_in(2) {
            new.users.insert(user, world.model.borrow_mut().new_password(user));
        }
    }
    if world.one_in(2) {
        // The last rules allow each topic, so that most requests succeed.
        let rules = (0..world.below(3)).map(|_| draw_rule(world, world.below(TOPICS)));
        new.rules.splice(..new.rules.len() - TOPICS, rules);
    }
    if world.one_in(4) {
        reload_invalid(world, &new).await;
        return false;
    }
    // Each option has few values, so that edits often undo each other.
    new.has_chat = world.one_in(3);
    (new.address_limit, new.token) = (world.between(0, 2), world.between(0, 1));
    let is_reachable =
        |node: &usize| !world.members().contains(node) || world.topology.borrow().has_quorum(*node);
    let nodes = match world.below(8) {
        0 => vec![world.any_node()],
        1 => (1..=JOINER).collect(),
        _ => (1..=JOINER).filter(is_reachable).collect(),
    };
    world.note(&format!("the operator writes to nodes {}: {new}", node_list(&nodes)));
    for node in &nodes {
        files::write(world, *node, &new);
        world.model.borrow_mut().files[*node].push(new.clone());
    }
    reload(world, None).await;
    nodes.len() == 1
}

/// Gives one node the users and rules of `new`, with an error in one of the two files. Neither may take
/// effect.
async fn reload_invalid(world: &OperationsRun, new: &NodeFiles) {
    let node = world.any_node();
    // A node that is still starting would exit.
    if !world.is_undisturbed(world.probe(node)) {
        return;
    }
    let (old, name) =
        (world.model.borrow().newest_files(node).clone(), world.pick(&["passwords", "quorate.toml"]));
    world.note(&format!("the operator damages {name} of node {node}"));
    files::write(world, node, &NodeFiles { users: new.users.clone(), rules: new.rules.clone(), ..old });
    files::write_one(world, node, name, "an invalid line");
    reload(world, Some(node)).await;
    files::write(world, node, &old);
}

async fn reload(world: &OperationsRun, invalid: Option<usize>) {
    let probe = world.probe(world.any_node());
    let (_, report) = api(probe.node, "POST", "/config/reload", &Value::Null).await.unwrap_or_default();
    let topology = world.topology.borrow();
    for node in topology.members() {
        let result = items(&report["nodes"]).iter().find(|result| result["node"] == topology.hosts[node].id);
        let has_reloaded = result.is_some_and(|result| items(&result["errors"]).is_empty());
        world.note(&format!("node {node} has reloaded: {has_reloaded}"));
        if has_reloaded {
            let model = &mut *world.model.borrow_mut();
            model.applied[node].files = model.files[node].len() - 1;
        }
        if world.is_undisturbed(probe) && topology.reaches(probe.node, node) {
            let case = if invalid == Some(node) { InvariantCase::BadReload } else { InvariantCase::Reload };
            world.check(
                case,
                has_reloaded == (case == InvariantCase::Reload),
                &format!("node {node} reports {result:?}"),
            );
        }
    }
}
