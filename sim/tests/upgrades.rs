//! Upgrades: nodes that start with an older binary, and are later restarted with the current
//! binary.

use crate::support::simulation::simulate;
use broker_core::broker::OpenOptions;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use broker_core::wal::Recovered;
use broker_core::{FeatureLevel, Setup};
use sim::history::{DownReason, EventKind};
use sim::scenario::{FaultKind, NodeSpec, Scenario};
use sim::{BrokerFactory, CoreFactory, RunOptions, RunOutcome, run};
use std::cell::RefCell;
use std::collections::BTreeMap;

const NODE: NodeId = NodeId(1);
const UPGRADE: FaultKind = FaultKind::Upgrade { node: NODE, orderly: true };

/// Runs `scenario`, which must not crash. Also returns the feature level of the binary at each start.
fn run_with_levels(scenario: &Scenario) -> (RunOutcome, Vec<FeatureLevel>) {
    let levels = RefCell::new(Vec::new());
    let open = |options: OpenOptions, setup: Setup, recovered: Recovered, now: Instant| {
        levels.borrow_mut().push(options.max_level);
        CoreFactory.open(options, setup, recovered, now)
    };
    let outcome = run(scenario, &open, RunOptions::default());
    assert_eq!(outcome.crash, None);
    (outcome, levels.into_inner())
}

/// Runs a single node under these faults. Returns the time of each process start in milliseconds, and whether
/// it used the current binary.
fn starts(faults: &[(u64, u64, FaultKind)]) -> (Vec<(u64, bool)>, RunOutcome) {
    let mut scenario = Scenario::single_node("upgrade", 1);
    for (from_ms, until_ms, kind) in faults {
        scenario.fault(*from_ms, *until_ms, kind.clone());
    }
    let (outcome, programs) = run_with_levels(&scenario);
    let ups = outcome.history.records.iter().filter(|record| matches!(record.kind, EventKind::NodeUp { .. }));
    let starts: Vec<_> = ups.map(|record| record.at.as_millis()).zip(programs.iter().copied()).collect();
    assert_eq!(starts.len(), programs.len(), "every start must succeed");
    (starts.into_iter().map(|(at, program)| (at, program == FeatureLevel::NEWEST)).collect(), outcome)
}

#[test]
fn a_node_runs_the_old_binary_until_its_upgrade_ends_and_the_current_one_afterwards() {
    assert_eq!(starts(&[(1_000, 1_200, FaultKind::Kill { node: NODE })]).0, [(0, true), (1_200, true)]);
    let kill = |from_ms| (from_ms, from_ms + 100, FaultKind::Kill { node: NODE });
    for (orderly, why) in [(true, DownReason::Stopped), (false, DownReason::Killed)] {
        let upgrade = (2_000, 2_500, FaultKind::Upgrade { node: NODE, orderly });
        let (starts, outcome) = starts(&[kill(1_000), upgrade, kill(3_000)]);
        assert_eq!(starts, [(0, false), (1_100, false), (2_500, true), (3_100, true)]);
        let ended =
            |kind: &EventKind| matches!(kind, EventKind::NodeDown { why: known, .. } if *known == why);
        assert!(outcome.history.records.iter().any(|record| ended(&record.kind)), "{why:?}");
    }
}

#[test]
fn a_restart_during_an_upgrade_uses_the_old_binary() {
    let kill = (1_900, 2_200, FaultKind::Kill { node: NODE });
    for orderly in [true, false] {
        let upgrade = (2_000, 2_500, FaultKind::Upgrade { node: NODE, orderly });
        let (starts, _) = starts(&[kill.clone(), upgrade]);
        assert_eq!(starts[..2], [(0, false), (2_200, false)]);
        let [(at_ms, true)] = starts[2..] else {
            panic!("expected one more start, with the current binary: {starts:?}")
        };
        assert!((2_500..2_700).contains(&at_ms), "{at_ms}");
    }
}

#[test]
fn a_slow_shutdown_completes_before_the_current_binary_starts() {
    let (starts, _) = starts(&[(2_000, 2_001, UPGRADE)]);
    let [(0, false), (at_ms, true)] = starts[..] else { panic!("{starts:?}") };
    assert!((2_050..2_300).contains(&at_ms), "{at_ms}");
}

#[test]
fn a_disk_wipe_does_not_change_the_binary() {
    let wipe = (1_000, 1_100, FaultKind::Wipe { node: NODE });
    assert_eq!(starts(&[wipe, (2_000, 2_200, UPGRADE)]).0, [(0, false), (1_100, false), (2_200, true)]);
}

#[test]
fn the_heal_ends_every_upgrade_and_none_begins_after_it() {
    let heal_ms = Scenario::single_node("upgrade", 1).phases.safety_ms;
    assert_eq!(starts(&[(heal_ms - 500, heal_ms + 900, UPGRADE)]).0, [(0, false), (heal_ms, true)]);
    assert_eq!(starts(&[(heal_ms, heal_ms + 900, UPGRADE)]).0, [(0, true)]);
}

#[test]
fn members_are_upgraded_one_by_one() {
    let mut scenario = Scenario::cluster("upgrade", 1, 3, 2, 3);
    for (node, at_ms) in [(2, 2_000), (3, 3_000)] {
        scenario.fault(at_ms, at_ms + 500, FaultKind::Upgrade { node: NodeId(node), orderly: false });
    }
    let (new, old) = (FeatureLevel::NEWEST, FeatureLevel::OLDEST_SERVED);
    assert_eq!(run_with_levels(&scenario).1, [new, old, old, new, new]);
}

#[test]
fn a_level_that_is_no_longer_supported_runs_as_the_oldest_served_level() {
    let mut scenario = Scenario::single_node("upgrade", 1);
    let upgrade = FaultKind::UpgradeFrom { node: NODE, orderly: true, level: FeatureLevel::new(2) };
    scenario.fault(2_000, 2_500, upgrade);
    assert_eq!(run_with_levels(&scenario).1, [FeatureLevel::OLDEST_SERVED, FeatureLevel::NEWEST]);
}

#[test]
fn a_cluster_stays_at_the_old_level_until_its_last_member_is_upgraded() {
    let (mut scenario, level) = (Scenario::cluster("upgrade", 1, 3, 2, 3), FeatureLevel::OLDEST_SERVED);
    scenario.phases.safety_ms = 9_000;
    for (node, at_ms) in [(1, 5_000), (2, 6_000), (3, 7_000)] {
        let upgrade = FaultKind::UpgradeFrom { node: NodeId(node), orderly: node == 2, level };
        scenario.fault(at_ms, at_ms + 500, upgrade);
    }
    let (outcome, levels) = run_with_levels(&scenario);
    assert_eq!(levels, [[level; 3], [FeatureLevel::NEWEST; 3]].concat());
    let mut early = outcome.history.records.iter().take_while(|record| record.at.as_millis() < 5_000);
    assert!(
        early.any(|record| matches!(record.kind, EventKind::Cluster { level: used, .. } if used == level))
    );
    assert!(risen_at(&outcome) >= Instant::from_millis(7_500));
}

/// A cluster whose last old member is upgraded after 1.5 to 2 seconds. If `join_at` is given, a
/// node with an older binary joins then, and is upgraded much later.
fn joined_at(join_at: Option<Instant>) -> RunOutcome {
    let (newcomer, orderly) = (NodeId(4), false);
    let mut scenario = Scenario::cluster("join", 1, 3, 1, 3);
    scenario.topology.nodes.push(NodeSpec { node: newcomer, joins: true, ..NodeSpec::default() });
    scenario.phases.safety_ms = 9_000;
    scenario.fault(1_500, 2_000, FaultKind::Upgrade { node: NodeId(3), orderly });
    scenario.fault(8_000, 8_100, FaultKind::Upgrade { node: newcomer, orderly });
    if let Some(at) = join_at {
        scenario.fault(0, 0, FaultKind::Join { node: newcomer });
        let join = scenario.faults.last_mut().expect("the fault was just added");
        (join.from, join.until) = (at, at);
    }
    simulate(&scenario)
}

/// The time at which the first member began to use the newest feature level.
fn risen_at(outcome: &RunOutcome) -> Instant {
    let mut records = outcome.history.records.iter();
    let risen =
        records.find(|record| matches!(record.kind, EventKind::Cluster { level: FeatureLevel::NEWEST, .. }));
    risen.expect("the level rises").at
}

#[test]
fn a_linked_node_with_an_older_binary_is_refused_when_the_level_rises() {
    let (mut refusing, mut undecodable) = (Vec::new(), Vec::new());
    for record in &joined_at(None).history.records {
        match &record.kind {
            EventKind::Broker { node, event: Event::PeerProgramTooOld { peer: NodeId(4), .. } } => {
                refusing.push(node.0);
            }
            EventKind::Broker { event: Event::PeerFrameRefused { peer }, .. } => undecodable.push(peer.0),
            _ => {}
        }
    }
    refusing.sort_unstable();
    assert_eq!(refusing, [1, 2, 3]);
    assert_eq!(undecodable, [0; 0], "the older binary decodes every frame that it gets");
}

#[test]
fn the_level_waits_for_a_node_that_joins_just_before_it_rises() {
    let rises_at = risen_at(&joined_at(None));
    let mut waited = 0;
    for step in 0..60 {
        let early = Duration::from_micros(250 * step);
        let outcome = joined_at(Some(Instant::from_nanos(rises_at.as_nanos() - early.as_nanos() as u64)));
        let mut members_before_rise: BTreeMap<NodeId, &[NodeId]> = BTreeMap::new();
        for record in &outcome.history.records {
            let EventKind::Cluster { node, level, members } = &record.kind else { continue };
            if *level < FeatureLevel::NEWEST {
                members_before_rise.insert(*node, members);
            } else if record.at < Instant::from_millis(8_100) {
                let known = members_before_rise.get(node).is_some_and(|known| known.contains(&NodeId(4)));
                assert!(!known, "node 4 joined {early:?} early, and does not support feature level {level}");
            }
        }
        waited += usize::from(risen_at(&outcome) >= Instant::from_millis(8_100));
    }
    assert!(0 < waited && waited < 60, "the feature level waited for node 4 in {waited} of 60 runs");
}
