//! Paces long-distance links while many clients connect at once.
//!
//! A connect and its subscriptions take dozens of small frames, each a packet, a wake-up and often a
//! sync at the peer. During a connect storm, a link therefore sends one batch per half round trip.
//! Links on a local network are never paced, and neither are links that carry only messages.

use super::frame::{Frame, PUSH_BYTES};
use crate::api::Output;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::gateway::LoopTurn;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A connect storm begins when this many session setup frames are sent within [`STORM_WINDOW`]. It then lasts
/// for one more such period.
const STORM_FRAMES: u32 = 100;
const STORM_WINDOW: Duration = Duration::from_millis(250);

/// The shortest round trip of a link that is paced.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(4);

/// The longest delay of a frame.
const INTERVAL_MAX: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct FramePacer {
    links: BTreeMap<NodeId, PacedLink>,
    /// The frames that wait for each peer, and their total size.
    held: BTreeMap<NodeId, (Vec<Bytes>, u64)>,
    window_end: Instant,
    session_frames: u32,
    storm_end: Instant,
}

#[derive(Debug)]
struct PacedLink {
    /// The shortest round trip seen.
    round_trip: Duration,
    /// The earliest time of the next batch.
    next_at: Instant,
}

impl FramePacer {
    pub(super) fn on_round_trip(&mut self, peer: NodeId, round_trip: Duration) {
        let link = self.links.entry(peer).or_insert(PacedLink { round_trip, next_at: Instant::ZERO });
        link.round_trip = link.round_trip.min(round_trip);
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.links.remove(&peer);
        self.held.remove(&peer);
    }

    /// Counts an outgoing frame to detect a connect storm. Requires that all members support `Frame::Batch`.
    pub(super) fn observe(&mut self, frame: &Frame, now: Instant) {
        if !matches!(
            frame,
            Frame::SessionQueryInTerm { .. }
                | Frame::UserSessionResponse { .. }
                | Frame::Forward { .. }
                | Frame::Confirmed { .. }
                | Frame::StreamQueue { .. }
                | Frame::StreamStart { .. }
        ) {
            return;
        }
        if now >= self.window_end {
            (self.window_end, self.session_frames) = (now + STORM_WINDOW, 0);
        }
        self.session_frames = self.session_frames.saturating_add(1);
        if self.session_frames >= STORM_FRAMES || buggify!(ConnectStorm) {
            self.storm_end = self.window_end + STORM_WINDOW;
        }
    }

    pub(super) fn send(&mut self, peer: NodeId, frame: Bytes, turn: &mut LoopTurn) {
        let is_paced = turn.now() < self.storm_end
            && self.links.get(&peer).is_some_and(|link| link.round_trip >= ROUND_TRIP_MIN);
        if !is_paced && !self.held.contains_key(&peer) {
            return turn.output(Output::SendPeer { peer, frame });
        }
        if self.held.get(&peer).is_some_and(|(_, bytes)| bytes + frame.len() as u64 > PUSH_BYTES) {
            self.send_held(peer, turn);
        }
        let (frames, bytes) = self.held.entry(peer).or_default();
        *bytes += frame.len() as u64;
        frames.push(frame);
    }

    /// Sends the batches that are due at the end of a turn, and returns when the next one is.
    pub(crate) fn flush(&mut self, turn: &mut LoopTurn) -> Option<Instant> {
        loop {
            let (at, peer) = self.held.keys().map(|peer| (self.links[peer].next_at, *peer)).min()?;
            if at > turn.now() {
                return Some(at);
            }
            self.send_held(peer, turn);
        }
    }

    pub(crate) fn holds_frames(&self) -> bool {
        !self.held.is_empty()
    }

    fn send_held(&mut self, peer: NodeId, turn: &mut LoopTurn) {
        let Some(((frames, _), link)) = self.held.remove(&peer).zip(self.links.get_mut(&peer)) else {
            return;
        };
        link.next_at = turn.now() + (link.round_trip / 2).min(INTERVAL_MAX);
        let frame = if let [only] = &frames[..] {
            only.clone()
        } else {
            marker!(FramesBatched);
            Frame::Batch(frames).encode()
        };
        turn.output(Output::SendPeer { peer, frame });
    }
}
