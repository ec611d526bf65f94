//! Compaction of the in-memory log, which holds applied entries for lagging followers.

use super::convert::raft_id;
use super::group::RaftGroup;
use crate::base::ids::Index;
use raft::ProgressState;

/// The buffer of unstable entries is never shrunk below this capacity.
const CAPACITY_MIN: usize = 64;

impl RaftGroup {
    /// Compacts the in-memory log and shrinks its buffers. Call this periodically as entries are
    /// applied. `machine_bytes` is the estimated size of a snapshot, which can be sent to a
    /// follower instead of entries.
    pub fn give_back(&mut self, machine_bytes: u64) {
        let (applied, lacked) = (self.applied(), self.lacked());
        self.raw.mut_store().give_back(applied, machine_bytes, lacked);
        // raft-rs never shrinks this buffer, so it would keep the capacity of its largest batch.
        let unstable = &mut self.raw.raft.raft_log.unstable.entries;
        if unstable.capacity() > CAPACITY_MIN.max(4 * unstable.len()) {
            unstable.shrink_to(CAPACITY_MIN);
        }
    }

    /// The lowest index that a responsive follower still needs; `None` if there is no such follower
    /// or this replica is not the leader. Unresponsive followers are ignored, since they may be
    /// down for a long time. A follower that is receiving a snapshot needs the entries after it.
    fn lacked(&self) -> Option<Index> {
        let own = raft_id(self.node());
        let followers = self.raw.raft.prs().iter().filter(|(id, _)| self.is_leader() && **id != own);
        let answering = followers.map(|(_, progress)| progress).filter(|progress| {
            // raft-rs clears `recent_active` every second, so also count followers in the
            // `Replicate` state.
            progress.recent_active || progress.state == ProgressState::Replicate
        });
        answering.map(|progress| Index(progress.matched.max(progress.pending_snapshot) + 1)).min()
    }
}
