//! Builds the scenario of a setting: pairs of a publisher and a subscriber, spread over sites that
//! have one node each.

use super::{Choice, FaultClass, Setting};
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use sim::history::{ClientNo, Qos, Subscription, Version};
use sim::scenario::{
    Action, Architecture, ClientSpec, FaultKind, PeerRoads, Phases, PublishSpec, Scenario, Span, Weights,
    When, Workload,
};

/// The number of pairs.
pub(super) const PAIRS: u32 = 6;
/// The times of a run, in milliseconds. In this order: clients connect, subscribers subscribe, publishers
/// start, the fault starts, the fault ends, and publishers stop.
const CONNECTED_MS: u64 = 2_500;
const SUBSCRIBED_MS: u64 = 3_000;
pub(super) const BEGIN_MS: u64 = 4_000;
pub(super) const FAULT_START_MS: u64 = 7_000;
pub(super) const FAULT_END_MS: u64 = 13_000;
pub(super) const END_MS: u64 = 18_000;
/// The pause between two messages of a publisher, in milliseconds.
pub(super) const PAUSE_MS: u64 = 200;
/// How much longer a slow link takes, in milliseconds.
const SLOW_MS: u64 = 300;

/// The topic of a pair. Each seed has other topics, because with shards it matters which node leads
/// the shard of a topic.
pub(super) fn topic(seed: u64, pair: u32) -> String {
    format!("site/{seed}/{pair}")
}

/// The client that subscribes to the topic of a pair.
pub(super) fn subscriber(pair: u32) -> u32 {
    2 * pair + 1
}

/// The publishers' workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Nothing.
    None,
    /// Each publishes five times a second.
    Steady,
    /// Each publishes every millisecond, with QoS 0, while its subscriber subscribes.
    WhileSubscribing,
}

/// Builds the scenario.
pub(super) fn build(setting: Setting, seed: u64, work: Work) -> Scenario {
    let mut scenario = Scenario::cluster("compare", seed, setting.nodes, 1, 3);
    scenario.architecture = setting.of().kind;
    let is_central = scenario.architecture == Architecture::Centralized;
    if is_central {
        scenario.topology.nodes.truncate(1);
    }
    let delay_us = setting.delay_ms * 1_000;
    scenario.topology.peers =
        PeerRoads { latency_us: Span { min: 50 + delay_us, max: 500 + delay_us }, ..PeerRoads::default() };
    let mut far = Vec::new();
    for pair in 0..PAIRS {
        let is_near = pair * 100 < setting.near_percent * PAIRS;
        let home = pair % setting.nodes;
        let other = if is_near { home } else { (home + 1) % setting.nodes };
        for (role, site) in [("publisher", home), ("subscriber", other)] {
            let client = ClientNo(u32::try_from(scenario.clients.len()).expect("few clients"));
            let node = match setting.choice {
                _ if is_central => 0,
                Choice::Nearest => site,
                Choice::InTurn => client.0 % setting.nodes,
                Choice::First => 0,
            };
            if node != site {
                far.push(client);
            }
            // Earlier, a cluster may not know its leaders yet and turn clients away from their
            // site.
            let connect_at = Some(Instant::from_millis(CONNECTED_MS));
            let spec = ClientSpec::durable(&format!("{role}-{pair}"), Version::V5);
            let nodes = if is_central { vec![NodeId(1)] } else { from_site(setting.nodes, node) };
            // A client whose node has lost its power notices this after three seconds.
            scenario.client(ClientSpec { nodes, keep_alive_s: 2, connect_at, ..spec });
        }
    }
    scenario.phases = Phases { safety_ms: END_MS + 1_000, liveness_ms: 60_000, until_led: false };
    for pair in 0..PAIRS {
        let filter = Subscription::plain(topic(seed, pair), setting.quality());
        let subscribe = Action::Subscribe { filters: vec![filter], subscription_id: None };
        scenario.step(When::At(Instant::from_millis(SUBSCRIBED_MS)), ClientNo(subscriber(pair)), subscribe);
        let publisher = ClientNo(2 * pair);
        match work {
            Work::None => {}
            Work::Steady => {
                scenario.clients[publisher.0 as usize].workload = Some(workload(setting, topic(seed, pair)));
            }
            Work::WhileSubscribing => {
                for at_ms in SUBSCRIBED_MS..BEGIN_MS {
                    let publish = Action::Publish(PublishSpec::new(&topic(seed, pair), Qos::AtMostOnce));
                    scenario.step(When::At(Instant::from_millis(at_ms)), publisher, publish);
                }
            }
        }
    }
    // A client reaches a node at another site with the same latency as a node does.
    for client in far.into_iter().filter(|_| setting.delay_ms > 0) {
        let kind = FaultKind::Latency { client, extra_ms: setting.delay_ms };
        scenario.fault(0, END_MS + 1_000, kind);
    }
    add_faults(&mut scenario, setting.trouble, (FAULT_START_MS, FAULT_END_MS, END_MS));
    scenario
}

/// The nodes in the order in which a client of `site` tries them.
fn from_site(nodes: u32, site: u32) -> Vec<NodeId> {
    (0..nodes).map(|step| NodeId((site + step) % nodes + 1)).collect()
}

fn workload(setting: Setting, topic: String) -> Workload {
    let mut weights = Weights::default();
    match setting.qos {
        0 => weights.publish_qos0 = 1,
        1 => weights.publish_qos1 = 1,
        _ => weights.publish_qos2 = 1,
    }
    Workload {
        from: Instant::from_millis(BEGIN_MS),
        until: Instant::from_millis(END_MS),
        // The pause is long enough for each message to travel alone.
        pause_ms: Span { min: PAUSE_MS - 50, max: PAUSE_MS + 50 },
        weights,
        topics: vec![topic],
        subscriptions: Vec::new(),
        initial: 0,
        subscription_ids: false,
        payload_bytes: Span { min: 100, max: 100 },
        expiry_percent: 0,
        expiry_s: Span::default(),
    }
}

/// Adds the faults of `trouble` between `from_ms` and `until_ms`. A rolling restart lasts until `end_ms`.
pub(crate) fn add_faults(
    scenario: &mut Scenario,
    trouble: FaultClass,
    (from_ms, until_ms, end_ms): (u64, u64, u64),
) {
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|node| node.node).collect();
    let node = nodes[0];
    match trouble {
        FaultClass::None => {}
        FaultClass::Crash => {
            scenario.fault(from_ms, until_ms, FaultKind::PowerLoss { node });
        }
        FaultClass::LeaderCrash => {
            let kind = FaultKind::CrashLeader { shard: ShardId(0), otherwise: node, power: true };
            scenario.fault(from_ms, until_ms, kind);
        }
        FaultClass::Partition => {
            scenario.fault(from_ms, until_ms, FaultKind::Isolate { node });
        }
        FaultClass::SlowLink => {
            for to in nodes.iter().copied().filter(|to| *to != node) {
                let kind = FaultKind::PeerLatency { from: node, to, extra_ms: SLOW_MS };
                scenario.fault(from_ms, until_ms, kind);
            }
        }
        FaultClass::RollingRestart => {
            let each_ms = (end_ms - from_ms) / nodes.len() as u64;
            for (index, node) in nodes.into_iter().enumerate() {
                let from_ms = from_ms + index as u64 * each_ms;
                scenario.fault(from_ms, from_ms + each_ms.min(1_000), FaultKind::Stop { node });
            }
        }
    }
}
