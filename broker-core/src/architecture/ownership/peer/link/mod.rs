//! Multiplexes a link, so that bulk data delays neither heartbeats nor the traffic of other shards.
//!
//! ```text
//!   control frames ───────────────────────────────────────────┐
//!   lane 1 ─► queue ─┐                                        ├─► piggyback ─► pacer ─► driver
//!   lane 2 ─► queue ─┴─► round robin, in chunks ─► window ────┘
//! ```
//! While the window is open, a small frame passes unchanged. A timeout cannot tell a slow link from a lost
//! frame, so the protocols ask this module whether their frames are still in transit before they resend.

mod lane;
mod reassembly;
mod sender;
mod slow_member;
#[cfg(test)]
mod tests;
mod throughput;
mod window;

pub(crate) use slow_member::SlowMembers;

use super::PeerTable;
use super::frame::{BadFrame, Frame};
use super::link_frame::{LinkFrame, LinkLane};
use crate::architecture::ownership::OwnershipNode;
use crate::base::format::ByteArena;
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::{Duration, Instant};
use crate::gateway::LoopTurn;
use crate::membership::ShardMap;
use crate::raft;
use bytes::Bytes;
use reassembly::FrameReassembly;
use sender::LinkSender;
use std::collections::BTreeMap;
use throughput::RelativeThroughput;

/// The time that a follower gets to respond to entries or a snapshot piece after their arrival.
const RESPONSE_GRACE: Duration = Duration::from_millis(400);

impl LinkFrame {
    fn encode(self) -> Bytes {
        Frame::Link(self).encode()
    }
}

/// The state of each link that has completed its handshake.
#[derive(Debug, Default)]
pub(crate) struct PeerLinks(BTreeMap<NodeId, PeerLinkState>);

#[derive(Debug, Default)]
struct PeerLinkState {
    sender: LinkSender,
    arena: ByteArena,
    reassembly: FrameReassembly,
    throughput: RelativeThroughput,
}

impl PeerLinks {
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// Whether frames for `peer` are queued because the link's send window is full.
    pub(crate) fn has_backlog(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|link| link.sender.has_backlog())
    }

    /// The bytes that the slowest measured link delivers in a fraction of a second. 0 until one was saturated.
    pub(crate) fn prompt_bytes(&self) -> u64 {
        self.0.values().filter_map(|link| link.sender.window().saturated_bytes()).min().unwrap_or(0)
    }

    /// Whether a lease renewal that was sent to `leader` at `at` may have overtaken requests for `shard`.
    pub(crate) fn may_have_overtaken(&self, leader: NodeId, shard: ShardId, at: Instant) -> bool {
        self.was_in_transit(leader, LinkLane::ToLeader(shard), at)
    }

    /// Whether a control frame that was sent to `peer` at `since` or later may have overtaken a frame of
    /// `lane`.
    pub(super) fn was_in_transit(&self, peer: NodeId, lane: LinkLane, since: Instant) -> bool {
        self.0.get(&peer).is_some_and(|link| link.sender.was_in_transit(lane, since))
    }
}

impl PeerTable {
    /// Sends a frame to a linked peer.
    pub(super) fn transmit(&mut self, to: NodeId, frame: &Frame, placement: ShardMap, turn: &mut LoopTurn) {
        let Some(lane) = frame.lane(placement) else {
            return self.piggyback.send(to, frame, turn);
        };
        let (PeerLinkState { sender, arena, .. }, now) = (self.links.0.entry(to).or_default(), turn.now());
        // Send `Evicted` ahead of the queue too. Lease renewals bypass the queue, so the lease would not
        // expire and close the connection in time. The queued copy is still needed, in case the answer to the
        // connection's attach is also queued.
        if matches!(frame, Frame::Evicted { .. }) && sender.is_queueing(lane) {
            self.piggyback.send(to, frame, turn);
        }
        let out = &mut |bytes| self.piggyback.send_encoded(to, bytes, turn);
        // A queued frame could keep a whole block alive for a long time.
        let bytes = if sender.has_backlog() { frame.encode() } else { frame.encode_in(arena) };
        sender.send(lane, bytes, frame.is_repeated_verbatim(), now, out);
    }
}

impl OwnershipNode {
    /// Handles a valid `Frame::Link`, and returns the encoded frame that it completes.
    ///
    /// # Errors
    /// If the frame contradicts the state of the link.
    pub(crate) fn on_link_frame(
        &mut self,
        from: NodeId,
        frame: LinkFrame,
        turn: &mut LoopTurn,
    ) -> Result<Option<Bytes>, BadFrame> {
        let (link, now) = (self.peers.links.0.entry(from).or_default(), turn.now());
        let out = &mut |bytes| self.peers.piggyback.send_encoded(from, bytes, turn);
        match frame {
            LinkFrame::Chunk { lane, is_last, bytes } => {
                if lane == LinkLane::Files {
                    self.backlog.extend_deadlines(from, now);
                }
                return link.reassembly.add(lane, bytes, is_last);
            }
            LinkFrame::Lagging => self.peers.slow_members.on_lagging(now),
            LinkFrame::Slow(is_slow) => self.peers.slow_members.on_report(from, is_slow),
            LinkFrame::AckRequest(offset) => out(LinkFrame::Ack(offset).encode()),
            LinkFrame::Ack(offset) => {
                // Resend this node's `Status`: the last one may have overtaken a queued `LeaderAnnouncement`.
                if link.sender.has_backlog() {
                    self.statuses.resend();
                }
                if !link.sender.on_ack(offset, now, out) {
                    return Err(BadFrame);
                }
            }
        }
        Ok(None)
    }

    /// Handles a Raft message if it is a heartbeat response from a follower whose entries are still in
    /// transit. raft-rs would take those entries for lost, and send them again with each heartbeat.
    pub(crate) fn absorb_heartbeat_response(
        &mut self,
        from: NodeId,
        group: ShardId,
        message: &[u8],
        now: Instant,
    ) -> bool {
        raft::is_heartbeat_response(message)
            && self.peers.links.was_in_transit(from, LinkLane::Log(group), grace_start(now))
            && self.replicas.group_mut(group).is_some_and(|group| group.note_responsive(from, message))
    }

    /// Called each tick. Drops the queued appends of the groups that this node no longer leads. Each would
    /// restart its receiver's election timeout, and so keep the group without a leader.
    pub(crate) fn discard_stale_appends(&mut self) {
        let queued = self
            .peers
            .links
            .0
            .iter()
            .flat_map(|(peer, link)| link.sender.queued_logs().map(|id| (*peer, id)));
        let leads = |id| {
            self.replicas.group(id).is_some_and(|group| matches!(group.role(), raft::RaftRole::Leader { .. }))
        };
        for (peer, group) in queued.filter(|(_, id)| !leads(*id)).collect::<Vec<_>>() {
            self.peers.links.0.entry(peer).or_default().sender.discard_log(group);
        }
    }

    /// Called each tick. Keeps the snapshot transfers whose pieces are still in transit from timing out.
    pub(crate) fn extend_snapshot_deadlines(&mut self, now: Instant) {
        let in_transit = self.peers.links.0.iter().flat_map(|(peer, link)| {
            link.sender.lanes_in_transit(grace_start(now)).map(move |lane| (*peer, lane))
        });
        for (peer, lane) in in_transit.collect::<Vec<_>>() {
            if let LinkLane::Log(group) = lane
                && let Some(group) = self.replicas.group_mut(group)
            {
                group.extend_snapshot_deadline(peer);
            }
        }
    }
}

fn grace_start(now: Instant) -> Instant {
    Instant::from_nanos(now.as_nanos().saturating_sub(RESPONSE_GRACE.as_nanos() as u64))
}
