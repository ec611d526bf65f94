//! Full disks: consumers can drain a backlog, space returns without a restart, and refusals keep the
//! order of messages.

use broker_core::event::Event;
use broker_core::ids::NodeId;
use chaos_scenarios::check::model::Model;
use chaos_scenarios::check::trial::{self, TrialOutcome};
use chaos_scenarios::generate::families;
use sim::history::{EventKind, History};
use sim::scenario::{Architecture, FaultKind, Scenario};
use std::collections::BTreeMap;

const SEEDS: u64 = 12;

/// Runs a family, and requires that every invariant holds.
fn runs(name: &'static str, seeds: u64) -> impl Iterator<Item = (Scenario, History)> {
    let family = families::find(name).expect("the family exists");
    (0..seeds).map(move |seed| {
        let mut scenario = family.scenario(seed);
        // The family makes one disk small, but any federated node may hold the backlog.
        let is_small = |kind: &FaultKind| matches!(kind, FaultKind::SmallDisk { .. });
        let small = scenario.faults.iter().map(|fault| fault.kind.clone()).find(is_small);
        if let (Some(small), Architecture::Federated(_)) = (small, scenario.architecture) {
            for spec in scenario.topology.nodes.clone() {
                scenario.fault(0, 10, small.clone().at_node(spec.node));
            }
        }
        let outcome = trial::perform(&scenario);
        let trial = trial::judge(family, &scenario, &outcome);
        assert_eq!(
            trial.ending(),
            TrialOutcome::Holds,
            "{name} {seed}: {:?} {:?}",
            trial.crash,
            trial.broken
        );
        (scenario, outcome.history)
    })
}

/// The nodes that were ever full, and whether each still is at the end.
fn full_nodes(history: &History) -> BTreeMap<NodeId, bool> {
    let mut full = BTreeMap::new();
    for record in &history.records {
        match &record.kind {
            EventKind::Broker { node, event: Event::DiskFull } => drop(full.insert(*node, true)),
            EventKind::Broker { node, event: Event::DiskSpaceRecovered } | EventKind::NodeUp { node } => {
                full.entry(*node).and_modify(|is_full| *is_full = false);
            }
            _ => {}
        }
    }
    full
}

fn assert_recovers(name: &'static str, seeds: u64) {
    let mut filled = 0;
    for (scenario, history) in runs(name, seeds) {
        let run = format!("{name} {}", scenario.seed);
        let full = full_nodes(&history);
        filled += u64::from(!full.is_empty());
        assert!(!full.values().any(|is_full| *is_full), "{run}: a node stays full: {full:?}");
        // Federated runs may rightly refuse the last message: the backlogs of all nodes pass through the
        // subscriber's node, one disk at a time, which may outlast the workload.
        if matches!(scenario.architecture, Architecture::Federated(_)) {
            continue;
        }
        let model = Model::new(&scenario, &history);
        let last = model.published.values().max_by_key(|message| message.first().index).expect("some");
        assert!(last.acknowledged.is_some(), "{run}: the last message was refused: {:?}", last.refused);
    }
    assert!(filled * 2 >= seeds, "{name}: only {filled} of {seeds} runs filled a disk");
}

fn assert_keeps_order(name: &'static str) {
    let refusing = runs(name, SEEDS).filter(|(scenario, history)| {
        Model::new(scenario, history).published.values().any(|message| message.refused.is_some())
    });
    assert!(refusing.count() as u64 * 3 >= SEEDS, "{name}: too few runs refused a message");
}

#[test]
fn a_single_node_recovers_from_a_backlog() {
    assert_recovers("backlog-fills-disk", SEEDS);
}

#[test]
fn a_cluster_recovers_from_a_backlog() {
    assert_recovers("backlog-fills-members", SEEDS);
}

#[test]
fn federated_nodes_recover_from_a_backlog() {
    for name in ["routes/backlog-fills-disk", "flooding/backlog-fills-disk", "tree/backlog-fills-disk"] {
        assert_recovers(name, SEEDS / 3);
    }
}

/// Only one disk is small here, so a backlog can exceed the disk of the node that its subscriber moves to.
#[test]
fn a_backlog_migrates_to_and_from_a_full_disk() {
    let family = families::find("routes/backlog-fills-disk").expect("the family exists");
    for seed in [45, 54, 82, 117, 179, 252, 309, 350, 664, 847] {
        let scenario = family.scenario(seed);
        let trial = trial::judge(family, &scenario, &trial::perform(&scenario));
        assert_eq!(trial.ending(), TrialOutcome::Holds, "seed {seed}: {:?} {:?}", trial.crash, trial.broken);
    }
}

#[test]
fn a_consumer_drains_its_backlog_while_another_program_fills_the_disk() {
    let mut checked = 0;
    for (scenario, history) in runs("backlog-fills-disk", SEEDS) {
        let filler = scenario.faults.iter().find(|fault| matches!(fault.kind, FaultKind::DiskFull { .. }));
        let Some(filler) = filler else { continue };
        let model = Model::new(&scenario, &history);
        let delivered: BTreeMap<_, _> =
            model.deliveries.iter().flatten().rev().map(|one| (one.tag, model.at(one.index))).collect();
        let backlog = model.published.values().filter(|message| {
            !message.retain && message.acknowledged.is_some_and(|index| model.at(index) < filler.from)
        });
        for message in backlog {
            let at = delivered.get(&Some(message.tag));
            assert!(at.is_some_and(|at| *at < filler.until), "seed {}: {}", scenario.seed, message.tag);
            checked += 1;
        }
    }
    assert!(checked > 0, "no run had another program fill the disk");
}

#[test]
fn a_single_node_keeps_the_order_across_refusals() {
    assert_keeps_order("unseen-refusal");
}

#[test]
fn a_cluster_keeps_the_order_across_refusals() {
    assert_keeps_order("unseen-refusal-of-members");
}
