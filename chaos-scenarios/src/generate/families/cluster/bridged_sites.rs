//! Two sites that a bridge connects, with clients and faults on both sides and faults between them.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use crate::generate::generator::cluster::{blackout, longer_than_a_lease_ms, outage};
use broker_core::ids::NodeId;
use sim::history::{ClientNo, Qos, Version};
use sim::scenario::{BuggifyPoint, Direction, FaultKind, NodeSpec, Scenario, Weights};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "bridged-sites",
    "a bridge between two sites loses, repeats, reorders or loops a message, or does not recover",
    "ours",
    make,
)
.of_one_version();

const TOPICS: [&str; 4] = ["lab/a", "lab/b", "lab/c/1", "hall/a"];
const SAFETY_MS: u64 = 16_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[1, 2, 4]);
    let (local_nodes, remote_nodes) = *builder.rng.pick(&[(3, 3), (3, 3), (3, 1), (3, 1), (1, 3), (1, 1)]);
    let mut like = builder.scenario.topology.nodes[0].clone();
    like.limits.inflight_max = *builder.rng.pick(&[3, 20, like.limits.inflight_max]);
    let all: Vec<NodeId> = (1..=u32::from(local_nodes + remote_nodes)).map(NodeId).collect();
    builder.scenario.topology.nodes =
        all.iter().map(|node| NodeSpec { node: *node, ..like.clone() }).collect();
    let sites: [&[NodeId]; 2] = all.split_at(usize::from(local_nodes)).into();

    builder.nodes = sites[1].to_vec();
    let bridge = builder.durable("bridge");
    builder.spec(bridge).connect_at = None;
    builder.spec(bridge).keep_alive_s = *builder.rng.pick(&[2, 4, 10]);
    // Two opposite bridges rely on MQTT 5.0 to detect their loop.
    let both_dial = builder.spec(bridge).version == Version::V5 && builder.rng.chance(1, 3);
    builder.fault(0, 0, FaultKind::BridgedSites { remote_nodes, client: bridge, both_dial });

    for (site, nodes) in (1..).zip(sites) {
        builder.nodes = nodes.to_vec();
        let subscriber = builder.durable(&format!("subscriber{site}"));
        builder.subscribe(20, subscriber, "#", Qos::ExactlyOnce);
        let publisher = builder.durable(&format!("publisher{site}"));
        let weights = Weights { publish_qos0: 1, publish_qos1: 4, publish_qos2: 12, ..NOTHING };
        builder.work(publisher, (300, SAFETY_MS), (1, 250), weights, &TOPICS);
    }
    if builder.rng.chance(2, 3) {
        let extra_ms = builder.ms(5, 200);
        builder.fault(0, SAFETY_MS, FaultKind::Latency { client: bridge, extra_ms });
    }
    for _ in 0..builder.rng.between(1, 7) {
        let from_ms = builder.ms(500, SAFETY_MS - 1_000);
        match builder.rng.below(5) {
            0 => add_link_fault(&mut builder, bridge, from_ms),
            // The node that runs the bridge fails while it reconnects.
            1 => {
                builder.fault(from_ms, from_ms, FaultKind::Reset { client: bridge });
                let later_ms = from_ms + builder.ms(0, 400);
                add_site_fault(&mut builder, sites[0], later_ms);
            }
            _ => {
                let site = *builder.rng.pick(&sites);
                add_site_fault(&mut builder, site, from_ms);
            }
        }
    }
    if builder.rng.chance(2, 3) {
        let (point, one_in) = (BuggifyPoint::ReconfigureBridge, *builder.rng.pick(&[500, 2_000]));
        builder.fault(500, SAFETY_MS, FaultKind::Buggify { point, node: None, one_in });
    }
    builder.ends(SAFETY_MS)
}

fn add_link_fault(builder: &mut ScenarioBuilder, client: ClientNo, from_ms: u64) {
    let direction = *builder.rng.pick(&[Direction::Both, Direction::ToBroker, Direction::ToClient]);
    let kinds = [
        FaultKind::Reset { client },
        FaultKind::HalfOpen { client },
        FaultKind::Stall { client, direction },
        FaultKind::Fragment { client, bytes_max: 16 },
    ];
    let (kind, length_ms) = (builder.rng.pick(&kinds).clone(), builder.ms(100, 8_000));
    builder.fault(from_ms, from_ms + length_ms, kind);
}

fn add_site_fault(builder: &mut ScenarioBuilder, nodes: &[NodeId], from_ms: u64) {
    let node = *builder.rng.pick(nodes);
    let length_ms = match builder.rng.below(6) {
        0 => longer_than_a_lease_ms(&mut builder.rng),
        _ => builder.ms(100, 7_000),
    };
    let kind = match builder.rng.below(12) {
        0 | 1 => return builder.crash_of(node, from_ms),
        2 => {
            let faults = blackout(&mut builder.rng, nodes, from_ms);
            return faults
                .into_iter()
                .for_each(|(from_ms, until_ms, kind)| builder.fault(from_ms, until_ms, kind));
        }
        3 => FaultKind::Stop { node },
        4 => FaultKind::MemoryPressure { node, exhausted: true },
        5 => FaultKind::DiskFull { node },
        6 => FaultKind::SlowSync { node, extra_ms: builder.ms(20, 300) },
        _ if nodes.len() > 1 => outage(&mut builder.rng, nodes),
        _ => FaultKind::Pause { node },
    };
    builder.fault(from_ms, from_ms + length_ms, kind);
}
