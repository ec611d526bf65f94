//! Merges the appends for a [standby](super::deferred_sync) into one message.
//!
//! No commit waits for a standby, but each append would cost it a wake-up and a pass through Raft. So the leader
//! holds them until it has another message for the standby, which is the next heartbeat at the latest, or until the
//! standby must sync. To Raft, this is a slow link.
//!
//! Only a group of three does this. If its leader fails, the other follower can
//! [campaign at once](RaftGroup::campaign_if_ahead), because it has no rival.

use super::convert::node_of;
use super::group::RaftGroup;
use super::sync_state::HeldAppend;
use crate::base::ids::NodeId;
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

/// More entries than this are worth a message of their own.
const HELD_BYTES_MAX: u64 = 16 << 10;

impl RaftGroup {
    /// Keeps `message` if it is an append for the standby. Otherwise returns it, after sending a held append that
    /// it must not overtake.
    pub(super) fn hold_for_standby(
        &mut self,
        mut message: Message,
        out: &mut Vec<(NodeId, Bytes)>,
    ) -> Option<Message> {
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        let bytes_max = HELD_BYTES_MAX.min(self.setup.limits.append_bytes_max);
        let bytes: u64 = message.entries.iter().map(|entry| entry.data.len() as u64).sum();
        if let Some(held) = self.syncs.leader.held.as_mut().filter(|held| held.message.to == message.to) {
            let end = (held.message.term, held.message.index + held.message.entries.len() as u64);
            if is_append && end == (message.term, message.index) && held.bytes + bytes <= bytes_max {
                held.bytes += bytes;
                message.take_entries().into_iter().for_each(|entry| held.message.entries.push(entry));
                return None;
            }
            self.send_held_append(out);
            return Some(message);
        }
        let is_free = self.syncs.leader.held.is_none();
        if is_append && is_free && (1..=bytes_max).contains(&bytes) && self.may_hold(&message) {
            self.syncs.leader.held = Some(HeldAppend { message, bytes });
            return None;
        }
        Some(message)
    }

    /// Sends the held append if it must wait no longer.
    pub(super) fn review_held_append(&mut self, out: &mut Vec<(NodeId, Bytes)>) {
        if self.syncs.leader.held.as_ref().is_some_and(|held| !self.may_hold(&held.message)) {
            self.send_held_append(out);
        }
    }

    fn send_held_append(&mut self, out: &mut Vec<(NodeId, Bytes)>) {
        let Some(HeldAppend { mut message, .. }) = self.syncs.leader.held.take() else { return };
        // The standby would set its shard clock by an entry that seems uncommitted, and so new.
        message.commit = self.raw.raft.raft_log.committed;
        self.send(message, out);
    }

    /// An entry that nobody waits for is on no disk for a while, so all replicas get it at once.
    fn may_hold(&self, append: &Message) -> bool {
        let follower = node_of(append.to).expect("raft-rs addresses every message");
        matches!(self.syncs.leader.chosen[..], [chosen] if chosen != follower)
            && self.last_awaited() == self.last_proposed()
            && self.may_follower_defer(follower)
    }
}
