//! Clients that log in, publish and subscribe at random nodes, and compare each outcome with the model.

use super::cases::InvariantCase;
use super::client::{Connection, RESPONSE_MS, api, durable, get, http, login, tls_net, within};
use super::files::{self, ADMIN_TOKEN};
use super::model::{AppliedVersions, BanTarget, CERTIFICATES, PossibleNodeState, TOPICS, USERS};
use super::topology::{GUEST_PORT, MQTT_PORT, NAT_PORT, PEERS_PORT, SETTLE_MS, TLS_PORT, address};
use super::world::{NodeStateAtStart, OperationsRun, pause};
use broker_core::codec::packet::Connect;
use broker_core::codec::{QoS, ReasonCode};
use quorate_admin::admin_client::request_from_any_node;
use quorate_common::secret::Secret;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse};
use quorate_node::peer::handshake::{INVITED, Identity};
use quorate_node::transport::Net as _;
use serde_json::Value;
use std::rc::Rc;
use tokio::task::spawn_local;

pub(super) fn start(world: &Rc<OperationsRun>) {
    for task in 0..5 {
        spawn_local(log_in_repeatedly(world.clone(), task));
    }
    for user in 0..USERS {
        spawn_local(keep_session(world.clone(), user));
    }
    spawn_local(use_certificates(world.clone()));
    spawn_local(check_nodes(world.clone()));
}

/// The credentials of a client, and the bans that would apply to it.
struct Login {
    client: String,
    user: usize,
    password: u64,
    bans: Vec<BanTarget>,
}

impl Login {
    /// A login with a password that `node` may accept, if the user has one.
    fn current(world: &OperationsRun, node: usize, task: &str, user: usize) -> Self {
        let password = world.pick(&world.possible(confirmed(world.probe(node)), &|view| view.password(user)));
        let password = password.unwrap_or_else(|| earlier_password(world, user));
        Login { client: format!("{task}-user-{user}"), user, password, bans: vec![BanTarget::User(user)] }
    }

    fn expectation(&self, view: &PossibleNodeState<'_>) -> InvariantCase {
        match view.password(self.user) {
            None => InvariantCase::UnknownUser,
            Some(password) if password != self.password => InvariantCase::OldPassword,
            Some(_) if view.bans_any(&self.bans) => InvariantCase::Banned,
            Some(_) => InvariantCase::ValidLogin,
        }
    }

    /// Whether an open connection must end. A new password in a file leaves it open.
    fn is_evicted(&self, view: &PossibleNodeState<'_>) -> bool {
        let is_replaced =
            view.settings.users.get(&self.user).is_some_and(|password| *password != Some(self.password));
        is_replaced || view.password(self.user).is_none() || view.bans_any(&self.bans)
    }

    async fn connect(
        &self,
        world: &OperationsRun,
        probe: NodeStateAtStart,
        session: fn(Connect) -> Connect,
    ) -> Option<Connection> {
        let port = if self.bans.contains(&BanTarget::Guests) { GUEST_PORT } else { MQTT_PORT };
        let connect = session(login(&self.client, &format!("user-{}", self.user), self.password));
        let attempt = Connection::open(world, probe.node, port, connect).await;
        let reason = attempt.as_ref().map_or_else(|reason| *reason, |_| Some(ReasonCode::Success));
        let observed = format!(
            "node {} answers {} and password {} with {reason:?}",
            probe.node, self.client, self.password
        );
        let expected = world.possible(confirmed(probe), &|view| self.expectation(view));
        let is_verdict = matches!(
            reason,
            Some(
                ReasonCode::Success
                    | ReasonCode::BadUserNameOrPassword
                    | ReasonCode::Banned
                    | ReasonCode::NotAuthorized
            )
        );
        if !expected.contains(&InvariantCase::ValidLogin) && is_verdict {
            world.check(expected[0], attempt.is_err(), &observed);
        } else if world.certain(probe, &|view| self.expectation(view)) == Some(InvariantCase::ValidLogin)
            && (is_verdict || world.is_undisturbed(probe))
        {
            world.check(InvariantCase::ValidLogin, attempt.is_ok(), &observed);
        }
        attempt.ok()
    }
}

/// Holds the node to the changes that it has confirmed before a restart, too.
fn confirmed(probe: NodeStateAtStart) -> NodeStateAtStart {
    NodeStateAtStart {
        applied: AppliedVersions { settings: probe.applied.confirmed, ..probe.applied },
        ..probe
    }
}

/// One of the user's latest passwords, or the one in a file, which the settings may override.
fn earlier_password(world: &OperationsRun, user: usize) -> u64 {
    let model = world.model.borrow();
    let in_file = model.newest_files(world.any_node()).users.get(&user);
    world.pick(&Vec::from_iter(model.passwords[user].iter().rev().take(3).chain(in_file).copied()))
}

/// The first two tasks mostly test logins, and the others stay connected.
async fn log_in_repeatedly(world: Rc<OperationsRun>, task: usize) {
    while world.continues_after(100, 1_000).await {
        let (probe, user) = (world.probe(world.any_node()), world.below(USERS));
        let mut login = Login::current(&world, probe.node, &format!("login-{task}"), user);
        login.bans.extend((task == 0).then_some(BanTarget::Client(user)));
        login.bans.extend(world.one_in(3).then_some(BanTarget::Guests));
        if task < 2 && world.one_in(2) {
            login.password = earlier_password(&world, user);
        }
        let Some(mut connection) = login.connect(&world, probe, |connect| connect).await else { continue };
        // A login that has raced with a change is the most likely one to be overlooked.
        if task >= 2 || world.certain(probe, &|view| login.expectation(view)).is_none() || world.one_in(30) {
            stay_connected(&world, &login, probe, &mut connection, if task >= 2 { 15 } else { 2 }).await;
        }
        connection.close().await;
    }
}

async fn stay_connected(
    world: &OperationsRun,
    login: &Login,
    opened: NodeStateAtStart,
    connection: &mut Connection,
    rounds: u32,
) {
    let mut subscribed = [None; TOPICS];
    for _ in 0..rounds {
        let topic = world.below(TOPICS);
        let is_answered =
            use_topic(world, login, opened.node, connection, topic, &mut subscribed[topic]).await.is_some();
        if !world.continues_after(500, 2_000).await {
            return;
        }
        let probe = world.probe(opened.node);
        let is_open = is_answered && connection.ping().await;
        let observed = format!(
            "{} with password {} is {} node {}",
            login.client,
            login.password,
            if is_open { "still served by" } else { "no longer served by" },
            probe.node
        );
        let access = |view: &PossibleNodeState<'_>| {
            (login.is_evicted(view), view.settings.users.get(&login.user).copied())
        };
        if world.certain(probe, &|view| login.is_evicted(view)) == Some(true) {
            world.check(InvariantCase::ConnectionEnds, !is_open, &observed);
        } else if world.is_undisturbed(opened) && matches!(world.certain(opened, &access), Some((false, _))) {
            world.check(InvariantCase::ConnectionStays, is_open, &observed);
        }
        if !is_open {
            return;
        }
    }
}

/// Subscribes to a topic of this client, if necessary, and publishes to it. `None` if a response is missing.
async fn use_topic(
    world: &OperationsRun,
    login: &Login,
    node: usize,
    connection: &mut Connection,
    topic: usize,
    subscribed: &mut Option<NodeStateAtStart>,
) -> Option<()> {
    let (probe, name) = (world.probe(node), format!("topic-{topic}/{}", login.client));
    let allows = |probe, action| world.certain(probe, &|view| view.allows(login.user, action, topic));
    let judge = |action, is_allowed: bool| {
        let observed =
            format!("node {node} {} {action} on {name}", if is_allowed { "allows" } else { "denies" });
        world.note(&observed);
        if let Some(expected) = allows(probe, action) {
            world.check(
                if expected { InvariantCase::Allowed } else { InvariantCase::Denied },
                is_allowed == expected,
                &observed,
            );
        }
        is_allowed
    };
    if subscribed.is_none() && judge("subscribe", connection.subscribe(&name, QoS::AtMostOnce).await?) {
        *subscribed = Some(probe);
    }
    let payload = world.now().to_string();
    if judge("publish", connection.publish(world, &name, false).await?)
        && let Some(since) = *subscribed
    {
        pause(500).await;
        connection.ping().await.then_some(())?;
        let has_arrived = connection.received.drain(..).any(|message| message.payload == payload);
        world.log.borrow_mut().delivered += u64::from(has_arrived);
        if allows(probe, "subscribe") == Some(false) {
            world.check(InvariantCase::Delivery, !has_arrived, &format!("node {node} delivers {name}"));
        } else if allows(since, "subscribe") == Some(true) && world.is_undisturbed(since) {
            world.check(
                InvariantCase::Delivery,
                has_arrived,
                &format!("node {node} does not deliver {name}"),
            );
        }
    }
    Some(())
}

/// Leaves a durable session of `user`, which must last until the operator removes the user.
async fn keep_session(world: Rc<OperationsRun>, user: usize) {
    let probe_all = || Vec::from_iter(world.members().into_iter().map(|node| world.probe(node)));
    let exists = |probe: &NodeStateAtStart| world.certain(*probe, &|view| view.password(user).is_some());
    while world.continues_after(1_000, 3_000).await {
        let (mut created, probe) = (probe_all(), world.probe(world.any_node()));
        if exists(&probe) != Some(true) || !world.is_undisturbed(probe) {
            continue;
        }
        let login = Login::current(&world, probe.node, "session", user);
        let Some(connection) = login.connect(&world, probe, durable).await else { continue };
        connection.close().await;
        let mut absent_since = probe_all();
        loop {
            let recent = probe_all();
            pause(3_000).await;
            if !absent_since.iter().all(|probe| exists(probe) == Some(false)) {
                absent_since = probe_all();
            }
            let (asked, route) = (world.probe(world.any_node()), format!("/session?id={}", login.client));
            let Some((status @ (200 | 404), _)) = api(asked.node, "GET", &route, &Value::Null).await else {
                continue;
            };
            let observed = format!("node {} answers {route} with {status}", asked.node);
            let entry = |probe| world.certain(probe, &|view| view.settings.users.get(&user).copied());
            let topology = world.topology.borrow();
            // A removal from the files only locks the session.
            let is_promised = entry(absent_since[0]) == Some(Some(None));
            let is_due = is_promised
                && absent_since.iter().all(|probe| exists(probe) == Some(false))
                && asked.at >= absent_since[0].at.max(topology.changed_at + SETTLE_MS) + 11_000;
            if !world.is_undisturbed(asked) {
                continue;
            } else if created.iter().any(|probe| exists(probe) == Some(true)) {
                world.check(InvariantCase::SessionKept, status == 200, &observed);
            } else if is_due || status == 404 {
                world.check(InvariantCase::SessionDeleted, status == 404, &observed);
            }
            if status == 404 {
                break;
            }
            // The session has survived all earlier removals.
            if recent.iter().all(|probe| exists(probe) == Some(true) && world.is_undisturbed(*probe)) {
                created = recent;
            }
        }
    }
}

async fn use_certificates(world: Rc<OperationsRun>) {
    let nets = Vec::from_iter((0..CERTIFICATES).map(|number| tls_net(&world, &format!("cert-{number}"))));
    while world.continues_after(500, 3_000).await {
        let (opened, number) = (world.probe(world.any_node()), world.below(CERTIFICATES));
        let (node, client) = (opened.node, format!("cert-{number}"));
        let connect = Connect { user_name: None, password: None, ..login(&client, "", 0) };
        let mut connection = match within(RESPONSE_MS, nets[number].connect(address(node, TLS_PORT))).await {
            Some(Ok(stream)) => Connection::over(&world, node, Box::new(stream), connect).await.ok(),
            _ => None,
        };
        let is_revoked = |probe| world.certain(probe, &|view| view.settings.revoked.contains(&number));
        let mut probe = opened;
        for _ in 0..8 {
            if is_revoked(probe) == Some(true) {
                world.check(
                    InvariantCase::Revoked,
                    connection.is_none(),
                    &format!("node {node} serves {client}"),
                );
            } else if is_revoked(opened) == Some(false) && world.is_undisturbed(opened) {
                world.check(
                    InvariantCase::ConnectionStays,
                    connection.is_some(),
                    &format!("node {node} does not serve {client}"),
                );
            }
            let Some(open) = &mut connection else { break };
            probe = world.probe(node);
            // The certificates of open connections are checked on a blocking thread.
            pause(1_500).await;
            if !open.ping().await {
                connection = None;
            }
        }
    }
}

/// Checks the state of a random node that no single login shows.
async fn check_nodes(world: Rc<OperationsRun>) {
    while world.continues_after(500, 1_500).await {
        let node = world.any_node();
        check_token(&world, world.probe(node)).await;
        check_destinations(&world, world.probe(node)).await;
        if world.is_undisturbed(world.probe(node)) {
            check_address_limit(&world, world.probe(node)).await;
            check_cache(&world, world.probe(node)).await;
            if world.has(files::MEMBER_TLS) && world.one_in(2) {
                check_invitation(&world, world.probe(node)).await;
            }
        }
    }
}

async fn check_token(world: &OperationsRun, probe: NodeStateAtStart) {
    let token = world.between(0, 1);
    if let Some((status, _)) = http(probe.node, &files::token(token), "GET /api/v1/whoami", "json", &[]).await
        && let Some(current) = world.certain(probe, &|view| view.files.token)
    {
        world.check(
            InvariantCase::Token,
            (status == 200) == (token == current),
            &format!("node {} answers token {token} with {status}", probe.node),
        );
    }
}

async fn check_address_limit(world: &OperationsRun, probe: NodeStateAtStart) {
    let mut open = Vec::new();
    for number in 0..3 {
        open.extend(
            Connection::open(world, probe.node, NAT_PORT, login(&format!("nat-{number}"), "device", 0)).await,
        );
    }
    let limit = world.certain(probe, &|view| view.settings.address_limit.unwrap_or(view.files.address_limit));
    if let Some(limit) = limit.filter(|_| world.is_undisturbed(probe)) {
        let observed =
            format!("node {} accepts {} of 3 connections at the limit {limit}", probe.node, open.len());
        world.check(
            InvariantCase::AddressLimit,
            open.len() as u64 == if limit == 0 { 3 } else { limit },
            &observed,
        );
    }
    for connection in open {
        connection.close().await;
    }
}

/// Logs all users in at another node. The probed node must then admit them without a slow check.
async fn check_cache(world: &Rc<OperationsRun>, probe: NodeStateAtStart) {
    let (other, mut verified) = (world.probe(world.any_node()), Vec::new());
    for user in 0..USERS {
        let login = Login::current(world, other.node, "cache", user);
        if let Some(connection) = login.connect(world, world.probe(other.node), |connect| connect).await {
            connection.close().await;
            verified.push(login);
        }
    }
    pause(2_500).await;
    let misses = async || {
        let (_, metrics) = http(probe.node, ADMIN_TOKEN, "GET /metrics", "json", &[]).await?;
        String::from_utf8_lossy(&metrics)
            .lines()
            .find_map(|line| line.strip_prefix("quorate_password_cache_misses_total ")?.parse::<u64>().ok())
    };
    let (ended, mut own) = (world.traffic.borrow().logins[probe.node].1, 0);
    let Some(before) = misses().await else { return };
    let logins = Vec::from_iter(verified.into_iter().map(|login| {
        let world = world.clone();
        spawn_local(async move {
            login.connect(&world, world.probe(probe.node), |connect| connect).await.map(|_| login)
        })
    }));
    for login in logins {
        let Some(Login { user, password, .. }) = login.await.expect("a login does not panic") else {
            continue;
        };
        // A tag ends when its password changes, even if only this node's file has changed and is then
        // restored.
        let mut in_file = Vec::from_iter(
            world.model.borrow().files[probe.node]
                .iter()
                .map(|files| files.users.get(&user) == Some(&password)),
        );
        in_file.dedup();
        if in_file.ends_with(&[true, false, true]) {
            continue;
        }
        own += u64::from(
            [probe, other]
                .iter()
                .all(|probe| world.certain(*probe, &|view| view.password(user)) == Some(Some(password))),
        );
    }
    if let Some(after) = misses().await
        && own > 0
        && world.is_undisturbed(probe)
        && world.is_undisturbed(other)
        && world.topology.borrow().reaches(probe.node, other.node)
    {
        let others = world.traffic.borrow().logins[probe.node].0 - ended - own;
        world.check(
            InvariantCase::CacheShared,
            after - before <= others,
            &format!("node {} has {} misses with {others} uncached logins", probe.node, after - before),
        );
    }
}

async fn check_destinations(world: &OperationsRun, probe: NodeStateAtStart) {
    if let Some(listed) = get(probe.node, "/alerts/destinations").await
        && let Some(has_chat) = world.certain(probe, &|view| view.files.has_chat)
    {
        world.check(
            InvariantCase::Listed,
            listed.to_string().contains("webhooks.slack") == has_chat,
            &format!("node {} lists {listed}", probe.node),
        );
    }
}

/// Fetches the files for a new member, as `quorate join` does.
async fn check_invitation(world: &OperationsRun, probe: NodeStateAtStart) {
    let (expires_at_s, peers) = (u32::MAX.into(), address(probe.node, PEERS_PORT));
    let secret = Secret::from_bytes(files::SECRET).invitation(expires_at_s);
    let identity = Identity { cluster: "lab".to_owned(), node: INVITED, boot_epoch: expires_at_s, secret };
    let read = || {
        ["passwords", "quorate.toml"].map(|name| {
            quorate_common::text_file::read(&files::path(world, probe.node, name), 1 << 20)
                .expect("the file exists")
        })
    };
    let [passwords, config] = read();
    let response = request_from_any_node(
        &tls_net(world, "node"),
        &identity,
        &peers.into(),
        peers,
        &AdminRequest::JoinBundle,
    )
    .await;
    let rules = |text: &str| text.matches("topic-").count();
    if world.is_undisturbed(probe) && read() == [&*passwords, &*config] && rules(&config) > 0 {
        let is_current = matches!(response, Ok(AdminResponse::JoinBundle(bundle))
            if bundle.passwords == Some(passwords)
                && bundle.rules.lines().next().map(rules) == Some(rules(&config)));
        world.check(
            InvariantCase::Invitation,
            is_current,
            &format!("node {} sends other files or none", probe.node),
        );
    }
}
