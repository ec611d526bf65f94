//! Proposals on the leader.
//!
//! Proposals are buffered until the end of the event-loop turn and then submitted to raft-rs as a
//! batch, so that each follower receives one append and responds once.

use super::convert::node_of;
use super::group::RaftGroup;
use super::setup::ProposeError;
use crate::base::ids::Term;
use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

impl RaftGroup {
    /// Proposes an entry. It is committed when [`RaftGroup::next_committed`] returns it, which may
    /// never happen if the leader changes.
    ///
    /// # Errors
    /// If this replica is not the leader, is transferring leadership, or has too much uncommitted
    /// data.
    ///
    /// # Panics
    /// If `data` is empty, which is reserved for the no-op entry of a new leader.
    pub fn propose(&mut self, data: Bytes) -> Result<(), ProposeError> {
        assert!(!data.is_empty(), "empty entries are reserved for a new leader's no-op");
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: node_of(self.raw.raft.leader_id) });
        }
        self.proposals.begin(Term(self.raw.raft.term));
        let uncommitted = self.uncommitted_bytes();
        let fits =
            uncommitted == 0 || (uncommitted + data.len()) as u64 <= self.setup.limits.uncommitted_bytes_max;
        if !fits || self.raw.raft.lead_transferee.is_some() {
            return Err(ProposeError::Busy);
        }
        self.proposals.add(data);
        Ok(())
    }

    /// Whether the group can accept new requests: the disk is not full, and uncommitted data is at
    /// most half of its limit.
    pub fn has_capacity(&self) -> bool {
        !self.is_full() && self.uncommitted_bytes() as u64 <= self.setup.limits.uncommitted_bytes_max / 2
    }

    /// Whether there are buffered proposals not yet submitted to raft-rs.
    pub(super) fn has_buffered_proposals(&self) -> bool {
        !self.proposals.is_empty()
    }

    /// Submits the buffered proposals to raft-rs, in batches that each fit one message. Call this
    /// before any operation that makes raft-rs reject proposals. If this replica has stepped down
    /// in the meantime, they are lost, like entries that reached no follower.
    pub(super) fn submit(&mut self) {
        let term = Term(self.raw.raft.term);
        for run in self.proposals.take(term, self.setup.limits.append_bytes_max) {
            if self.is_leader() {
                self.submit_batch(run);
            }
        }
    }

    fn submit_batch(&mut self, run: Vec<Entry>) {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(run.into());
        // The proposal fails only if this leader was removed from the group. The error is ignored,
        // because a removed leader steps down.
        drop(self.raw.step(message));
    }

    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.raw.raft.uncommitted_size() + self.proposals.bytes()
    }
}
