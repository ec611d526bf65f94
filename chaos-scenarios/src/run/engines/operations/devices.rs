//! Sensors that publish, move and fall silent, and the comparison of their records with the truth.

use super::cases::InvariantCase;
use super::client::{Connection, get, items, login};
use super::topology::MQTT_PORT;
use super::world::{NodeStateAtStart, OperationsRun, pause};
use broker_core::codec::packet::Publish;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::task::spawn_local;

/// The pause at which the silence rule fires.
pub(super) const SILENCE_MS: u64 = 10_000;
/// The time in which the members copy the record of a device that has disconnected.
const COPY_MS: u64 = 6_000;
/// The time in which a node saves its records.
const SAVE_MS: u64 = 70_000;

const ROUTE: &str = "/devices?search=sensor-&limit=1000";

/// The truth about a device. Each has a single connection.
#[derive(Clone, Default)]
struct ExpectedDevice {
    node: usize,
    connected_at: u64,
    closed_at: Option<u64>,
    sent: u64,
    acknowledged: u64,
    /// The members that must have the final record, and since when.
    copies: Option<(Vec<usize>, u64)>,
}

type ExpectedDevices = Rc<RefCell<BTreeMap<String, ExpectedDevice>>>;

pub(super) fn start(world: &Rc<OperationsRun>) {
    let devices = ExpectedDevices::default();
    for number in 0..3 {
        spawn_local(sensor(world.clone(), devices.clone(), number));
    }
    spawn_local(check_records(world.clone(), devices));
}

/// Publishes to one watched topic. Each connection has a new client identifier, and thus its own record.
async fn sensor(world: Rc<OperationsRun>, devices: ExpectedDevices, number: usize) {
    let topic = format!("sensor/{number}");
    for serial in 0.. {
        while world.are_sensors_offline.get() {
            pause(500).await;
        }
        let (node, connected_at, client) =
            (world.any_node(), world.now(), format!("sensor-{number}-{serial}"));
        let Ok(mut connection) = Connection::open(&world, node, MQTT_PORT, login(&client, "device", 0)).await
        else {
            pause(500).await;
            continue;
        };
        let update = |change: &dyn Fn(&mut ExpectedDevice)| {
            change(devices.borrow_mut().entry(client.clone()).or_default());
        };
        update(&|device| *device = ExpectedDevice { node, connected_at, ..ExpectedDevice::default() });
        let end = world.now() + world.between(5_000, 30_000);
        while world.now() < end || world.is_ending.get() {
            if world.are_sensors_offline.get() {
                break;
            }
            let sent_at = world.now();
            update(&|device| device.sent += 1);
            world.traffic.borrow_mut().topics.entry(topic.clone()).or_default().0 = sent_at;
            if connection.publish(&world, &topic, true).await != Some(true) {
                break;
            }
            update(&|device| device.acknowledged += 1);
            world.traffic.borrow_mut().topics.insert(topic.clone(), (world.now(), sent_at));
            world.traffic.borrow_mut().cleared.remove(&topic);
            pause(2_000).await;
        }
        update(&|device| device.closed_at = Some(world.now()));
        connection.close().await;
        // One sensor rarely pauses, so that a false alert has a topic.
        if number > 0 && world.one_in(2) {
            let end = world.now() + world.between(3_000, 60_000);
            world.note(&format!("{topic} pauses"));
            let has_deletions = world.one_in(2);
            while world.now() < end && world.continues_after(500, 500).await {
                if has_deletions && world.one_in(8) {
                    delete_retained(&world, &topic).await;
                }
            }
        }
    }
}

/// Deletes the stale value of a silent sensor. That is no reading, so the cause of its alert remains.
async fn delete_retained(world: &OperationsRun, topic: &str) {
    let connect = login("cleanup", "device", 0);
    let Ok(mut connection) = Connection::open(world, world.any_node(), MQTT_PORT, connect).await else {
        return;
    };
    world.note(&format!("the retained message of {topic} is deleted"));
    world.traffic.borrow_mut().cleared.insert(topic.to_owned());
    connection.send(world, Publish { retain: true, ..Publish::new(topic, String::new()) }).await;
    connection.close().await;
}

async fn check_records(world: Rc<OperationsRun>, devices: ExpectedDevices) {
    loop {
        // Queries are rare, because each one also makes its node copy the records.
        for _ in 0..world.between(4, 12) {
            pause(1_000).await;
            devices.borrow_mut().values_mut().for_each(|device| note_copies(&world, device));
        }
        let (probe, before) = (world.probe(world.any_node()), devices.borrow().clone());
        let listed = get(probe.node, ROUTE).await.unwrap_or_default();
        compare_survivors(&world, probe, &listed, &before).await;
        if !world.is_undisturbed(probe) {
            continue;
        }
        let topology = world.topology.borrow();
        for (client, device) in before {
            let record = items(&listed["items"])
                .iter()
                .find(|record| record["client"] == client)
                .unwrap_or(&Value::Null);
            let after = devices.borrow()[&client].clone();
            let origin = &topology.hosts[device.node];
            let keeps = |node: usize, since: u64| {
                let host = &topology.hosts[node];
                host.wiped_at < since && !host.crashes.iter().any(|at| (since..since + SAVE_MS).contains(at))
            };
            let is_at_origin =
                origin.crashed_at < device.connected_at && topology.reaches(probe.node, device.node);
            let is_copied = device.copies.is_some_and(|(nodes, since)| {
                // A node fetches the others' copies only when it starts, or loses a member.
                let has_fetched = origin.stopped_at.max(topology.hosts[probe.node].started_at) > since
                    && topology.cuts.is_empty();
                nodes.into_iter().any(|node| {
                    (node == probe.node || (has_fetched && topology.reaches(probe.node, node)))
                        && keeps(node, since)
                })
            });
            let published = record["published"].as_u64().unwrap_or(0);
            let mut holds = published <= after.sent;
            if is_at_origin || is_copied {
                holds &=
                    published >= device.acknowledged && record["connects"] == 1 && record["user"] == "device";
            }
            match after.closed_at {
                Some(at) if at + COPY_MS < probe.at => holds &= record["is_connected"] != true,
                None if is_at_origin => {
                    holds &= record["is_connected"] == true && record["node"] == origin.id;
                }
                _ => {}
            }
            let ExpectedDevice { node, acknowledged, closed_at, .. } = after;
            let truth =
                format!("{client} ({acknowledged} messages at node {node}, closed at {closed_at:?} ms)");
            world.check(
                InvariantCase::DeviceRecord,
                holds,
                &format!("node {} lists {truth} as {record}", probe.node),
            );
        }
    }
}

/// Checks that another node knows as much about the last devices of a lost node as the one that has
/// `listed` them.
async fn compare_survivors(
    world: &OperationsRun,
    probe: NodeStateAtStart,
    listed: &Value,
    devices: &BTreeMap<String, ExpectedDevice>,
) {
    if world.topology.borrow().is_whole() {
        return;
    }
    for node in world.members().into_iter().filter(|node| *node != probe.node) {
        let Some(other) = get(node, ROUTE).await else { continue };
        for (client, device) in devices {
            let origin = &world.topology.borrow().hosts[device.node];
            if !origin.is_up
                && origin.started_at < device.connected_at
                && origin.stopped_at + 3 * COPY_MS < probe.at
                && world.is_undisturbed(probe)
            {
                let counts = [listed, &other].map(|list| {
                    items(&list["items"])
                        .iter()
                        .find(|record| record["client"] == *client)
                        .map(|record| &record["published"])
                });
                world.check(
                    InvariantCase::Survivors,
                    counts[0] == counts[1],
                    &format!("nodes {} and {node} count {counts:?} messages of {client}", probe.node),
                );
            }
        }
    }
}

fn note_copies(world: &OperationsRun, device: &mut ExpectedDevice) {
    let topology = world.topology.borrow();
    let Some(closed_at) = device.closed_at else { return };
    if device.copies.is_none()
        && closed_at + COPY_MS < world.now()
        && world.stable_ms() > 2 * COPY_MS
        && topology.has_quorum(device.node)
        && topology.hosts[device.node].crashed_at < device.connected_at
    {
        let nodes = topology.members().into_iter().filter(|node| topology.reaches(*node, device.node));
        device.copies = Some((nodes.collect(), world.now()));
    }
}
