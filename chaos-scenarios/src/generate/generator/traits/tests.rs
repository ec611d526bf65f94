//! Tests of the swarm traits.

use super::{NEVER, Rng, SwarmBuilder, TRAITS, drawn};
use crate::generate::generator::{cluster_scenario, scenario};
use sim::scenario::{Action, Fault, FaultKind, OpWeights, RandomRange, Trigger};
use std::collections::BTreeSet;

#[test]
fn seeds_switch_each_trait_on_and_off() {
    let names = |seed| -> BTreeSet<&str> {
        drawn(&Rng::from_seed(seed).fork("traits")).map(|(name, ..)| *name).collect()
    };
    let seeds: Vec<BTreeSet<&str>> = (0..600).map(names).collect();
    for (name, one_in, ..) in TRAITS.iter().filter(|(_, one_in, ..)| *one_in != NEVER) {
        let count = seeds.iter().filter(|names| names.contains(name)).count();
        assert!(count > 0, "{name} is never drawn");
        assert_eq!(count == seeds.len(), *one_in == 1, "{name} is drawn in {count} seeds");
    }
}

#[test]
fn each_scenario_is_valid_and_ends_with_a_probe_at_each_founder() {
    for generate in [scenario, cluster_scenario] {
        for scenario in (0..200).map(generate) {
            assert_eq!(scenario.check(), Ok(()), "seed {}", scenario.seed);
            let last_fault = scenario.faults.iter().map(|fault| fault.until).max().unwrap_or_default();
            let probed = scenario.steps.iter().filter_map(|step| {
                let client = &scenario.clients[step.client.index()];
                let is_late =
                    matches!(step.when, Trigger::At(at) if last_fault < at && at < scenario.phases.heal_at());
                let is_probe =
                    client.client_id.starts_with("probe") && matches!(step.action, Action::Subscribe { .. });
                (is_late && is_probe).then(|| client.nodes[0])
            });
            let founders = scenario.topology.nodes.iter().filter(|node| !node.joins).map(|node| node.node);
            assert_eq!(probed.collect::<Vec<_>>(), founders.collect::<Vec<_>>(), "seed {}", scenario.seed);
        }
    }
}

#[test]
fn only_slow_links_disturb_the_moving_subscribers() {
    let mut count = 0;
    for scenario in (0..200).map(cluster_scenario) {
        let moves = scenario.steps.iter().filter_map(|step| match (step.when, &step.action) {
            (Trigger::At(at), Action::Connect { .. }) => {
                scenario.clients[step.client.index()].client_id.starts_with("moving").then_some(at)
            }
            _ => None,
        });
        for at in moves {
            for fault in scenario.faults.iter().filter(|fault| (fault.from..=fault.until).contains(&at)) {
                assert!(matches!(fault.kind, FaultKind::PeerLatency { .. }), "seed {}", scenario.seed);
                count += 1;
            }
        }
    }
    assert!(count > 100, "only {count} slow links meet a move");
}

#[test]
fn link_outages_have_every_length_and_overlap_no_other_fault() {
    let mut seconds = BTreeSet::new();
    for scenario in (0..800).map(cluster_scenario) {
        for client in scenario.clients.iter().filter(|client| client.client_id.starts_with("steady")) {
            let workload = client.workload.as_ref().expect("the steady publisher has a workload");
            let during = |fault: &&Fault| fault.from < workload.until && workload.from < fault.until;
            for fault in scenario.faults.iter().filter(during) {
                match fault.kind {
                    FaultKind::PeerBlock { .. } => {
                        seconds.insert(fault.until.saturating_since(fault.from).as_secs());
                    }
                    FaultKind::PeerReset { .. } => {}
                    ref kind => panic!("seed {}: {} overlaps a link outage", scenario.seed, kind.name()),
                }
            }
        }
    }
    for range in [0..1, 1..2, 2..3, 3..6, 6..8, 8..10, 10..15] {
        assert!(seconds.range(range.clone()).count() > 0, "no outage lasts {range:?} s, only {seconds:?}");
    }
}

#[test]
fn a_workload_without_pauses_counts_at_its_real_rate() {
    let mut scenario = scenario(0);
    let mut builder = SwarmBuilder::new(&mut scenario, 0, Rng::from_seed(0));
    let (before, client) = (builder.base_operations(), builder.add_client("flood", false));
    builder.work(client, RandomRange { min: 0, max: 500 }, (0, 0), OpWeights::default());
    assert_eq!(builder.base_operations() - before, 5_000);
}
