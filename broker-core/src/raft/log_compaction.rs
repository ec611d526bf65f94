//! Raft log compaction.
//!
//! The in-memory log keeps applied entries for lagging followers. It discards them:
//! - after each applied entry, beyond the [`GroupLimits`](crate::base::limits::GroupLimits);
//! - on each tick, once they are larger than a snapshot ([`RaftGroup::compact_log`]);
//! - on demand, so that a follower with a full disk gets a snapshot ([`RaftGroup::compact_past`]).
//!
//! A follower that needs a discarded entry is sent a snapshot. On disk, all groups share the node's
//! WAL, which `wal/engine/compaction.rs` truncates when `architecture/snapshot_policy.rs` has
//! triggered a snapshot of the node.

use super::convert::raft_id;
use super::group::RaftGroup;
use crate::base::ids::{LogIndex, NodeId};
use raft::ProgressState;

/// raft-rs's buffer of entries that are not yet persisted is never shrunk below this capacity.
const CAPACITY_MIN: usize = 64;

impl RaftGroup {
    /// Compacts the in-memory log and shrinks its buffers. Call this periodically as entries are
    /// applied. `snapshot_bytes` is the estimated size of a snapshot, which can be sent to a
    /// follower instead of entries.
    pub(crate) fn compact_log(&mut self, snapshot_bytes: u64) {
        let (applied, oldest_needed) = (self.applied(), self.oldest_needed());
        self.raw.mut_store().compact_log(applied, snapshot_bytes, oldest_needed);
        if buggify!(EarlyCompaction) {
            self.raw.mut_store().compact(applied);
        }
        // raft-rs never shrinks this buffer, so it would keep the capacity of its largest batch.
        let unstable = &mut self.raw.raft.raft_log.unstable.entries;
        if unstable.capacity() > CAPACITY_MIN.max(4 * unstable.len()) {
            unstable.shrink_to(CAPACITY_MIN);
        }
        // After a restart, this buffer has held every entry since the last snapshot.
        if self.commits.capacity() > CAPACITY_MIN.max(4 * self.commits.len()) {
            self.commits.shrink_to(CAPACITY_MIN);
        }
    }

    /// Stops borrowing from the WAL segments that recovery has read into memory.
    pub(crate) fn release_recovery_buffers(&mut self) {
        self.raw.mut_store().unshare();
    }

    /// Compacts the in-memory log beyond the last entry that `followers` have replicated, so that
    /// they are sent a snapshot instead of entries. Keeps the entries that other responsive
    /// followers lack, and the entries after a snapshot that is being sent.
    pub(crate) fn compact_past(&mut self, followers: &[NodeId]) {
        if !self.is_leader() {
            return;
        }
        let ids: Vec<u64> = followers.iter().map(|follower| raft_id(*follower)).collect();
        // These followers have dropped the appends in flight. Report them as unreachable, so that
        // raft-rs stops pipelining appends and probes their logs again.
        for id in &ids {
            self.raw.report_unreachable(*id);
        }
        let needed = self.raw.raft.prs().iter().filter(|(id, progress)| {
            progress.state != ProgressState::Probe || (progress.recent_active && !ids.contains(id))
        });
        let positions = needed.map(|(_, progress)| LogIndex(progress.matched.max(progress.pending_snapshot)));
        let upto = positions.fold(self.applied(), LogIndex::min);
        self.raw.mut_store().compact(upto);
    }

    /// Drops the prepared snapshot if a `stalled` follower has no space for it, and the state has since
    /// shrunk to `state_bytes`. Otherwise every retry would send the same snapshot.
    pub(crate) fn discard_oversized_snapshot(&mut self, stalled: &[NodeId], state_bytes: u64) {
        let is_oversized = self.raw.store().prepared().is_some_and(|prepared| {
            stalled.iter().any(|follower| self.sending.is_sending(*follower, prepared.base.index))
                && state_bytes < prepared.pieces.iter().map(|piece| piece.len() as u64).sum()
        });
        if is_oversized {
            self.raw.mut_store().discard_prepared_snapshot();
        }
    }

    /// The lowest index that a responsive follower still needs; `None` if there is no such follower
    /// or this replica is not the leader. Unresponsive followers are ignored, since they may be
    /// down for a long time. A follower that is receiving a snapshot needs the entries after it.
    fn oldest_needed(&self) -> Option<LogIndex> {
        let own = raft_id(self.node());
        let followers = self.raw.raft.prs().iter().filter(|(id, _)| self.is_leader() && **id != own);
        let responsive = followers.map(|(_, progress)| progress).filter(|progress| {
            // raft-rs clears `recent_active` every second, so also count followers in the
            // `Replicate` state.
            progress.recent_active || progress.state == ProgressState::Replicate
        });
        responsive.map(|progress| LogIndex(progress.matched.max(progress.pending_snapshot) + 1)).min()
    }

    /// From the start of a snapshot transfer that includes message segments until the follower has caught up,
    /// keeps more log entries than usual. Otherwise, under load, the entries after the snapshot would be
    /// compacted before each transfer ends. Call this on each tick.
    pub(crate) fn retain_for_catch_up(&mut self, has_segments: bool) {
        let is_active = !self.sending.is_empty() || self.raw.store().catch_up_from.is_some();
        let mut from = None;
        if has_segments && is_active && self.is_leader() {
            let first = self.raw.raft.raft_log.first_index();
            let near = self.applied().0.saturating_sub(self.setup.limits.kept_entries_max as u64 / 8);
            let needs = self.raw.raft.prs().iter().map(|(_, progress)| match progress.state {
                ProgressState::Snapshot => progress.pending_snapshot + 1,
                ProgressState::Probe => progress.next_idx,
                ProgressState::Replicate => progress.matched + 1,
            });
            from = needs
                .filter(|next| *next >= first && (*next < near || !self.sending.is_empty()))
                .min()
                .map(LogIndex);
        }
        self.raw.mut_store().catch_up_from = from;
    }
}
