//! Tests that deliveries complete when a session resumes with a smaller Receive Maximum than they began with.

use crate::support::simulation::{at, ends_quiescent, simulate};
use sim::history::{ClientIndex, EventKind, MessageId, Packet, QoS, Subscription, Version};
use sim::scenario::{Action, ClientBehaviour, ClientSpec, PublishSpec, RandomRange, Scenario};
use std::collections::BTreeSet;

const MESSAGES: u32 = 60;

/// A subscriber that acknowledges slowly and out of order loses its session to a client with a
/// Receive Maximum of 1.
fn a_narrow_successor(seed: u64, qos: QoS, cut_ms: u64) -> Scenario {
    let mut scenario = Scenario::single_node("a narrow successor", seed);
    let publisher = scenario.client(ClientSpec::durable("publisher", Version::V5));
    let conduct = ClientBehaviour {
        ack_ms: RandomRange { min: 0, max: 400 },
        answers_in_order: false,
        ..ClientBehaviour::default()
    };
    let wide = scenario.client(ClientSpec { conduct, ..ClientSpec::durable("subscriber", Version::V5) });
    let narrow = scenario.client(ClientSpec {
        receive_max: Some(1),
        connect_at: None,
        ..ClientSpec::durable("subscriber", Version::V5)
    });
    let filters = vec![Subscription::plain("a", QoS::ExactlyOnce)];
    scenario.step(at(10), wide, Action::Subscribe { filters, subscription_id: None });
    for number in 0..u64::from(MESSAGES) {
        scenario.step(at(50 + 2 * number), publisher, Action::Publish(PublishSpec::new("a", qos)));
    }
    scenario.step(at(cut_ms), narrow, Action::Connect { clean_start: None, node: None });
    scenario.phases.safety_ms = 2_000;
    scenario
}

#[test]
fn a_session_resumed_with_a_small_window_receives_all_messages() {
    for seed in 0..60 {
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            let cut_ms = 200 + 10 * seed;
            let outcome = simulate(&a_narrow_successor(seed, qos, cut_ms));
            let received: BTreeSet<MessageId> = outcome
                .history
                .records
                .iter()
                .filter_map(|record| match &record.kind {
                    EventKind::Received { client, packet: Packet::Publish(publish), .. }
                        if *client != ClientIndex(0) =>
                    {
                        publish.tag()
                    }
                    _ => None,
                })
                .collect();
            assert_eq!(received.len(), MESSAGES as usize, "seed {seed} {qos:?}: messages are missing");
            assert!(ends_quiescent(&outcome), "seed {seed} {qos:?}: {:?}", outcome.history.records.last());
        }
    }
}
