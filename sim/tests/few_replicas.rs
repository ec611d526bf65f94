//! Membership changes in clusters with so few replicas that no other replica could take over as a
//! group's leader.

use crate::support::simulation::{at, count};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::{ClientIndex, DownReason, EventKind, Packet, QoS, Subscription, Version};
use sim::scenario::{Action, ClientSpec, FaultKind, NodeSpec, PublishSpec, Scenario, StepProgress, Trigger};
use sim::{CoreFactory, RunOptions, run};

const MESSAGES: u64 = 200;

/// Three nodes under traffic: a fourth joins, one is drained, one leaves.
fn scenario(seed: u64, replicas: u8) -> (Scenario, ClientIndex) {
    let mut scenario = Scenario::cluster("few replicas", seed, 3, 4, replicas);
    let joins = NodeSpec { node: NodeId(4), joins: true, ..NodeSpec::default() };
    scenario.topology.nodes.push(joins);
    let stays = vec![NodeId(3)];
    let spec = |name| ClientSpec { nodes: stays.clone(), ..ClientSpec::durable(name, Version::V5) };
    let subscriber = scenario.client(spec("subscriber"));
    let publisher = scenario.client(spec("publisher"));
    let filters = vec![Subscription::plain("t/#", QoS::ExactlyOnce)];
    let subscribed =
        scenario.step(at(3_000), subscriber, Action::Subscribe { filters, subscription_id: None });
    for number in 0..MESSAGES {
        let publish = PublishSpec::new(&format!("t/{}", number % 8), QoS::ExactlyOnce);
        let when = Trigger::After { step: subscribed, milestone: StepProgress::Done, delay_ms: 100 * number };
        scenario.step(when, publisher, Action::Publish(publish));
    }
    scenario.fault(4_000, 4_000, FaultKind::Join { node: NodeId(4) });
    scenario.fault(9_000, 30_000, FaultKind::Drain { node: NodeId(2) });
    scenario.fault(14_000, 14_000, FaultKind::Leave { node: NodeId(1) });
    scenario.phases.safety_ms = 30_000;
    (scenario, subscriber)
}

#[test]
fn a_node_joins_another_is_drained_and_a_third_leaves_with_one_replica_and_with_two() {
    for replicas in [1, 2] {
        for seed in 0..5 {
            let (scenario, subscriber) = scenario(seed, replicas);
            let outcome = run(&scenario, &CoreFactory, RunOptions::default());
            let of = format!("{replicas} replicas, seed {seed}");
            assert_eq!(outcome.crash, None, "{of}");
            let begun = count(&outcome, |kind| {
                matches!(kind, EventKind::Broker { node: NodeId(4), event: Event::ReplicaBegun { .. } })
            });
            assert!(begun > 0, "{of}: the joining node received no replica");
            // The leaving node stops once neither it nor the drained node holds a replica.
            let gone = count(&outcome, |kind| {
                matches!(kind, EventKind::NodeDown { node: NodeId(1), why: DownReason::Stopped })
            });
            assert_eq!(gone, 1, "{of}: the leaving node never stopped");
            let received = count(
                &outcome,
                |kind| matches!(kind, EventKind::Received { client, packet: Packet::Publish(_), .. } if *client == subscriber),
            );
            assert_eq!(received as u64, MESSAGES, "{of}");
        }
    }
}
