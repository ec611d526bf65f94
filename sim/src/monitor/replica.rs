//! Tracks one replica, and compares its state with a reference replay of the committed log.

use super::CheckResult;
use super::appends::GroupRecords;
use super::group::GroupHistory;
use super::image::ReplayedReplica;
use super::reference::{ReferenceReplay, StatePosition};
use crate::history::{StateInvariant, StateViolation};
use broker_core::ids::{LogIndex, NodeId, Term};
use broker_core::internal::inspect::{RaftView, ReplicaView, StateView};
use std::fmt;

/// A replica is compared with a replay of the log after this many entries, plus [`ENTRIES_PER_ITEM`] for each
/// session and message in its state. The total cost is then linear in the length of the log.
const ENTRIES_PER_COMPARISON: u64 = 64;
const ENTRIES_PER_ITEM: u64 = 4;

/// How a replica obtained its base state, on top of which it has applied entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum BaseStateOrigin {
    #[default]
    Log,
    /// The replica restarted from the node's own snapshot at this index.
    Restart(LogIndex),
    /// A snapshot from the leader at this index.
    Install(LogIndex),
}

impl fmt::Display for BaseStateOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BaseStateOrigin::Log => f.write_str("applied every entry without a restart"),
            BaseStateOrigin::Restart(LogIndex(0)) => f.write_str("restarted and replayed its WAL"),
            BaseStateOrigin::Restart(index) => write!(f, "restarted from its snapshot at index {index}"),
            BaseStateOrigin::Install(index) => write!(f, "installed a leader's snapshot at index {index}"),
        }
    }
}

/// The point at which a replica last matched the reference replay of the committed log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastReferenceMatch {
    pub(super) index: LogIndex,
    origin: BaseStateOrigin,
}

/// Describes what a replica did between last matching the committed log and diverging from it.
#[derive(Debug)]
pub(super) struct DivergenceContext {
    /// The first thing that the replica did after it last matched the log, such as "a restart".
    pub(super) kind: &'static str,
    /// The index of the leader's snapshot, if the replica has installed one since it last matched the log.
    pub(super) installed: Option<LogIndex>,
    /// A sentence that lists the replica's restart, snapshot installation and applied entries, with their
    /// indexes.
    pub(super) steps: String,
}

#[derive(Debug, Default)]
pub(super) struct ReplicaTracker {
    pub(super) applied: LogIndex,
    /// The replica's commit index, and its term if it was the leader, when it was last observed.
    pub(super) raft: (LogIndex, Option<Term>),
    origin: BaseStateOrigin,
    /// The index of a received snapshot that is not applied yet.
    pub(super) installing: Option<LogIndex>,
    /// The applied index at which the replica is next compared with a replay of the log.
    compare_at: LogIndex,
    /// The end of the log that the replica replays after its restart.
    replay_end: LogIndex,
    /// The last point at which the replica's state, and its membership in raft-rs, matched the committed log.
    pub(super) state_agreed: Option<LastReferenceMatch>,
    /// The last point at which the membership in the replica's log storage matched the committed log.
    pub(super) members_agreed: Option<LastReferenceMatch>,
}

impl ReplicaTracker {
    /// Starts tracking a replica that has applied up to `applied`, and whose log ends at `last`.
    pub(super) fn new(origin: BaseStateOrigin, applied: LogIndex, last: LogIndex) -> Self {
        ReplicaTracker { applied, origin, replay_end: last, ..ReplicaTracker::default() }
    }

    /// Notes the applied index.
    pub(super) fn advance(&mut self, applied: LogIndex) {
        self.applied = applied;
        if let Some(index) = self.installing.take_if(|index| *index <= applied) {
            (self.origin, self.compare_at) = (BaseStateOrigin::Install(index), applied);
        }
    }

    /// Whether the replica is due to be compared with a replay of the log: periodically, after a restart or a
    /// snapshot installation, and when it has replayed its WAL.
    pub(super) fn is_due(&self) -> bool {
        self.applied >= self.compare_at
    }

    /// Notes that the stored membership is correct at `index`.
    pub(super) fn on_members_agree(&mut self, index: LogIndex) {
        self.members_agreed = Some(LastReferenceMatch { index, origin: self.origin });
    }

    /// Describes how the replica got to `index` from `agreed`, where it last matched the committed log.
    pub(super) fn transition(
        &self,
        agreed: Option<LastReferenceMatch>,
        index: LogIndex,
    ) -> DivergenceContext {
        const APPLYING: &str = "applying entries";
        let origin = self.origin;
        if let Some(LastReferenceMatch { index: agreed, .. }) =
            agreed.filter(|agreed| agreed.origin == origin)
        {
            let kind = if agreed < index { APPLYING } else { "a change without an entry" };
            let steps = format!("the replica {origin}, and still agreed at index {agreed}");
            return DivergenceContext { kind, installed: None, steps };
        }
        let (kind, installed, from) = match origin {
            BaseStateOrigin::Log => {
                return DivergenceContext {
                    kind: APPLYING,
                    installed: None,
                    steps: format!("the replica {origin}"),
                };
            }
            BaseStateOrigin::Restart(from) => ("a restart", None, from),
            BaseStateOrigin::Install(from) => ("installing a leader's snapshot", Some(from), from),
        };
        let since = if from < index { format!("the entries up to {index}") } else { "no entry".to_owned() };
        let before =
            agreed.map_or_else(String::new, |agreed| format!("agreed at index {}, then ", agreed.index));
        DivergenceContext {
            kind,
            installed,
            steps: format!("the replica {before}{origin}, and has applied {since} since"),
        }
    }

    /// Compares the replica's state with a replay of the committed log up to the same index.
    pub(super) fn compare(
        &mut self,
        node: NodeId,
        replica: ReplicaView<'_>,
        reference: &mut ReferenceReplay,
    ) -> CheckResult {
        let index = replica.applied;
        let (sessions, messages) = match replica.state {
            StateView::Shard(state) => state.counts(),
            StateView::Meta(_) => (0, 0),
        };
        self.compare_at =
            LogIndex(index.0 + ENTRIES_PER_COMPARISON + ENTRIES_PER_ITEM * (sessions + messages) as u64);
        if index < self.replay_end {
            self.compare_at = self.compare_at.min(self.replay_end);
        }
        let Some(difference) = reference.compare(index, replica.state)? else {
            self.state_agreed = Some(LastReferenceMatch { index, origin: self.origin });
            return Ok(());
        };
        let DivergenceContext { kind, steps, .. } = self.transition(self.state_agreed, index);
        let note = match reference.locate(replica.state, index) {
            Some(StatePosition::At(actual)) => format!("; every field equals the state at index {actual}"),
            Some(StatePosition::Initial) => "; every field equals the initial state".to_owned(),
            None => String::new(),
        };
        let message = format!(
            "the state of {} on node {node} differs from a replay of the log in `{}` after {kind}; at index {index}, \
             {}; {steps}{note}",
            reference.name, difference.field, difference.values
        );
        Err(StateViolation::new(StateInvariant::ReplicasAgree, message))
    }
}

/// Checks the entries that a replica has applied since the index `before`, and adds them to `history`.
pub(super) fn check_applied(
    node: NodeId,
    before: LogIndex,
    applied: LogIndex,
    raft: RaftView<'_>,
    durable: Option<&ReplayedReplica>,
    appends: GroupRecords<'_>,
    history: &mut GroupHistory,
) -> CheckResult {
    let (name, commit) = (&history.reference.name, raft.commit());
    if !(before..=commit).contains(&applied) {
        let message = format!(
            "node {node} applies entries of {name} out of order; it went from index {before} to {applied}, and its commit \
             index is {commit}"
        );
        return Err(StateViolation::new(StateInvariant::LogMatching, message));
    }
    let is_durable = |image: &&ReplayedReplica| match raft.term_at(applied) {
        Some(term) => image.holds(applied, term),
        None => applied <= image.last(),
    };
    let Some(image) = durable.filter(is_durable) else {
        let message = format!(
            "node {node} applies an entry of {name} that is not on its disk; it applied index {applied}, and its synced log \
             ends at {}; {}",
            durable.map_or(LogIndex(0), ReplayedReplica::last),
            appends.explain_absence(applied, raft.term_at(applied))
        );
        return Err(StateViolation::new(StateInvariant::DurableCommit, message));
    };
    let indexes = (before.max(image.base).0 + 1..=applied.0).map(LogIndex);
    let mut entries = indexes.filter_map(|index| Some((index, image.term_at(index)?)));
    entries.try_for_each(|(index, term)| history.on_applied(node, index, term))
}
