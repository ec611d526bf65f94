//! Tests of a nemesis that knows no earlier runs. `campaign/tests.rs` covers the other kind.

use super::{Action, FaultInjection, InjectionPointVisit, Limits, Nemesis, NemesisStep, VulnerableMoment};
use crate::fault::{Fault, PointKind};
use crate::{Duration, Instant, Node, Rng};

/// A nemesis that stops a node only with the injections that are reserved for markers. A client is connected.
fn nemesis(seed: u64) -> Nemesis {
    let limits = Limits {
        nodes: 5,
        domains: Vec::new(),
        actions: vec![(Action::Isolate, 1)],
        durations: [(Duration::from_millis(1), Duration::from_millis(8)); 4],
        length_weights: [[1; 4]; 2],
        latency_max: Duration::from_secs(1),
        start_at: Instant::ZERO,
        heal_at: Instant::from_millis(1_000_000),
    };
    let mut nemesis = Nemesis::independent(limits, vec![(Action::Stop, 1)], true, Rng::from_seed(seed));
    nemesis.at_point(&InjectionPointVisit::new(Instant::ZERO, 0, PointKind::Answer, Node(0)));
    nemesis
}

fn injections(nemesis: &mut Nemesis, visit: &InjectionPointVisit<'_>) -> Vec<FaultInjection> {
    let injection =
        |step| if let NemesisStep::Fault(injection) = step { injection } else { panic!("{step:?}") };
    nemesis.at_point(visit).into_iter().map(injection).collect()
}

fn marker(second: u64, site: u64, reach_percent: u64) -> InjectionPointVisit<'static> {
    let visit =
        InjectionPointVisit::new(Instant::from_millis(1_000 * second), site, PointKind::Marker, Node(1));
    InjectionPointVisit { reach_percent: Some(reach_percent), ..visit }
}

#[test]
fn a_rare_marker_gets_a_fault_after_common_markers_have_spent_the_budget() {
    let runs_with_fault = |reach_percent| {
        let has_fault = |seed: &u64| {
            let mut nemesis = nemesis(*seed);
            for second in 1..900 {
                nemesis.at_point(&marker(second, 2 + second % 60, 30));
            }
            assert_eq!(nemesis.policy.budget, 0);
            let injections = injections(&mut nemesis, &marker(900, 1, reach_percent));
            injections.iter().any(|injection| injection.fault == Fault::Stop(Node(1)))
        };
        (0..100).filter(has_fault).count()
    };
    assert!((80..100).contains(&runs_with_fault(5)));
    assert_eq!(runs_with_fault(90), 0);
}

#[test]
fn every_blocked_link_is_reset_before_it_releases_its_messages() {
    for hazard in [None, Some(VulnerableMoment::QuorumChange)] {
        let mut blocks = 0;
        for seed in 0..50 {
            let mut nemesis = nemesis(seed);
            for second in 1..20 {
                let visit = InjectionPointVisit::new(
                    Instant::from_millis(1_000 * second),
                    second,
                    PointKind::Send,
                    Node(0),
                );
                let plan = injections(&mut nemesis, &InjectionPointVisit { hazard, ..visit });
                for block in &plan {
                    let Fault::Block(from, to) = block.fault else { continue };
                    let is_in_time = |reset: &FaultInjection| {
                        reset.fault == Fault::Reset(from, to) && reset.delay < block.delay + block.duration
                    };
                    assert!(plan.iter().any(is_in_time), "{plan:?}");
                    blocks += 1;
                }
            }
        }
        assert!(blocks > 10, "only {blocks} links were blocked");
    }
}
