//! Tests how the state monitor's findings are reported.

use super::named_groups;
use crate::checkers::ALL;
use crate::checkers::history_builder::HistoryBuilder;
use broker_core::ids::ShardId;
use broker_core::membership::META;
use broker_core::time::Instant;
use sim::history::{EventKind, StateInvariant, StateViolation};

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
            .push(Instant::ZERO, EventKind::StateViolation(Box::new(StateViolation::new(invariant, "x"))));
        builder.ends();
        let violated = ALL.iter().filter(|checker| builder.verdict(**checker).violation().is_some());
        assert_eq!(violated.map(|checker| checker.name).collect::<Vec<_>>(), [format!("{invariant:?}")]);
    }
}

#[test]
fn the_groups_of_a_finding_are_read_from_its_message() {
    assert_eq!(named_groups("shard 12; the shard of the meta group"), [ShardId(12), META]);
    assert_eq!(named_groups("node 1 loses synced records"), []);
}
