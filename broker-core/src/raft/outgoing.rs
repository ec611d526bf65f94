//! Encodes the outgoing messages of raft-rs, and keeps it from repeating those in transit.

use super::convert::{node_of, raft_id};
use super::group::RaftGroup;
use super::wire::Wire;
use crate::base::ids::{NodeId, Term};
use bytes::Bytes;
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType};

impl RaftGroup {
    /// Counts a heartbeat response for the leader's quorum check, without sending entries in return. Returns
    /// false if `message` is anything else than such a response to this leader, and must be stepped.
    pub(crate) fn note_responsive(&mut self, from: NodeId, message: &[u8]) -> bool {
        let is_current = self.is_leader()
            && matches!(Wire::decode(message), Ok(Wire::HeartbeatResponse { term, .. }) if term == self.term());
        let Some(progress) = self.raw.raft.mut_prs().get_mut(raft_id(from)).filter(|_| is_current) else {
            return false;
        };
        progress.recent_active = true;
        true
    }

    /// Keeps a snapshot transfer to `to` from timing out.
    pub(crate) fn extend_snapshot_deadline(&mut self, to: NodeId) {
        self.sending.extend_deadline(to);
    }

    /// Sends the messages that need not wait for fsync. Most are identical appends to each
    /// follower, which are encoded only once.
    pub(super) fn send_before_fsync(&mut self, messages: Vec<Message>, out: &mut Vec<(NodeId, Bytes)>) {
        let mut last = None;
        for message in messages {
            if message.get_msg_type() != MessageType::MsgAppend {
                self.send(message, out);
                continue;
            }
            let to = node_of(message.to).expect("raft-rs addresses every message");
            let content =
                (message.term, message.log_term, message.index, message.entries.len(), message.commit);
            let bytes = match last.take() {
                Some((same, bytes)) if same == content => bytes,
                _ => Wire::of_raft(message).encode(),
            };
            out.push((to, Bytes::clone(&bytes)));
            last = Some((content, bytes));
        }
    }

    pub(super) fn send(&mut self, message: Message, out: &mut Vec<(NodeId, Bytes)>) {
        marker!(VoteRequested, if message.get_msg_type() == MessageType::MsgRequestVote);
        let to = node_of(message.to).expect("raft-rs addresses every message");
        marker!(VoteGranted, if message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject);
        marker!(AppendRejected, if message.get_msg_type() == MessageType::MsgAppendResponse && message.reject);
        if message.get_msg_type() != MessageType::MsgSnapshot {
            return out.push((to, Wire::of_raft(message).encode()));
        }
        match self.raw.store().prepared().cloned().filter(|_| self.is_leader()) {
            Some(prepared) => self.sending.begin(to, Term(message.term), prepared, out),
            // The snapshot was discarded during this event-loop turn, or this replica is no longer
            // the leader.
            None => self.raw.report_snapshot(message.to, SnapshotStatus::Failure),
        }
    }
}
