//! Tests of the nemesis, which injects faults when the broker reaches marked locations in its code, and of
//! the broker's fault injection (buggify) points.

use crate::support::random_scenario::random_scenario;
use crate::support::simulation::{at, simulate};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::internal::markers::Marker;
use broker_core::time::Instant;
use sim::history::{QoS, Version};
use sim::scenario::{Action, BuggifyPoint, ClientSpec, FaultKind, PublishSpec, Scenario};
use sim::{CoreFactory, RunOptions, run, run_guided};

/// Three nodes and two shards, and one publisher.
fn cluster(seed: u64) -> Scenario {
    let mut scenario = Scenario::cluster("nemesis", seed, 3, 2, 3);
    scenario.phases.safety_ms = 9_000;
    let nodes = vec![NodeId(1), NodeId(2), NodeId(3)];
    let publisher = scenario.client(ClientSpec { nodes, ..ClientSpec::durable("publisher", Version::V5) });
    for number in 0..50 {
        let publish = PublishSpec::new(&format!("t/{}", number % 8), QoS::ExactlyOnce);
        scenario.step(at(3_000 + 100 * number), publisher, Action::Publish(publish));
    }
    scenario
}

#[test]
fn the_scenario_of_a_guided_run_replays_it() {
    let (mut injected, mut actions) = (0, 0);
    for mut scenario in (0..8).flat_map(|seed| [cluster(seed), random_scenario(seed)]) {
        let (known, steps) = (scenario.faults.len(), scenario.steps.len());
        let guided = run_guided(&mut scenario, &CoreFactory, RunOptions::default());
        let added = &scenario.faults[known..];
        assert_eq!(scenario.check(), Ok(()));
        assert!(added.iter().all(|fault| fault.until <= scenario.phases.heal_at()), "{added:?}");
        let replayed = run(&scenario, &CoreFactory, RunOptions::default());
        assert_eq!(replayed.trace, guided.trace, "{} {}", scenario.name, scenario.seed);
        injected += added.iter().filter(|fault| fault.from > Instant::ZERO).count();
        actions += scenario.steps.len() - steps;
    }
    assert!(actions >= 32, "16 runs had only {actions} injected steps");
    assert!(injected >= 32, "16 runs had only {injected} injected faults");
}

#[test]
fn a_buggify_point_acts_only_on_its_node_and_while_its_fault_lasts() {
    let mut scenario = cluster(1);
    scenario.topology.nodes.iter_mut().for_each(|spec| spec.snapshot_log_bytes = 1 << 30);
    let point = BuggifyPoint::EarlySnapshot;
    let plain = simulate(&scenario);
    assert_eq!(
        (plain.markers.of_buggify_point(point), plain.markers.of_marker(Marker::SnapshotStarted)),
        (0, 0)
    );

    scenario.fault(4_000, 5_000, FaultKind::Buggify { point, node: Some(NodeId(2)), one_in: 1 });
    let buggified = simulate(&scenario);
    let snapshots =
        buggified.history.events().filter(|(_, _, event)| matches!(event, Event::Snapshot { .. }));
    let snapshots: Vec<(u64, NodeId)> = snapshots.map(|(at, node, _)| (at.as_millis(), node)).collect();
    assert!(!snapshots.is_empty());
    assert!(
        snapshots.iter().all(|(at_ms, node)| (4_000..5_000).contains(at_ms) && *node == NodeId(2)),
        "{snapshots:?}"
    );
    assert_eq!(buggified.markers.of_marker(Marker::SnapshotStarted) as usize, snapshots.len());
}

#[test]
fn leadership_moves_to_the_only_node_that_does_not_transfer_it() {
    let mut scenario = cluster(2);
    for node in [1, 2] {
        let point = BuggifyPoint::EarlyLeadershipTransfer;
        scenario.fault(3_000, 8_000, FaultKind::Buggify { point, node: Some(NodeId(node)), one_in: 1 });
    }
    let outcome = run(
        &scenario,
        &CoreFactory,
        RunOptions { until: Some(Instant::from_millis(8_000)), ..RunOptions::default() },
    );
    let leaders = outcome.history.events().filter_map(|(_, node, event)| match event {
        Event::Leading { shard, .. } => Some((*shard, node)),
        _ => None,
    });
    let leaders: std::collections::BTreeMap<_, _> = leaders.collect();
    assert_eq!(leaders.into_values().collect::<Vec<_>>(), [NodeId(3); 3]);
}
