//! Builds the experiment of a setting: pairs of a publisher and a subscriber, spread over sites.

use super::{ComparisonCell, NodeSelection};
use crate::study::experiment::{
    ComparedArchitecture, CpuCosts, Experiment, FaultClass, FaultTarget, NodeLayout, READY_MS, periodic, qos,
};
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Version};
use sim::scenario::{Action, ClientSpec, RandomRange};

const PAIRS: u32 = 6;
/// The times of a run. In this order: subscribers subscribe, publishers start, the fault starts, the fault
/// ends, and publishers stop.
const SUBSCRIBED_MS: u64 = READY_MS + 1_000;
pub(super) const BEGIN_MS: u64 = SUBSCRIBED_MS + 1_000;
pub(super) const FAULT_START_MS: u64 = BEGIN_MS + 3_000;
pub(super) const FAULT_END_MS: u64 = BEGIN_MS + 9_000;
pub(super) const END_MS: u64 = BEGIN_MS + 14_000;
/// Subscribers are offline for this long before a permanent fault, so that the nodes hold queues.
const OFFLINE_MS: u64 = 2_000;
/// The mean pause between two messages of a publisher. It is long enough that messages are not batched.
pub(super) const PAUSE_MS: u64 = 200;
/// A client notices a silent node after three seconds.
const KEEP_ALIVE_S: u16 = 2;
const PAYLOAD_BYTES: u32 = 100;

/// The publishers' workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PublisherWorkload {
    /// No publishes.
    None,
    /// Each publishes five times a second.
    Steady,
    /// Each publishes every millisecond, with QoS 0, while its subscriber subscribes.
    WhileSubscribing,
}

/// Returns the experiment, and the publisher and subscriber of each pair.
pub(super) fn build(
    setting: ComparisonCell,
    costs_us: CpuCosts,
    seed: u64,
    work: PublisherWorkload,
) -> (Experiment, Vec<[ClientIndex; 2]>) {
    let at = Instant::from_millis;
    let layout = NodeLayout::new(
        ComparedArchitecture(setting.architecture),
        setting.nodes,
        setting.delay_ms,
        costs_us,
    );
    let mut experiment = Experiment::new(&layout, seed, END_MS, KEEP_ALIVE_S);
    let mut pairs = Vec::new();
    for pair in 0..PAIRS {
        let is_near = pair * 100 < setting.near_percent * PAIRS;
        let [publisher, subscriber] = [0, 1].map(|role| {
            let site = (pair + if is_near { 0 } else { role }) % setting.nodes;
            let nodes = experiment.assign_nodes(match setting.choice {
                NodeSelection::Nearest => site,
                NodeSelection::InTurn => (2 * pair + role) % setting.nodes,
                NodeSelection::First => 0,
            });
            // The seed varies the shards of sessions and topics, and so their leaders.
            let spec = ClientSpec::durable(&format!("client-{seed}-{pair}-{role}"), Version::V5);
            experiment.client(
                site,
                ClientSpec { nodes, keep_alive_s: KEEP_ALIVE_S, connect_at: Some(at(READY_MS)), ..spec },
            )
        });
        let topic = format!("lab/{seed}-{pair}/reading");
        experiment.subscribe(at(SUBSCRIBED_MS), subscriber, topic.clone(), qos(setting.qos));
        let workload = |qos, pause_ms, time| Some(periodic(Some(topic), qos, PAYLOAD_BYTES, pause_ms, time));
        experiment.scenario.clients[publisher.index()].workload = match work {
            PublisherWorkload::None => {
                workload(QoS::AtMostOnce, RandomRange::exactly(END_MS), at(BEGIN_MS)..at(END_MS))
            }
            PublisherWorkload::Steady => workload(
                qos(setting.qos),
                RandomRange { min: PAUSE_MS - 50, max: PAUSE_MS + 50 },
                at(BEGIN_MS)..at(END_MS),
            ),
            PublisherWorkload::WhileSubscribing => {
                workload(QoS::AtMostOnce, RandomRange::exactly(1), at(SUBSCRIBED_MS)..at(BEGIN_MS))
            }
        };
        if matches!(setting.fault, FaultClass::NodeLost | FaultClass::TwoNodesLost) {
            let disconnect = Action::Disconnect(Disconnect { reason: 0, session_expiry_s: None });
            experiment.step(at(FAULT_START_MS - OFFLINE_MS), subscriber, disconnect);
            experiment.step(
                at(FAULT_START_MS + 1),
                subscriber,
                Action::Connect { clean_start: None, node: None },
            );
        }
        pairs.push([publisher, subscriber]);
    }
    experiment.inject(setting.fault, &FaultTarget::first(&layout), FAULT_START_MS, FAULT_END_MS);
    (experiment, pairs)
}
