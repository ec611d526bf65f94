//! An end-to-end test: one QoS 2 message, from client to client, across a power loss.

use crate::support::simulation::{at, ends_quiescent, simulate};
use sim::history::{ClientIndex, EventKind, Packet, Publish, QoS, Subscription, Version};
use sim::scenario::{Action, ClientSpec, FaultKind, PublishSpec, Scenario, StepProgress, Trigger};
use sim::{CoreFactory, RunOptions, RunOutcome, run};

/// A publisher sends one QoS 2 message. The power fails while the subscriber is offline. Then the
/// subscriber reconnects.
fn one_message_across_a_power_loss(seed: u64) -> Scenario {
    let mut scenario = Scenario::single_node("one message across a power loss", seed);
    let publisher = scenario.client(ClientSpec::durable("publisher", Version::V311));
    let subscriber = scenario.client(ClientSpec::durable("subscriber", Version::V5));
    let subscribe = Action::Subscribe {
        filters: vec![Subscription::plain("a/+", QoS::ExactlyOnce)],
        subscription_id: None,
    };
    let subscribed = scenario.step(at(10), subscriber, subscribe);
    let after = |step| Trigger::After { step, milestone: StepProgress::Done, delay_ms: 5 };
    let gone = scenario.step(after(subscribed), subscriber, Action::Drop);
    let publish = Action::Publish(PublishSpec::new("a/b", QoS::ExactlyOnce));
    scenario.step(after(gone), publisher, publish);
    scenario.fault(1_000, 2_000, FaultKind::PowerLoss { node: scenario.topology.nodes[0].node });
    scenario.step(at(3_000), subscriber, Action::Connect { clean_start: None, node: None });
    scenario
}

fn deliveries(outcome: &RunOutcome, client: ClientIndex) -> Vec<&Publish> {
    let records = outcome.history.records.iter();
    let received = records.filter_map(|record| match &record.kind {
        EventKind::Received { client: actual, packet: Packet::Publish(publish), .. } if *actual == client => {
            Some(publish)
        }
        _ => None,
    });
    received.collect()
}

#[test]
fn an_acknowledged_qos_2_message_survives_a_power_loss_and_arrives_once() {
    for seed in 0..50 {
        let scenario = one_message_across_a_power_loss(seed);
        let outcome = simulate(&scenario);
        let delivered = deliveries(&outcome, ClientIndex(1));
        assert_eq!(delivered.len(), 1, "seed {seed}: {delivered:?}");
        let completed = outcome
            .history
            .of_client(ClientIndex(0))
            .filter(|record| matches!(record.kind, EventKind::Received { packet: Packet::PubComp(_), .. }));
        assert_eq!(completed.count(), 1, "seed {seed}");
        assert!(ends_quiescent(&outcome), "seed {seed}: {:?}", outcome.history.records.last());
    }
}

#[test]
fn the_same_scenario_gives_the_same_trace() {
    let options = RunOptions { events: true, ..RunOptions::default() };
    for seed in 0..5 {
        let scenario = one_message_across_a_power_loss(seed);
        let (first, second) = (run(&scenario, &CoreFactory, options), run(&scenario, &CoreFactory, options));
        assert_eq!(first.events, second.events);
        assert_eq!(first.trace, second.trace);
        let other = run(&one_message_across_a_power_loss(seed + 1), &CoreFactory, options);
        assert_ne!(first.trace, other.trace, "different seeds must give different runs");
    }
}
