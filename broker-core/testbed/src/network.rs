//! The links between nodes. A frame takes no time, unless its link is delayed or slow.

use super::Testbed;
use super::slow_links::SlowLinks;
use broker_core::Input;
use broker_core::ids::NodeId;
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// The frames in flight, and the faults of links. A link is a pair of sender and receiver.
#[derive(Default)]
pub struct TestNetwork {
    /// The frames that have been sent and have not arrived, oldest first.
    pub in_flight: VecDeque<InFlightFrame>,
    /// The links that silently drop all frames.
    pub blocked: BTreeSet<(u32, u32)>,
    /// The link whose frames stay in flight.
    pub delayed: Option<(u32, u32)>,
    /// The `delayed` link holds frames back from the first frame of at least this size on.
    pub delayed_from_bytes: usize,
    /// The links with a limited rate. They need a stepwise schedule.
    pub slow_links: SlowLinks,
    /// Changes each frame on arrival.
    pub rewrite: Option<fn(Bytes) -> Bytes>,
    captured: Option<Vec<InFlightFrame>>,
}

/// A frame between two nodes.
#[derive(Clone, Debug)]
pub struct InFlightFrame {
    /// The sender.
    pub from: u32,
    /// The receiver.
    pub to: u32,
    /// The encoded frame.
    pub bytes: Bytes,
    /// Whether this frame was sent in reaction to another frame. Only `NodeScheduling::Stepwise` sets this.
    pub is_reply: bool,
}

impl InFlightFrame {
    /// The type of the frame, which follows its version byte.
    pub fn kind(&self) -> u8 {
        self.bytes[1]
    }
}

impl Testbed {
    /// Brings up the link between two running nodes, unless it is up.
    pub fn link(&mut self, one: u32, other: u32) {
        if self.host(one).peers.contains(&other) {
            return;
        }
        self.host(one).peers.push(other);
        self.host(other).peers.push(one);
        self.input(one, Input::PeerUp { peer: NodeId(other) });
        self.input(other, Input::PeerUp { peer: NodeId(one) });
    }

    /// Breaks the link between two nodes. Its frames are lost, and both nodes notice.
    pub fn unlink(&mut self, one: u32, other: u32) {
        let ends = [(one, other), (other, one)];
        self.network.in_flight.retain(|frame| !ends.contains(&(frame.from, frame.to)));
        for (node, peer) in ends {
            let host = self.host(node);
            if host.peers.extract_if(.., |linked| *linked == peer).count() > 0 && host.node.is_some() {
                self.input(node, Input::PeerDown { peer: NodeId(peer) });
            }
        }
    }

    /// Breaks all links of `node`.
    pub fn isolate(&mut self, node: u32) {
        (1..=self.hosts.len() as u32).for_each(|other| self.unlink(node, other));
    }

    /// Links `node` to all other running nodes.
    pub fn rejoin(&mut self, node: u32) {
        self.running().into_iter().filter(|other| *other != node).for_each(|other| self.link(node, other));
    }

    /// Passes a frame to a node as if `from` had sent it.
    pub fn inject_frame(&mut self, from: u32, to: u32, frame: impl Into<Bytes>) {
        self.input(to, Input::PeerFrame { peer: NodeId(from), frame: frame.into() });
    }

    /// Removes the frame in flight that contains `bytes`.
    pub fn take_frame(&mut self, bytes: &[u8]) -> Bytes {
        let frames = &mut self.network.in_flight;
        let index = frames.iter().position(|frame| frame.bytes.windows(bytes.len()).any(|it| it == bytes));
        index.and_then(|index| frames.remove(index)).expect("such a frame is in flight").bytes
    }

    /// Returns the frames that arrive while `action` runs.
    pub fn capture(&mut self, action: impl FnOnce(&mut Self)) -> Vec<InFlightFrame> {
        self.network.captured = Some(Vec::new());
        action(self);
        self.network.captured.take().expect("captures do not nest")
    }

    pub(super) fn send_frame(&mut self, from: u32, to: u32, bytes: Bytes) {
        self.work.frames += 1;
        self.work.frame_bytes += bytes.len() as u64;
        if self.host(from).peers.contains(&to) {
            self.network.in_flight.push_back(InFlightFrame { from, to, bytes, is_reply: false });
        }
    }

    /// Delivers frames until only those of delayed and slow links are in flight.
    pub(super) fn deliver_frames(&mut self) {
        let mut held = Vec::new();
        while let Some(frame) = self.network.in_flight.pop_front() {
            let (network, ends, size) = (&mut self.network, (frame.from, frame.to), frame.bytes.len());
            let is_delayed =
                network.delayed == Some(ends) && (size >= network.delayed_from_bytes || !held.is_empty());
            if is_delayed || !network.slow_links.carries(ends, size) {
                held.push(frame);
            } else if !network.blocked.contains(&ends) && self.host(frame.to).node.is_some() {
                self.deliver(frame);
            }
        }
        self.network.in_flight.extend(held);
    }

    fn deliver(&mut self, frame: InFlightFrame) {
        if let Some(captured) = &mut self.network.captured {
            captured.push(frame.clone());
        }
        let (earlier, rewrite) = (self.network.in_flight.len(), self.network.rewrite);
        self.inject_frame(frame.from, frame.to, rewrite.unwrap_or(|bytes| bytes)(frame.bytes));
        self.network.in_flight.range_mut(earlier..).for_each(|reply| reply.is_reply = true);
    }
}
