//! The peer handshake. Each side first sends a hello, which identifies its data directory
//! and boot epoch. The receiver compares it with its stored record of that member.
//!
//! This detects a member that has lost its data. Such a member could vote twice in a term, and
//! lacks entries that it has acknowledged. The hello is written to the WAL before any state
//! that depends on the member's messages. So a crash that loses the hello also loses that
//! state.

use super::PeerTable;
use super::frame::{Frame, OutgoingFrame};
use crate::api::Output;
use crate::architecture::ownership::OwnershipNode;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::{ClusterMetadata, FeatureLevels, IdentityMismatch, PeerHello};

/// The state of a handshake in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerHandshake {
    /// Whether this node has sent its hello.
    is_sent: bool,
    /// When the hello was sent. The peer responds with its identity.
    sent_at: Option<Instant>,
    /// The peer's hello, while the response to a [`Frame::StartQuery`] is awaited.
    unverified: Option<PeerHello>,
    /// Whether the peer's hello has been received and accepted.
    is_accepted: bool,
    /// Whether the other side has sent a cluster identity that is compatible with this node's.
    is_identified: bool,
    /// Whether the link must not be used.
    is_excluded: bool,
    /// Whether the peer does not support this node's feature level.
    is_outdated: bool,
}

impl OwnershipNode {
    /// Whether a hello is ready to be sent on a new link.
    pub(crate) fn has_pending_hellos(&self) -> bool {
        self.shard_client.is_boot_epoch_durable
            && self.peers.handshakes.values().any(|handshake| !handshake.is_sent)
    }

    /// Sends this node's hello on new links, once the boot epoch in it is durable.
    /// If it were sent earlier, a restart after a crash could announce the same epoch again.
    pub(crate) fn introduce(&mut self, turn: &mut LoopTurn) {
        if !self.has_pending_hellos() {
            return;
        }
        let pending =
            self.peers.handshakes.iter().filter(|(_, handshake)| !handshake.is_sent).map(|(peer, _)| *peer);
        for peer in pending.collect::<Vec<_>>() {
            let levels = FeatureLevels::of(self.max_level, self.metadata.level());
            let frame = Frame::Hello(self.peers.hello, levels).encode();
            turn.output(Output::SendPeer { peer, frame });
            let handshake = self.peers.handshakes.entry(peer).or_default();
            (handshake.is_sent, handshake.sent_at) = (true, Some(turn.now()));
            self.try_complete_handshake(peer, turn);
        }
    }

    /// Handles a peer's hello.
    pub(crate) fn on_hello(
        &mut self,
        peer: NodeId,
        hello: PeerHello,
        levels: FeatureLevels,
        turn: &mut LoopTurn,
    ) {
        if !self.peers.handshakes.contains_key(&peer) {
            turn.event(Event::PeerFrameRefused { peer });
            return;
        }
        if !self.peers.check_peer_levels(peer, levels, &self.metadata, turn) {
            let required = self.metadata.required_level();
            self.peers.handshakes.entry(peer).or_default().is_outdated = levels.newest < required;
            return;
        }
        self.founding.on_hello(peer);
        // Restarts raise the boot epoch of an old copy too, so a higher epoch proves nothing. The peer must
        // have had the start that this node remembers, which stays on record until the peer confirms it.
        match self.start_to_verify(peer, hello) {
            Some(known) => {
                self.peers.handshakes.entry(peer).or_default().unverified = Some(hello);
                turn.output(Output::SendPeer { peer, frame: Frame::StartQuery(known).encode() });
            }
            None => self.answer_hello(peer, Ok(hello), turn),
        }
    }

    /// Handles the response to this node's [`Frame::StartQuery`].
    pub(crate) fn on_start_response(&mut self, peer: NodeId, is_in_history: bool, turn: &mut LoopTurn) {
        match self.peers.handshakes.get_mut(&peer).and_then(|handshake| handshake.unverified.take()) {
            Some(hello) if is_in_history => self.answer_hello(peer, Ok(hello), turn),
            Some(_) => self.answer_hello(peer, Err(IdentityMismatch::OlderFolder), turn),
            // A query for the peer's previous process leaves on the new link if both came in one turn.
            None => {}
        }
    }

    /// Records and accepts a peer's hello, or rejects it.
    fn answer_hello(
        &mut self,
        peer: NodeId,
        hello: Result<PeerHello, IdentityMismatch>,
        turn: &mut LoopTurn,
    ) {
        let has_restarted = self.log.hello_of(peer).is_some_and(|known| Ok(known) != hello);
        match hello.and_then(|hello| self.log.record_hello(peer, hello)) {
            Ok(()) => self.peers.handshakes.entry(peer).or_default().is_accepted = true,
            Err(why) => {
                turn.event(Event::PeerIdentityRefused { peer, why });
                turn.output(Output::SendPeer { peer, frame: Frame::HandshakeRejected(why).encode() });
            }
        }
        if has_restarted {
            self.replicas.reset_progress(peer);
        }
        // A fenced node withholds its `Identity` frame, so that the peer never completes the
        // handshake.
        if self.fenced_by.is_none() {
            if let Some(levels) = self.known_key_levels() {
                turn.output(Output::SendPeer { peer, frame: Frame::ShardKey(levels).encode() });
            }
            turn.output(Output::SendPeer { peer, frame: Frame::Identity(self.cluster_id()).encode() });
        }
        self.try_complete_handshake(peer, turn);
    }

    /// Continues the handshake after the cluster identity of `peer` was found to be compatible.
    pub(crate) fn on_identity_checked(&mut self, peer: NodeId, turn: &mut LoopTurn) {
        if let Some(handshake) = self.peers.handshakes.get_mut(&peer) {
            handshake.is_identified = true;
            if let Some(sent_at) = handshake.sent_at {
                self.peers.piggyback.pacer.on_round_trip(peer, turn.now().saturating_since(sent_at));
            }
            self.try_complete_handshake(peer, turn);
        }
    }

    /// Handles the rejection of this node's handshake by `peer`: stops using the link, and fences
    /// this node if its data is missing or outdated.
    pub(crate) fn on_refused(&mut self, peer: NodeId, why: IdentityMismatch, turn: &mut LoopTurn) {
        turn.event(Event::IdentityRejected { peer, why });
        self.exclude(peer);
        self.fence_if_empty(peer, turn);
        // Another directory with data may belong to another cluster, which must keep serving.
        if why == IdentityMismatch::OlderFolder {
            self.fence_as_outdated(peer, turn);
        }
    }

    /// Treats `peer` as unreachable for as long as its current link lasts.
    pub(crate) fn exclude(&mut self, peer: NodeId) {
        if let Some(handshake) = self.peers.handshakes.get_mut(&peer) {
            handshake.is_excluded = true;
        } else if self.peers.is_up(peer) {
            self.on_peer_down(peer);
        }
    }

    /// Refuses the peers that passed the handshake's feature level check, but do not support the level of
    /// `next`, the metadata that this node is about to adopt.
    pub(crate) fn refuse_outdated_peers(&mut self, next: &ClusterMetadata, turn: &mut LoopTurn) {
        // A cluster that serves rises only to a level that all its members support. The link to such a member can
        // still show a lower level if it leads to the process from before the upgrade, and then times out.
        let is_upgraded = |peer: &NodeId| {
            self.metadata.level() >= FeatureLevel::OLDEST_SERVED
                && self.metadata.members().contains_key(peer)
                && next.members().contains_key(peer)
        };
        let outdated: Vec<(NodeId, FeatureLevel)> = self
            .peers
            .levels
            .iter()
            .map(|(peer, newest)| (*peer, *newest))
            .filter(|(peer, newest)| *newest < next.level() && !is_upgraded(peer))
            .collect();
        for (peer, newest) in outdated {
            self.peers.levels.remove(&peer);
            self.exclude(peer);
            refuse_outdated(peer, newest, next, turn);
        }
    }

    fn try_complete_handshake(&mut self, peer: NodeId, turn: &mut LoopTurn) {
        let Some(&PeerHandshake { is_sent, is_accepted, is_identified, is_excluded, .. }) =
            self.peers.handshakes.get(&peer)
        else {
            return;
        };
        if is_sent && is_accepted && is_identified && !is_excluded && self.fenced_by.is_none() {
            self.on_handshake_complete(peer, turn);
        }
    }

    /// Puts a link into service after its handshake. Sends the peer the cluster identity, the
    /// metadata, the clock reports, and an announcement for each group that this node leads.
    fn on_handshake_complete(&mut self, peer: NodeId, turn: &mut LoopTurn) {
        self.peers.handshakes.remove(&peer);
        self.peers.up.insert(peer);
        self.peers.update_linked();
        self.transfers.on_peer_up(peer);
        self.replicas.on_peer_up(peer);
        let mut frames = Vec::new();
        if let Some(id) = self.cluster_id() {
            frames.push(Frame::Identity(Some(id)));
        }
        if self.metadata.version() > 0 {
            frames.push(self.metadata_offer(self.metadata.settings().revision()));
        }
        frames.push(Frame::Clocks(self.own_reports(turn.now()).collect()));
        frames.extend(self.replicas.iter().filter_map(|(_, replica)| replica.recorded_filters_frame()));
        frames.extend(self.replicas.served().map(|(shard, term)| Frame::LeaderAnnouncement { shard, term }));
        let frames = frames.into_iter().map(|frame| OutgoingFrame { to: peer, frame }).collect();
        self.send(frames, turn);
    }
}

impl PeerTable {
    /// Checks that this node and `peer` have compatible feature levels. If not, emits an event that
    /// names the outdated side.
    fn check_peer_levels(
        &mut self,
        peer: NodeId,
        theirs: FeatureLevels,
        metadata: &ClusterMetadata,
        turn: &mut LoopTurn,
    ) -> bool {
        if theirs.used > self.max_level {
            turn.event(Event::ProgramTooOld { level: theirs.used, newest: self.max_level });
            return false;
        }
        if !theirs.include(metadata.required_level()) {
            refuse_outdated(peer, theirs.newest, metadata, turn);
            return false;
        }
        self.levels.insert(peer, theirs.newest);
        self.founding_level = self.founding_level.min(theirs.newest);
        true
    }

    /// Measures the round trip of the handshake from `now`, when this node has sent another frame that
    /// `peer` awaits.
    pub(super) fn restart_round_trip(&mut self, peer: NodeId, now: Instant) {
        if let Some(handshake) = self.handshakes.get_mut(&peer) {
            handshake.sent_at = Some(now);
        }
    }

    pub(crate) fn has_outdated_peer(&self) -> bool {
        self.handshakes.values().any(|handshake| handshake.is_outdated)
    }
}

/// Reports that `peer` supports feature levels only up to `newest`.
///
/// The peer is told only if the cluster has committed a higher level, because it then reports itself as broken
/// until its next start. Before that, the older members may be the majority that still serves.
fn refuse_outdated(peer: NodeId, newest: FeatureLevel, metadata: &ClusterMetadata, turn: &mut LoopTurn) {
    turn.event(Event::PeerProgramTooOld { peer, level: metadata.required_level(), newest });
    if metadata.level() > newest {
        turn.output(Output::SendPeer { peer, frame: Frame::UnsupportedLevel(metadata.level()).encode() });
    }
}
