//! The invariants of the broker's internal state. The simulator's state monitor checks them while a run
//! proceeds, and these checkers report its finding. Runs outside the simulator have no monitor, so they
//! always pass.

#[cfg(test)]
mod tests;

use super::{Checker, Verdict, Violation};
use crate::checkers::cases::is_judged;
use crate::model::Model;
use broker_core::event::Event;
use broker_core::ids::ShardId;
use broker_core::membership::META;
use sim::history::{EventKind, StateInvariant};

/// The invariant number (see `docs/reference/invariants.md`) of the first checker in this module.
const FIRST: u8 = 54;

/// The number of earlier crashes, elections and snapshot transfers that a violation cites.
const CONTEXT_RECORDS: usize = 5;

/// Exemptions:
/// - Log indexes between two comparisons. A replica is compared with a replay of the log after a restart,
///   after an installed snapshot, at the end of the run, and every 64 entries plus 4 for each of its sessions
///   and messages.
pub(super) const REPLICAS_AGREE: Checker = Checker {
    number: FIRST,
    name: "ReplicasAgree",
    statement: "every field of a replica's state equals a replay of the committed log at the same index, also after a restart or an installed snapshot",
    clause: "ours",
    check: |model| finding(model, StateInvariant::ReplicasAgree),
};

/// Exemptions:
/// - None.
pub(super) const SNAPSHOT_RESTORES: Checker = Checker {
    number: FIRST + 1,
    name: "SnapshotRestores",
    statement: "every snapshot restores the state, the Raft membership, the votes and the log entries that it replaces",
    clause: "ours",
    check: |model| finding(model, StateInvariant::SnapshotRestores),
};

/// Exemptions:
/// - An inconsistency that ends before the next comparison. Shards are compared every 2 s, and a gateway
///   with a leader at most every 300 ms.
/// - A leader that lacks an entry which another replica has applied.
/// - Volatile Raft state between two checks, which are 0.1 s apart.
/// - Other shards' copies of a session, while the shard that owns it has requests to them in transit, or a
///   backup is being loaded.
pub(super) const STATE_CONSISTENT: Checker = Checker {
    number: FIRST + 2,
    name: "StateConsistent",
    statement: "reference counts, indexes, quotas and deadlines match the state that they describe, each shard's copy of a session matches its home shard, a quorum confirms each unlogged publish, no replica reports a live message segment as obsolete, no member counts as a complete copy with a segment that was damaged before its start or its last report of damage, no node loses track of a proposal, a push, a subscription, a timer, a snapshot transfer or a vote request, and a gateway and a leader with no frame in transit agree on requests, queues, connections and takeovers",
    clause: "ours",
    check: |model| finding(model, StateInvariant::StateConsistent),
};

/// Exemptions:
/// - Pre-votes.
/// - A vote for a candidate with an outdated log, if the term or a later one already has a leader.
pub(super) const ELECTION_SAFETY: Checker = Checker {
    number: FIRST + 3,
    name: "ElectionSafety",
    statement: "a term has at most one leader, which has all committed entries and the votes of a quorum, and a node votes at most once in a term, across restarts, and only for an up-to-date log",
    clause: "Raft",
    check: |model| finding(model, StateInvariant::ElectionSafety),
};

/// Exemptions:
/// - The entries in a leader's appends, pre-votes, and acknowledgements of snapshot chunks.
/// - A message whose sender has synced a later term.
pub(super) const DURABLE_BEFORE_SEND: Checker = Checker {
    number: FIRST + 4,
    name: "DurableBeforeSend",
    statement: "a Raft message is sent only after the term, the vote and the entries that it reports are synced to disk",
    clause: "Raft",
    check: |model| finding(model, StateInvariant::DurableBeforeSend),
};

/// Exemptions:
/// - Entries that were never synced.
pub(super) const LOG_MATCHING: Checker = Checker {
    number: FIRST + 5,
    name: "LogMatching",
    statement: "an index and a term identify one entry, a committed entry never changes, and entries are applied in order",
    clause: "Raft",
    check: |model| finding(model, StateInvariant::LogMatching),
};

/// Exemptions:
/// - On a single node: `async` durability, disconnects, and connects without an expiry or a will.
pub(super) const DURABLE_COMMIT: Checker = Checker {
    number: FIRST + 6,
    name: "DurableCommit",
    statement: "a committed entry is synced on a quorum of the configuration in force, and on each node that applies it",
    clause: "Raft",
    check: |model| finding(model, StateInvariant::DurableCommit),
};

/// Exemptions:
/// - Most fsyncs, because recovery is only sampled. A power loss and a recovery are simulated on a copy of
///   the disk at the 1st, 2nd, 4th, 8th ... time that a node stores a snapshot or an fsync leaves unsynced
///   data.
/// - Most prefixes of a member's WAL. A second broker instance is started from up to eight prefixes in each
///   run, mostly next to an installed snapshot, a removed replica, a truncation or the middle of an append.
/// - Most power losses within a WAL operation. Each run simulates a sample of them, just before an fsync.
/// - Recovery from the previous snapshot is tested only after the 2nd, 5th, 17th ... snapshot of a node.
pub(super) const RECOVERY_COMPLETE: Checker = Checker {
    number: FIRST + 7,
    name: "RecoveryComplete",
    statement: "recovery returns every synced record and stored snapshot and nothing that was not written, the node continues from them, and its scrub finds no damage in an intact log",
    clause: "ours",
    check: |model| finding(model, StateInvariant::RecoveryComplete),
};

/// Exemptions:
/// - A replica that is installing a snapshot.
/// - A learner that trails the commit index by at most 64 entries counts as caught up.
pub(super) const MEMBERSHIP_AGREES: Checker = Checker {
    number: FIRST + 8,
    name: "MembershipAgrees",
    statement: "each replica's Raft membership follows from the committed changes, a voter keeps its replica, a leader is a voter and promotes only caught-up learners, and each version of the cluster metadata is the same on all nodes, follows from the earlier ones and marks a replica move as complete only after it is committed",
    clause: "ours",
    check: |model| finding(model, StateInvariant::MembershipAgrees),
};

/// Exemptions:
/// - The time before the last start or stop of a node or a link.
/// - Runs in which a disk stays low on space, or a group has no quorum of running members.
/// - With a threshold that limits throughput, work may stay for 40 s.
/// - The other replicas of a group whose quorum needs a replica that is receiving a snapshot.
pub(super) const REPLICAS_CATCH_UP: Checker = Checker {
    number: FIRST + 9,
    name: "ReplicasCatchUp",
    statement: "after all faults end, no replica stays behind its group without progress, and no group stays without a leader or a new term, for 4 s",
    clause: "ours",
    check: |model| finding(model, StateInvariant::ReplicasCatchUp),
};

/// Exemptions:
/// - The exemptions of `ReplicasCatchUp`.
/// - A leader may keep the state of a former gateway 11 s longer, until that gateway's lease expires.
/// - While a group's quorum needs a replica that is receiving a snapshot. `ReplicasCatchUp` requires that
///   the transfer progresses.
/// - A replica move whose target is down or is catching up.
/// - A session may count as full while any replica on the leader's node has a message for it.
/// - The queue limits of a single node, which affect nothing while the node is idle.
/// - In federated architectures, only deadlines, full sessions and compaction are checked.
pub(super) const NO_LEAK: Checker = Checker {
    number: FIRST + 10,
    name: "NoLeak",
    statement: "after all faults end, no client request, request between shards, passed deadline, overdue compaction, replica move, leadership transfer or outdated metadata, no state of a closed connection, removed replica or former gateway, and no queue restriction without its cause, stays for 4 s (1 s on a single node)",
    clause: "ours",
    check: |model| finding(model, StateInvariant::NoLeak),
};

/// Exemptions:
/// - A message, until it has crossed one link of a cycle ten times and each other link five times. A change of a
///   node or link restarts the counts.
/// - A message whose payload has no tag, such as an empty one.
pub(super) const NO_FORWARDING_LOOP: Checker = Checker {
    number: 107,
    name: "NoForwardingLoop",
    statement: "federated nodes forward no message in a loop",
    clause: "ours",
    check: |model| finding(model, StateInvariant::NoForwardingLoop),
};

/// Whether the checker with this number reports a corrupted internal state.
pub fn is_safety(number: u8) -> bool {
    (REPLICAS_AGREE.number..=MEMBERSHIP_AGREES.number).contains(&number)
        || number == NO_FORWARDING_LOOP.number
}

/// Whether the checker with this number reports stuck internal work.
pub fn is_liveness(number: u8) -> bool {
    [REPLICAS_CATCH_UP.number, NO_LEAK.number].contains(&number)
}

fn finding(model: &Model<'_>, invariant: StateInvariant) -> Verdict {
    let records = &model.history.records;
    is_judged!(model, "monitored runs", !model.faults.has_exact_timing() => "another engine than the simulator");
    Verdict::first(records.iter().enumerate().find_map(|(index, record)| match &record.kind {
        EventKind::StateViolation(violation) if violation.invariant == invariant => {
            let groups = named_groups(&violation.message);
            let context = (0..index).rev().filter(|earlier| is_context(&records[*earlier].kind, &groups));
            Some(Violation::at(model, index, violation.message.clone()).after(context.take(CONTEXT_RECORDS)))
        }
        _ => None,
    }))
}

/// The Raft groups that `message` names.
fn named_groups(message: &str) -> Vec<ShardId> {
    let numbers = message
        .split("shard ")
        .skip(1)
        .filter_map(|rest| rest.split(|next: char| !next.is_ascii_digit()).next());
    let shards = numbers.filter_map(|number| number.parse().ok()).map(ShardId);
    shards.chain(message.contains("the meta group").then_some(META)).collect()
}

/// Whether `what` is a crash, a restart, or an election or a snapshot transfer in one of `groups`. All groups
/// count if `groups` is empty.
fn is_context(kind: &EventKind, groups: &[ShardId]) -> bool {
    match kind {
        EventKind::NodeDown { .. } | EventKind::LogRead { .. } => true,
        EventKind::Broker {
            event: Event::Leading { shard, .. } | Event::StateTaken { shard, .. }, ..
        } => groups.is_empty() || groups.contains(shard),
        _ => false,
    }
}
