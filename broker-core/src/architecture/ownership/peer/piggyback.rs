//! Piggybacks low-priority Raft messages on the next frame to the same peer, or on the next
//! heartbeats. Sent separately, each would cost the peer an extra wake-up.

use super::frame::Frame;
use super::pacing::FramePacer;
use crate::base::ids::NodeId;
use crate::gateway::LoopTurn;
use crate::raft;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The deferred frames for each peer, already encoded.
#[derive(Debug, Default)]
pub(crate) struct PiggybackQueue {
    deferred: BTreeMap<NodeId, Vec<Bytes>>,
    /// The last stage before the links.
    pub(crate) pacer: FramePacer,
}

impl PiggybackQueue {
    /// Defers `frame` if it has low priority. Otherwise sends the peer's deferred frames, then
    /// `frame`.
    pub(crate) fn send(&mut self, to: NodeId, frame: &Frame, turn: &mut LoopTurn) {
        let bytes = frame.encode();
        if matches!(frame, Frame::Raft { message, .. } if raft::is_heartbeat_response(message)) {
            self.deferred.entry(to).or_default().push(bytes);
        } else {
            self.send_encoded(to, bytes, turn);
        }
    }

    /// Sends the peer's deferred frames, then the encoded frame `bytes`.
    pub(super) fn send_encoded(&mut self, to: NodeId, bytes: Bytes, turn: &mut LoopTurn) {
        if !self.deferred.is_empty() {
            self.send_to(to, turn);
        }
        self.pacer.send(to, bytes, turn);
    }

    /// Sends all deferred frames.
    pub(crate) fn send_all(&mut self, turn: &mut LoopTurn) {
        while let Some((&to, _)) = self.deferred.first_key_value() {
            self.send_to(to, turn);
        }
    }

    fn send_to(&mut self, to: NodeId, turn: &mut LoopTurn) {
        for frame in self.deferred.remove(&to).into_iter().flatten() {
            self.pacer.send(to, frame, turn);
        }
    }

    /// Discards the deferred frames for a peer whose link is lost.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.deferred.remove(&peer);
        self.pacer.on_peer_down(peer);
    }
}
