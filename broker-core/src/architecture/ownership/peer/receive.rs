//! Decodes, unpacks and validates the frames that arrive from peers.

use super::frame::{BadFrame, Frame};
use super::frame_view::{invalid_frame, undecodable_frame};
use crate::architecture::ownership::Ownership;
use crate::base::ids::NodeId;
use crate::event::Event;
use crate::gateway::Gateway;
use bytes::Bytes;

impl Ownership {
    /// Handles a frame from a peer. An undecodable or invalid frame is logged and changes nothing.
    /// Before the handshake is complete, all frames except those of the handshake are ignored.
    pub fn on_peer_frame(&mut self, peer: NodeId, bytes: &Bytes, gateway: &mut Gateway) {
        if self.up.contains(&peer) {
            self.contacts.on_frame(peer, gateway.now());
        }
        match Frame::decode(self.max_level, bytes) {
            Ok(Frame::Batch(frames)) => {
                for bytes in &frames {
                    self.on_decoded(peer, Frame::decode(self.max_level, bytes), bytes, gateway);
                    // As between inputs, the effects of one frame must precede those of the next.
                    crate::architecture::settle(self, gateway);
                }
            }
            frame => self.on_decoded(peer, frame, bytes, gateway),
        }
    }

    fn on_reassembled(&mut self, peer: NodeId, bytes: &Bytes, gateway: &mut Gateway) {
        match Frame::decode(self.max_level, bytes) {
            // Nested chunks would recurse without a bound.
            Ok(Frame::Link(_)) => gateway.event(Event::PeerFrameRefused { peer }),
            frame => self.on_decoded(peer, frame, bytes, gateway),
        }
    }

    fn on_decoded(
        &mut self,
        peer: NodeId,
        frame: Result<Frame, BadFrame>,
        bytes: &Bytes,
        gateway: &mut Gateway,
    ) {
        match frame {
            Ok(Frame::Introduction(introduction, levels)) => {
                self.on_introduction(peer, (introduction, levels), gateway);
            }
            Ok(Frame::UnsupportedLevel(level)) => {
                gateway.event(Event::ProgramTooOld { level, newest: self.max_level });
            }
            Ok(Frame::HandshakeRejected(why)) => self.on_refused(peer, why, gateway),
            Ok(Frame::ShardKey(theirs)) => self.on_shard_key(peer, theirs, gateway),
            Ok(Frame::Identity(theirs)) => self.on_identity(peer, theirs, gateway),
            Ok(_) if !self.up.contains(&peer) => {}
            Ok(Frame::PushBatch(batch)) => {
                match batch
                    .split()
                    .filter(|frames| frames.iter().all(|frame| frame.is_valid(peer, self.placement)))
                {
                    Some(frames) => frames.into_iter().for_each(|frame| self.on_frame(peer, frame, gateway)),
                    None => gateway.event(Event::PeerFrameRefused { peer }),
                }
            }
            Ok(frame) if frame.is_valid(peer, self.placement) => match frame {
                Frame::Link(frame) => match self.on_link_frame(peer, frame, gateway) {
                    Ok(Some(whole)) => self.on_reassembled(peer, &whole, gateway),
                    Ok(None) => {}
                    Err(BadFrame) => gateway.event(Event::PeerFrameRefused { peer }),
                },
                frame => self.on_frame(peer, frame, gateway),
            },
            frame => {
                probe!(match &frame {
                    Ok(frame) => invalid_frame(peer, frame),
                    Err(_) =>
                        undecodable_frame(peer, bytes, self.max_level, self.peer_levels.get(&peer).copied()),
                });
                gateway.event(Event::PeerFrameRefused { peer });
            }
        }
    }
}
