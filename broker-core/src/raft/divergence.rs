//! Handling of replicas whose data directory was rolled back, for example by restoring a backup.
//!
//! Raft assumes that an acknowledged entry stays on disk. A rollback breaks that in two ways:
//!
//! - A follower lacks entries that its leader counts as replicated. The leader forgets the match
//!   index of every follower that restarts, probes it again, and so repairs it.
//! - A rolled-back majority elects a leader that lacks committed entries. A replica that still has
//!   them has *diverged*. It may hold the only copy of acknowledged messages, so it is quarantined
//!   instead of overwritten.

use super::convert::raft_id;
use super::group::RaftGroup;
use super::message::{LogPosition, RaftMessage};
use super::validate::term_of;
use crate::base::ids::{LogIndex, NodeId};
use raft::{INVALID_ID, ProgressState, StateRole};

/// A leader's entry that contradicts the committed log of this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogConflict {
    /// The two logs differ at or before this index.
    pub(super) index: LogIndex,
    /// Whether the sender has committed its conflicting entry. If not, the sender may just be a
    /// deposed leader whose uncommitted entries will be overwritten.
    pub(super) is_committed: bool,
}

impl RaftGroup {
    /// Resets the match index of `peer` after it has restarted, so that the leader probes its log
    /// again.
    pub(crate) fn reset_progress(&mut self, peer: NodeId) {
        if !self.is_leader() {
            return;
        }
        let Some(progress) = self.raw.raft.mut_prs().get_mut(raft_id(peer)) else { return };
        if progress.state == ProgressState::Replicate {
            progress.become_probe();
        }
        // raft-rs never lowers a match index, but the follower may have restarted on an older copy.
        progress.matched = 0;
        self.idle_at = None;
    }

    /// Resets the match index of `peer` if it rejects an append because its log is empty. The match index may
    /// come from a delayed acknowledgement of a replica that the peer has since deleted.
    pub(super) fn reset_progress_if_empty(&mut self, peer: NodeId, wire: &RaftMessage) {
        if let RaftMessage::Appended { term, refused: Some(hint), .. } = wire
            && *term == self.term()
            && hint.index == LogIndex(0)
        {
            self.reset_progress(peer);
        }
    }

    /// Stops this replica until the node restarts: it ignores all messages, and neither votes nor
    /// campaigns. Its data stays as it is.
    pub(crate) fn quarantine(&mut self) {
        self.is_quarantined = true;
        let term = self.raw.raft.term;
        self.raw.raft.become_follower(term, INVALID_ID);
    }

    /// Ends this replica's election campaign if `committed`, a voter's commit index, is beyond the
    /// end of this replica's log. Such a campaign could only win with the votes of replicas that
    /// have lost data, for example by being restored from a backup.
    pub(super) fn abandon_campaign_if_behind(&mut self, committed: LogIndex) {
        let is_candidate = matches!(self.raw.raft.state, StateRole::PreCandidate | StateRole::Candidate);
        if is_candidate && committed > self.last() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, INVALID_ID);
        }
    }

    /// Compares the entries or the snapshot in a leader's message with the committed log.
    pub(super) fn find_conflict(&self, wire: &RaftMessage) -> Option<LogConflict> {
        if term_of(wire) < self.term() {
            return None;
        }
        let committed = LogIndex(self.raw.raft.raft_log.committed);
        let (index, leader_commit) = match wire {
            // Fast path: no conflict is possible if the entry before the appended ones is from the
            // leader's own term and above our commit index.
            RaftMessage::Append { term, previous, .. }
                if previous.term == *term && previous.index > committed =>
            {
                return None;
            }
            RaftMessage::Append { previous, commit, entries, .. } => {
                let indices = (previous.index.0 + 1..).map(LogIndex);
                let positions =
                    indices.zip(entries).map(|(index, entry)| LogPosition { index, term: entry.term });
                // Check only the entries up to our commit index. Terms never decrease along a log,
                // so if those entries match, no later entry can contradict a committed one.
                let overlap = positions.take_while(|position| position.index <= committed);
                let mut all = std::iter::once(*previous).chain(overlap);
                (all.find(|position| self.contradicts(*position))?.index, *commit)
            }
            RaftMessage::Piece { base, .. }
                if self.contradicts(LogPosition { index: base.index, term: base.term }) =>
            {
                (base.index, base.index)
            }
            _ => return None,
        };
        let index = index.min(committed);
        Some(LogConflict { index, is_committed: leader_commit >= index })
    }

    /// Whether a log with an entry of this index and term is certain to conflict with this
    /// replica's committed entries.
    fn contradicts(&self, position: LogPosition) -> bool {
        let log = &self.raw.raft.raft_log;
        let (committed, committed_term) = log.commit_info();
        if position.index.0 > committed {
            return position.term.0 < committed_term;
        }
        match log.term(position.index.0) {
            Ok(term) if term != 0 => term != position.term.0,
            // The local entry is compacted, so its term is unknown. That term cannot exceed the
            // term of the last committed entry, so only a higher term proves a conflict.
            _ => position.term.0 > committed_term,
        }
    }
}
