//! The peer handshake. Each side first sends an introduction, which identifies its data directory
//! and boot epoch. The receiver compares it with its stored record of that member.
//!
//! This detects a member that has lost its data. Such a member could vote twice in a term, and
//! lacks entries that it has acknowledged. The introduction is written to the WAL before any state
//! that depends on the member's messages. So a crash that loses the introduction also loses that
//! state.

use super::frame::Frame;
use crate::api::Output;
use crate::architecture::ownership::Ownership;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::membership::{FeatureLevels, IdentityMismatch, Introduction};

/// The state of a handshake in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerHandshake {
    /// Whether this node has sent its introduction.
    is_sent: bool,
    /// When the introduction was sent. The peer responds with its identity.
    sent_at: Option<Instant>,
    /// Whether the peer's introduction has been received and accepted.
    is_accepted: bool,
    /// Whether the other side has sent a cluster identity that is compatible with this node's.
    is_identified: bool,
    /// Whether the link must not be used.
    is_excluded: bool,
    /// Whether the peer does not support this node's feature level.
    is_outdated: bool,
}

impl Ownership {
    /// Whether an introduction is ready to be sent on a new link.
    pub(in crate::architecture::ownership) fn has_pending_introductions(&self) -> bool {
        self.shard_client.is_boot_epoch_durable
            && self.handshakes.values().any(|handshake| !handshake.is_sent)
    }

    /// Sends this node's handshake introduction on new links, once the boot epoch in it is durable.
    /// If it were sent earlier, a restart after a crash could announce the same epoch again.
    pub(in crate::architecture::ownership) fn introduce(&mut self, gateway: &mut Gateway) {
        if !self.has_pending_introductions() {
            return;
        }
        let pending =
            self.handshakes.iter().filter(|(_, handshake)| !handshake.is_sent).map(|(peer, _)| *peer);
        for peer in pending.collect::<Vec<_>>() {
            let frame = Frame::Introduction(self.introduction, self.levels()).encode();
            gateway.output(Output::SendPeer { peer, frame });
            let handshake = self.handshakes.entry(peer).or_default();
            (handshake.is_sent, handshake.sent_at) = (true, Some(gateway.now()));
            self.try_complete_handshake(peer, gateway);
        }
    }

    /// Handles a peer's introduction.
    pub(in crate::architecture::ownership) fn on_introduction(
        &mut self,
        peer: NodeId,
        (introduction, levels): (Introduction, FeatureLevels),
        gateway: &mut Gateway,
    ) {
        if !self.handshakes.contains_key(&peer) {
            gateway.event(Event::PeerFrameRefused { peer });
            return;
        }
        if !self.check_peer_levels(peer, levels, gateway) {
            self.handshakes.entry(peer).or_default().is_outdated = levels.newest < self.directory.level();
            return;
        }
        self.founding.on_introduction(peer);
        let has_restarted = self.log.introduction_of(peer).is_some_and(|known| known != introduction);
        match self.log.record_introduction(peer, introduction) {
            Ok(()) => self.handshakes.entry(peer).or_default().is_accepted = true,
            Err(why) => {
                gateway.event(Event::StrangerRefused { peer, why });
                gateway.output(Output::SendPeer { peer, frame: Frame::HandshakeRejected(why).encode() });
            }
        }
        if has_restarted {
            self.reset_progress(peer);
        }
        // A fenced node withholds its `Identity` frame, so that the peer never completes the
        // handshake.
        if self.exchanges_identity_with(peer) && self.fenced_by.is_none() {
            if let Some(levels) = self.known_key_levels() {
                gateway.output(Output::SendPeer { peer, frame: Frame::ShardKey(levels).encode() });
            }
            gateway.output(Output::SendPeer { peer, frame: Frame::Identity(self.cluster_id()).encode() });
        }
        self.try_complete_handshake(peer, gateway);
    }

    /// Continues the handshake after the cluster identity of `peer` was found to be compatible.
    pub(in crate::architecture::ownership) fn on_identity_checked(
        &mut self,
        peer: NodeId,
        gateway: &mut Gateway,
    ) {
        if let Some(handshake) = self.handshakes.get_mut(&peer) {
            handshake.is_identified = true;
            if let Some(sent_at) = handshake.sent_at {
                self.piggyback.pacer.on_round_trip(peer, gateway.now().saturating_since(sent_at));
            }
            self.try_complete_handshake(peer, gateway);
        }
    }

    /// Handles the rejection of this node's handshake by `peer`: stops using the link, and fences
    /// this node if it has no replicated data.
    pub(in crate::architecture::ownership) fn on_refused(
        &mut self,
        peer: NodeId,
        why: IdentityMismatch,
        gateway: &mut Gateway,
    ) {
        gateway.event(Event::TakenForStranger { peer, why });
        self.exclude(peer);
        self.fence_if_empty(peer, gateway);
    }

    /// Treats `peer` as unreachable for as long as its current link lasts.
    pub(in crate::architecture::ownership) fn exclude(&mut self, peer: NodeId) {
        if let Some(handshake) = self.handshakes.get_mut(&peer) {
            handshake.is_excluded = true;
        } else if self.up.contains(&peer) {
            self.on_peer_down(peer);
        }
    }

    /// Resets the match index of the restarted `peer` in every Raft group that this node leads, so
    /// that its log is probed again.
    fn reset_progress(&mut self, peer: NodeId) {
        self.meta_mut().into_iter().for_each(|meta| meta.group.reset_progress(peer));
        for (_, replica) in self.replicas.iter_mut() {
            replica.group_mut().reset_progress(peer);
        }
    }

    fn try_complete_handshake(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let Some(&PeerHandshake { is_sent, is_accepted, is_identified, is_excluded, .. }) =
            self.handshakes.get(&peer)
        else {
            return;
        };
        let is_same_cluster = is_identified || !self.exchanges_identity_with(peer);
        if is_sent && is_accepted && is_same_cluster && !is_excluded && self.fenced_by.is_none() {
            self.handshakes.remove(&peer);
            self.on_handshake_complete(peer, gateway);
        }
    }

    pub(in crate::architecture::ownership) fn has_outdated_peer(&self) -> bool {
        self.handshakes.values().any(|handshake| handshake.is_outdated)
    }
}
