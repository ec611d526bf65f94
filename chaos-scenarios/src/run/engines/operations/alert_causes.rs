//! Provokes alerts, and derives from the true state of the run whether each alert has a cause.

use super::client::{Connection, durable, login};
use super::devices::SILENCE_MS;
use super::files::{FAILED_LOGINS_MAX, RELAY};
use super::topology::{MQTT_PORT, SETTLE_MS};
use super::world::{OperationsRun, pause};
use broker_core::codec::packet::Ack;
use broker_core::codec::{Packet, QoS, ReasonCode};
use std::fmt;
use std::rc::Rc;
use tokio::task::spawn_local;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CauseCertainty {
    Absent,
    /// Some node can rightly see the cause.
    Possible,
    /// The node that must report the cause can see it.
    Certain,
}

impl fmt::Display for CauseCertainty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CauseCertainty::Absent => "absent",
            CauseCertainty::Possible => "possible",
            CauseCertainty::Certain => "certain",
        })
    }
}

pub(super) fn start(world: &Rc<OperationsRun>) {
    spawn_local(fill_disks(world.clone()));
    spawn_local(get_stuck(world.clone()));
}

/// The current cause of each alert, by name and subject. An alert that is not listed has none.
pub(super) fn sample(world: &OperationsRun) -> Vec<(String, CauseCertainty)> {
    let (topology, traffic, now) = (world.topology.borrow(), world.traffic.borrow(), world.now());
    let mut causes = Vec::new();
    let mut add = |alert: &str, is_possible: bool, is_certain: bool| {
        let cause = if is_certain {
            CauseCertainty::Certain
        } else if is_possible {
            CauseCertainty::Possible
        } else {
            CauseCertainty::Absent
        };
        causes.push((alert.to_owned(), cause));
    };
    let members = topology.members();
    let running = Vec::from_iter(members.iter().copied().filter(|node| topology.hosts[*node].is_up));
    let (serving, minority): (Vec<usize>, Vec<usize>) =
        running.iter().partition(|node| topology.has_quorum(**node));
    let is_changing = members.iter().any(|node| !topology.hosts[*node].is_listed);
    add(
        "no_quorum",
        serving.is_empty() || !minority.is_empty() || world.stable_ms() < 2_000,
        !minority.is_empty(),
    );
    for &node in &members {
        let (host, id) = (&topology.hosts[node], topology.hosts[node].id);
        let is_lost = !running.iter().any(|other| *other != node && topology.reaches(node, *other))
            && running.iter().any(|other| *other != node);
        add(
            &format!("node_down node {id}"),
            !host.is_up || is_changing || running.iter().any(|other| !topology.reaches(node, *other)),
            is_lost,
        );
        if let Some(former) = id.checked_sub(quorate_common::config::REJOIN_ID_STEP) {
            add(&format!("node_down node {former}"), is_changing, false);
        }
        add(&format!("clock_differs node {id}"), false, host.clock_offset_ms != 0);
        add(&format!("disk_nearly_full node {id}"), host.has_low_disk, host.has_low_disk && host.is_up);
        let failed = |window_ms| {
            traffic
                .failed_logins
                .iter()
                .rev()
                .take_while(move |(_, at, _)| at + window_ms > now && *at >= host.started_at)
                .filter(|login| login.0 == node)
        };
        add(
            &format!("failed_logins node {id}"),
            failed(66_000).count() + 3 > FAILED_LOGINS_MAX,
            host.is_up && failed(59_000).filter(|login| login.2).count() > FAILED_LOGINS_MAX,
        );
    }
    let model = world.model.borrow();
    let versions = |node: &usize| {
        model.files[*node][model.applied[*node].files..].iter().map(|files| (&files.users, &files.rules))
    };
    let may_differ = running
        .iter()
        .flat_map(versions)
        .any(|one| running.iter().flat_map(versions).any(|other| one != other));
    let differ = |a: &usize, b: &usize| {
        topology.reaches(*a, *b) && versions(a).all(|one| versions(b).all(|other| one != other))
    };
    add("settings_differ", may_differ, serving.iter().any(|a| serving.iter().any(|b| differ(a, b))));
    let may_have_chat = |has_chat| {
        running.iter().any(|node| {
            model.files[*node][model.applied[*node].files..].iter().any(|files| files.has_chat == has_chat)
        })
    };
    add(
        "settings_differ alert destination webhooks.slack",
        may_have_chat(true) && may_have_chat(false),
        false,
    );
    if world.has(RELAY) {
        add("settings_differ alert destination alerts.webhook", true, serving.contains(&1));
    }
    for (topic, (latest, acknowledged)) in &traffic.topics {
        // The last messages at a lost node may not have been copied.
        let unknown_ms = if world.stable_ms() < SETTLE_MS + SILENCE_MS { 6_000 } else { 500 };
        // A node that has restarted waits for the pause. Without a retained message, it may not know the topic.
        let knows_topic = |node: &usize| {
            let started_at = topology.hosts[*node].started_at;
            started_at < *acknowledged || (!traffic.cleared.contains(topic) && started_at + SILENCE_MS < now)
        };
        add(
            &format!("topic_silent {topic}"),
            now + unknown_ms >= acknowledged + SILENCE_MS,
            now > latest + SILENCE_MS && serving.iter().any(knows_topic),
        );
    }
    add(
        "session_stuck client \"stuck\"",
        traffic.stuck_connections.is_some(),
        traffic.stuck_connections >= Some(5) && !serving.is_empty(),
    );
    causes
}

async fn fill_disks(world: Rc<OperationsRun>) {
    while world.continues_after(2_000, 25_000).await {
        let node = world.pick(&[1, world.any_node()]);
        world.note(&format!("the disk of node {node} is nearly full"));
        world.topology.borrow_mut().hosts[node].has_low_disk = true;
        let end = world.now() + world.between(5_000, 45_000);
        while world.now() < end && world.continues_after(500, 500).await {}
        world.note(&format!("the disk of node {node} has space"));
        world.topology.borrow_mut().hosts[node].has_low_disk = false;
    }
}

/// A client that closes its connections on one message, and much later acknowledges it.
async fn get_stuck(world: Rc<OperationsRun>) {
    let visit = async |acknowledges: bool| {
        pause(1_000).await;
        let mut connection =
            Connection::open(&world, world.any_node(), MQTT_PORT, durable(login("stuck", "device", 0)))
                .await
                .ok()?;
        pause(1_200).await;
        connection.subscribe("poison", QoS::AtLeastOnce).await?;
        let ids = Vec::from_iter(connection.received.iter().filter_map(|message| message.id));
        if acknowledges {
            ids.iter()
                .for_each(|id| connection.client.queue(&Packet::PubAck(Ack::new(*id, ReasonCode::Success))));
            connection.close().await;
        } else if ids.is_empty() {
            connection.publish(&world, "poison", false).await?;
        }
        Some(ids.len())
    };
    while world.continues_after(5_000, 50_000).await {
        let (mut count, end) = (0, world.now() + world.between(40_000, 100_000));
        while world.now() < end && world.continues_after(500, 500).await {
            world.traffic.borrow_mut().stuck_connections = Some(count);
            if count < 5 && visit(false).await > Some(0) && world.stable_ms() > SETTLE_MS {
                count += 1;
            }
        }
        world.note("stuck acknowledges its messages from now on");
        world.traffic.borrow_mut().stuck_connections = Some(0);
        while visit(true).await != Some(0) || world.stable_ms() < SETTLE_MS {}
        world.traffic.borrow_mut().stuck_connections = None;
    }
}
