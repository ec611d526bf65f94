//! The protocol between cluster members: frames, the handshake, links and heartbeats.

pub(crate) mod admin_frame;
pub(crate) mod frame;
pub(super) mod frame_view;
mod handshake;
pub(super) mod heartbeats;
pub(super) mod link;
pub(crate) mod link_frame;
pub(super) mod liveness;
mod pacing;
mod piggyback;
mod rollback;
pub(super) mod traffic_class;
mod validate_frame;

use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::gateway::LoopTurn;
use crate::membership::{ClusterMetadata, PeerHello, ShardMap};
use crate::probe::ProbeEvent;
use frame::push_batch::PushBatch;
use frame::{Frame, Frames, OutgoingFrame};
use handshake::PeerHandshake;
use link::{PeerLinks, SlowMembers};
use liveness::PeerLivenessTable;
use piggyback::PiggybackQueue;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The frame buffer is reused only while its capacity is at most this many frames.
const FRAME_BUFFER_CAPACITY_MAX: usize = 1_024;

/// This node's links to the other members, and the frames that wait to be sent.
pub(super) struct PeerTable {
    own: NodeId,
    /// The highest feature level that this binary supports.
    max_level: FeatureLevel,
    /// The highest feature level that this node and all peers that have linked since its start support.
    founding_level: FeatureLevel,
    /// The identity that this node sends in the handshake.
    hello: PeerHello,
    /// The highest feature level that each connected peer supports.
    levels: BTreeMap<NodeId, FeatureLevel>,
    /// Links whose handshake is not complete.
    handshakes: BTreeMap<NodeId, PeerHandshake>,
    up: BTreeSet<NodeId>,
    linked: Vec<NodeId>,
    contacts: PeerLivenessTable,
    links: PeerLinks,
    slow_members: SlowMembers,
    piggyback: PiggybackQueue,
    frame_buffer: Frames,
    /// Frames from this node to itself.
    loopback: VecDeque<Frame>,
}

impl PeerTable {
    pub(super) fn new(own: NodeId, max_level: FeatureLevel, founding_level: FeatureLevel) -> Self {
        PeerTable {
            own,
            max_level,
            founding_level: founding_level.min(max_level),
            hello: PeerHello { folder: 0, boot_epoch: 0, start: 0 },
            levels: BTreeMap::new(),
            handshakes: BTreeMap::new(),
            up: BTreeSet::new(),
            linked: vec![own],
            contacts: PeerLivenessTable::default(),
            links: PeerLinks::default(),
            slow_members: SlowMembers::default(),
            piggyback: PiggybackQueue::default(),
            frame_buffer: Vec::new(),
            loopback: VecDeque::new(),
        }
    }

    pub(super) fn set_hello(&mut self, hello: PeerHello) {
        self.hello = hello;
    }

    /// The peers that have completed the handshake.
    pub(super) fn up(&self) -> &BTreeSet<NodeId> {
        &self.up
    }

    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.up.contains(&peer)
    }

    /// The reachable nodes: the peers that are up, and this node.
    pub(super) fn linked(&self) -> &[NodeId] {
        &self.linked
    }

    /// The highest feature level that a connected peer supports.
    pub(super) fn level_of(&self, peer: NodeId) -> Option<FeatureLevel> {
        self.levels.get(&peer).copied()
    }

    /// The feature level to which the cluster may rise.
    ///
    /// A cluster below [`FeatureLevel::OLDEST_SERVED`] serves nobody, so it does not wait for absent members. It
    /// takes the level of the linked ones, which include the majority that has elected the meta group's leader.
    pub(super) fn target_level(&self, metadata: &ClusterMetadata) -> FeatureLevel {
        let has_served = metadata.level() >= FeatureLevel::OLDEST_SERVED;
        self.common_level(metadata).unwrap_or(if has_served { metadata.level() } else { self.founding_level })
    }

    /// The highest feature level that all members support. `None` while any member is disconnected, because
    /// that member may run an older binary.
    fn common_level(&self, metadata: &ClusterMetadata) -> Option<FeatureLevel> {
        let known =
            |member: &NodeId| if *member == self.own { Some(self.max_level) } else { self.level_of(*member) };
        metadata.members().keys().map(known).collect::<Option<Vec<FeatureLevel>>>()?.into_iter().min()
    }

    pub(super) fn contacts(&self) -> &PeerLivenessTable {
        &self.contacts
    }

    pub(super) fn links(&self) -> &PeerLinks {
        &self.links
    }

    pub(super) fn slow_members(&self) -> &SlowMembers {
        &self.slow_members
    }

    pub(super) fn on_link_up(&mut self, peer: NodeId) {
        self.handshakes.insert(peer, PeerHandshake::default());
    }

    pub(super) fn on_link_down(&mut self, peer: NodeId) {
        self.handshakes.remove(&peer);
        self.levels.remove(&peer);
        self.up.remove(&peer);
        self.update_linked();
        self.contacts.on_peer_down(peer);
        self.links.on_peer_down(peer);
        self.slow_members.on_peer_down(peer);
        self.piggyback.on_peer_down(peer);
    }

    fn update_linked(&mut self) {
        self.linked = self.up.iter().copied().chain([self.own]).collect();
    }

    /// Records the arrival of any frame from `peer`.
    pub(super) fn on_received(&mut self, peer: NodeId, now: Instant) {
        if self.is_up(peer) {
            self.contacts.on_frame(peer, now);
        }
    }

    /// Records that this node was paused from `since` until `now`.
    pub(super) fn on_paused(&mut self, since: Instant, now: Instant) {
        self.contacts.on_paused(since, now);
    }

    pub(super) fn on_round_trip(&mut self, peer: NodeId, round_trip: Duration) {
        self.piggyback.pacer.on_round_trip(peer, round_trip);
    }

    /// Takes the reusable buffer for outgoing frames.
    pub(super) fn take_frame_buffer(&mut self) -> Frames {
        std::mem::take(&mut self.frame_buffer)
    }

    /// Sends `frames` and keeps the emptied buffer for reuse. Frames
    /// for peers that are not up are dropped.
    #[inline]
    pub(super) fn send(&mut self, mut frames: Frames, placement: ShardMap, turn: &mut LoopTurn) {
        // Most calls have nothing to send.
        if !frames.is_empty() {
            self.send_each(&mut frames, placement, turn);
        }
        if (self.frame_buffer.capacity()..=FRAME_BUFFER_CAPACITY_MAX).contains(&frames.capacity()) {
            self.frame_buffer = frames;
        }
    }

    /// Sends the frames for peers, and queues the loopback frames. Frames are large, so those for
    /// peers are encoded by reference instead of being moved out of the buffer.
    #[inline(never)]
    fn send_each(&mut self, frames: &mut Frames, placement: ShardMap, turn: &mut LoopTurn) {
        let mut has_loopback = false;
        let merges_pushes =
            frames.iter().filter(|one| matches!(one.frame, Frame::Push { .. })).nth(1).is_some();
        let mut by_peer: BTreeMap<NodeId, Vec<&Frame>> = BTreeMap::new();
        for OutgoingFrame { to, frame } in &*frames {
            probe!(frame.view(placement).map(|frame| ProbeEvent::FrameSent {
                to: *to,
                is_link_up: *to == self.own || self.is_up(*to),
                frame
            }));
            self.piggyback.pacer.observe(frame, turn.now());
            if *to == self.own {
                has_loopback = true;
            } else if self.is_up(*to) && merges_pushes {
                by_peer.entry(*to).or_default().push(frame);
            } else if self.is_up(*to) {
                self.transmit(*to, frame, placement, turn);
            }
        }
        for (to, frames) in by_peer {
            let mut rest = &frames[..];
            while let Some(first) = rest.first() {
                let (count, batch) = PushBatch::merge(rest).unzip();
                self.transmit(to, batch.as_ref().unwrap_or(first), placement, turn);
                rest = &rest[count.unwrap_or(1)..];
            }
        }
        if has_loopback {
            self.loopback.extend(frames.drain(..).filter(|one| one.to == self.own).map(|one| one.frame));
        }
        frames.clear();
    }

    pub(super) fn has_loopback(&self) -> bool {
        !self.loopback.is_empty()
    }

    pub(super) fn next_loopback(&mut self) -> Option<Frame> {
        self.loopback.pop_front()
    }

    /// Sends the low-priority frames that found no other frame to travel with.
    pub(super) fn send_deferred(&mut self, turn: &mut LoopTurn) {
        self.piggyback.send_all(turn);
    }

    /// Sends the paced batches that are due, and returns when the next one is.
    pub(super) fn send_paced(&mut self, turn: &mut LoopTurn) -> Option<Instant> {
        self.piggyback.pacer.flush(turn)
    }

    /// Whether paced frames wait for their batch.
    pub(super) fn holds_frames(&self) -> bool {
        self.piggyback.pacer.holds_frames()
    }
}
