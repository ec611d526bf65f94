//! Frames that may wait a little. They go with the next frame to their member, or with the next
//! heartbeats: each frame on its own would wake that member once more.

use super::frame::Frame;
use crate::base::ids::NodeId;
use crate::face::Output;
use crate::replication::raft;
use crate::session::Gateway;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Frames that wait for company, by the member that they are for, as they are sent.
#[derive(Debug, Default)]
pub(super) struct Unhurried(BTreeMap<NodeId, Vec<Bytes>>);

impl Unhurried {
    /// Sends `frame` and what has waited for it, or has it wait.
    pub(super) fn send(&mut self, to: NodeId, frame: &Frame, gateway: &mut Gateway) {
        let bytes = frame.encode();
        if matches!(frame, Frame::Raft { message, .. } if raft::may_wait(message)) {
            self.0.entry(to).or_default().push(bytes);
            return;
        }
        if !self.0.is_empty() {
            self.send_to(to, gateway);
        }
        gateway.output(Output::SendPeer { peer: to, frame: bytes });
    }

    /// Sends all that waits.
    pub(super) fn send_all(&mut self, gateway: &mut Gateway) {
        while let Some((&to, _)) = self.0.first_key_value() {
            self.send_to(to, gateway);
        }
    }

    fn send_to(&mut self, to: NodeId, gateway: &mut Gateway) {
        for frame in self.0.remove(&to).into_iter().flatten() {
            gateway.output(Output::SendPeer { peer: to, frame });
        }
    }

    /// The link to a member is lost, with all that was to go over it.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }
}
