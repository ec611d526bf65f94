//! Tests how the state monitor's findings are reported and ranked.

use super::{NO_LEAK, REPLICAS_AGREE, named_groups};
use crate::checkers::history_builder::HistoryBuilder;
use crate::checkers::{ALL, CONVERGES, Violation};
use crate::families;
use crate::trial::{Ending, Trial, ViolatedInvariant};
use broker_core::ids::ShardId;
use broker_core::membership::META;
use broker_core::time::Instant;
use sim::history::{StateInvariant, StateViolation, What};

/// A run that violates invariants, each given by its number, its message and the record that proves it.
fn trial(violated: &[(u8, &str, usize)]) -> Trial {
    let broken = violated.iter().map(|&(number, what, proof)| ViolatedInvariant {
        number,
        name: "",
        because: Violation {
            what: what.to_owned(),
            client: None,
            conn: None,
            at: Instant::ZERO,
            message: None,
            causes: vec![proof],
        },
    });
    let family = families::find("swarm").expect("the family exists");
    Trial { broken: broken.collect(), crash: None, ..Trial::broken_off(family, 0, String::new()) }
}

#[test]
fn each_state_invariant_has_its_own_checker() {
    use StateInvariant as I;
    for invariant in [
        I::ReplicasAgree,
        I::SnapshotRestores,
        I::StateConsistent,
        I::ElectionSafety,
        I::DurableBeforeSend,
        I::LogMatching,
        I::DurableCommit,
        I::RecoveryComplete,
        I::MembershipAgrees,
        I::ReplicasCatchUp,
        I::NoLeak,
    ] {
        let mut builder = HistoryBuilder::new();
        builder
            .history
            .push(Instant::ZERO, What::StateViolation(Box::new(StateViolation::new(invariant, "x"))));
        builder.ends();
        let violated = ALL.iter().filter(|checker| builder.verdict(checker.number).violation().is_some());
        assert_eq!(violated.map(|checker| checker.name).collect::<Vec<_>>(), [format!("{invariant:?}")]);
    }
}

#[test]
fn the_root_cause_comes_before_its_consequences() {
    let (lost, order, resume, state) = (1, 15, 19, REPLICAS_AGREE.number);
    let mut trial =
        trial(&[(lost, "", 3), (order, "", 9), (resume, "", 7), (CONVERGES, "", 1), (state, "", 20)]);
    trial.crash = Some("a panic".to_owned());
    let ranked: Vec<Option<u8>> = trial.causes().iter().map(|cause| cause.promise).collect();
    assert_eq!(ranked, [Some(state), None, Some(resume), Some(order), Some(lost), Some(CONVERGES)]);
    assert_eq!(trial.finding().map(|finding| finding.number), Some(state));
    assert_eq!(trial.ending(), Ending::Crash);
}

#[test]
fn a_cause_keeps_the_field_and_omits_the_values() {
    let cause = |what| trial(&[(REPLICAS_AGREE.number, what, 0)]).cause();
    assert_eq!(cause("node 1 differs in `will`; found None"), cause("node 2 differs in `will`; found Some"));
    assert_ne!(cause("node 1 differs in `will`; found None"), cause("node 1 differs in `epoch`; found None"));
}

#[test]
fn a_leak_is_a_liveness_failure() {
    assert_eq!(trial(&[(NO_LEAK.number, "", 0)]).ending(), Ending::Liveness);
}

#[test]
fn the_groups_of_a_finding_are_read_from_its_message() {
    assert_eq!(named_groups("shard 12; the shard of the meta group"), [ShardId(12), META]);
    assert_eq!(named_groups("node 1 loses synced records"), []);
}
