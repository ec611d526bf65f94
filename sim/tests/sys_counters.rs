//! The counters that nodes publish under `$SYS/brokers/NODE/`.

use crate::support::simulation::{at, count, simulate};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::RunOutcome;
use sim::history::{ClientIndex, Disconnect, EventKind, Packet, QoS, Subscription, Version};
use sim::scenario::{Action, BrokerOption, ClientSpec, FaultKind, PublishSpec, Scenario};
use std::collections::BTreeMap;

const KEPT: u32 = 10;
const DROPPED: u32 = 25;
const DROPPED_TOPICS: &str = "$SYS/brokers/+/publish/messages/dropped";

/// A subscriber is offline while its queue overflows. Another client subscribes to the nodes'
/// counters of dropped messages.
fn overflows(mut scenario: Scenario) -> (Scenario, ClientIndex) {
    for node in &mut scenario.topology.nodes {
        node.limits.queue_messages_max = KEPT;
        node.report_every_ms = Some(500);
    }
    scenario.fault(0, 0, FaultKind::Configure { option: BrokerOption::DropNewest });
    let away = scenario.client(ClientSpec::durable("away", Version::V5));
    let publisher = scenario.client(ClientSpec::durable("publisher", Version::V5));
    let watcher = scenario.client(ClientSpec::clean("watcher", Version::V5));
    let subscribe = |filter| Action::Subscribe {
        filters: vec![Subscription::plain(filter, QoS::AtLeastOnce)],
        subscription_id: None,
    };
    scenario.step(at(3_000), away, subscribe("a"));
    scenario.step(at(3_000), watcher, subscribe(DROPPED_TOPICS));
    scenario.step(at(3_500), away, Action::Disconnect(Disconnect::default()));
    for number in 0..u64::from(KEPT + DROPPED) {
        let publish = Action::Publish(PublishSpec::new("a", QoS::AtLeastOnce));
        scenario.step(at(4_000 + 10 * number), publisher, publish);
    }
    scenario.phases.safety_ms = 8_000;
    (scenario, watcher)
}

/// The last counts that each node published.
fn counted(outcome: &RunOutcome, watcher: ClientIndex) -> BTreeMap<String, u32> {
    let counters = outcome.history.records.iter().filter_map(|record| match &record.kind {
        EventKind::Received { client, packet: Packet::Publish(publish), .. } if *client == watcher => {
            let count = std::str::from_utf8(&publish.payload).expect("a number");
            Some((publish.topic.to_string(), count.parse().expect("a number")))
        }
        _ => None,
    });
    counters.collect()
}

/// The number of `Dropped` events in the history.
fn recorded(outcome: &RunOutcome) -> usize {
    count(outcome, |kind| matches!(kind, EventKind::Broker { event: Event::Dropped { .. }, .. }))
}

#[test]
fn a_dropped_message_is_recorded_by_each_replica_and_counted_once() {
    let (scenario, watcher) = overflows(Scenario::cluster("counts", 1, 3, 2, 3));
    let outcome = simulate(&scenario);
    let counted = counted(&outcome, watcher);
    assert_eq!((counted.len(), counted.values().sum()), (3, DROPPED), "{counted:?}");
    assert_eq!(recorded(&outcome), 3 * DROPPED as usize);
}

#[test]
fn a_restarted_node_does_not_count_replayed_drops() {
    let (mut scenario, watcher) = overflows(Scenario::single_node("counts", 1));
    scenario.fault(6_000, 6_100, FaultKind::Kill { node: NodeId(1) });
    let outcome = simulate(&scenario);
    let counted = counted(&outcome, watcher);
    assert_eq!(counted.into_values().collect::<Vec<u32>>(), [0]);
    assert!(recorded(&outcome) > DROPPED as usize, "the log replay must record the drops again");
}
