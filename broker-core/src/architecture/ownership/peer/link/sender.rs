//! The sending side of a link. It queues frames by lane, and interleaves the lanes in chunks.

use super::LinkFrame;
use super::LinkLane;
use super::window::SendWindow;
use crate::base::ids::ShardId;
use crate::base::time::Instant;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Beyond this many queued bytes, frames go to the driver regardless of the send window. The driver then
/// closes the link if its own queue gets too long, which the sans-IO core cannot do.
const QUEUED_BYTES_MAX: usize = 256 << 20;

/// The limit on queued bytes is at least this many times the size of the largest queued frame.
const LARGEST_FRAMES_MIN: usize = 4;

/// The sending side of a link. Frames are queued only while the send window is full, and an acknowledgement
/// is then always outstanding.
#[derive(Debug, Default)]
pub(super) struct LinkSender {
    window: SendWindow,
    /// The lanes that have ever had to queue a frame.
    lanes: BTreeMap<LinkLane, LaneQueue>,
    /// Lanes that were idle, and are served first. As in FQ-CoDel, a lane counts as idle only after it has
    /// found nothing to send in its turn, so sparse lanes cannot starve the others.
    fresh: VecDeque<LinkLane>,
    /// The other lanes, in round-robin order.
    rotation: VecDeque<LinkLane>,
    queued_bytes: usize,
    /// The size of the largest frame since the backlog began.
    largest_bytes: usize,
}

#[derive(Debug, Default)]
struct LaneQueue {
    frames: VecDeque<Bytes>,
    /// The part of the first frame that has been sent.
    sent_bytes: usize,
    /// The queued frames that must not be queued a second time.
    unique: BTreeSet<Bytes>,
    is_scheduled: bool,
    /// Whether frames were left after the lane's last turn, so that it needs more than its share of the link.
    is_behind: bool,
    /// The link's byte offset after the last chunk sent from this lane.
    end: u64,
    /// When the peer last acknowledged a part of the window that held chunks of this lane.
    acked_at: Option<Instant>,
}

impl LinkSender {
    /// Sends an encoded frame through `out`, as far as the window allows. With `is_unique`, the frame is
    /// dropped if an equal one is still queued.
    pub(super) fn send(
        &mut self,
        lane: LinkLane,
        frame: Bytes,
        is_unique: bool,
        now: Instant,
        out: &mut dyn FnMut(Bytes),
    ) {
        self.window.expire(now);
        if !self.has_backlog() && self.window.is_open() && frame.len() <= self.window.chunk_bytes() {
            let request = self.window.on_sent(frame.len(), now);
            out(frame);
            return request_ack(request, out);
        }
        let queue = self.lanes.entry(lane).or_default();
        if is_unique && !queue.unique.insert(frame.clone()) {
            return;
        }
        if !std::mem::replace(&mut queue.is_scheduled, true) {
            self.fresh.push_back(lane);
        }
        self.queued_bytes += frame.len();
        self.largest_bytes = self.largest_bytes.max(frame.len());
        queue.frames.push_back(frame);
        self.flush(now, out);
    }

    /// Handles an acknowledgement, and sends what the window then allows. Returns false if it was unexpected.
    pub(super) fn on_ack(&mut self, offset: u64, now: Instant, out: &mut dyn FnMut(Bytes)) -> bool {
        let (acked, has_backlog) = (self.window.acked(), self.has_backlog());
        if !self.window.on_ack(offset, has_backlog, now) {
            return false;
        }
        for queue in self.lanes.values_mut().filter(|queue| queue.end > acked) {
            queue.acked_at = Some(now);
        }
        if has_backlog {
            self.flush(now, out);
        }
        true
    }

    pub(super) fn window(&self) -> &SendWindow {
        &self.window
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.queued_bytes > 0
    }

    pub(super) fn is_queueing(&self, lane: LinkLane) -> bool {
        self.lanes.get(&lane).is_some_and(|queue| !queue.frames.is_empty())
    }

    /// The groups with queued entries or snapshot pieces.
    pub(super) fn queued_logs(&self) -> impl Iterator<Item = ShardId> {
        self.lanes.iter().filter_map(|(lane, queue)| match lane {
            LinkLane::Log(group) if !queue.frames.is_empty() => Some(*group),
            _ => None,
        })
    }

    /// Drops the queued frames of a group's log, except one whose first chunks have been sent.
    pub(super) fn discard_log(&mut self, group: ShardId) {
        let Some(queue) = self.lanes.get_mut(&LinkLane::Log(group)) else { return };
        let begun = usize::from(queue.sent_bytes > 0);
        self.queued_bytes -= queue.frames.drain(begun..).map(|frame| frame.len()).sum::<usize>();
        queue.is_behind &= begun > 0;
    }

    /// The groups whose entries or snapshots need more than their share of the link.
    pub(super) fn lagging_logs(&self) -> impl Iterator<Item = ShardId> {
        self.lanes.iter().filter_map(|(lane, queue)| match lane {
            LinkLane::Log(group) if queue.is_behind => Some(*group),
            _ => None,
        })
    }

    /// See [`SendWindow::is_slow`].
    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.window.is_slow(now)
    }

    /// Whether a frame of `lane` that had to queue was still on its way at `since` or later.
    pub(super) fn was_in_transit(&self, lane: LinkLane, since: Instant) -> bool {
        self.lanes.get(&lane).is_some_and(|queue| {
            !queue.frames.is_empty() || queue.end > self.window.acked() || queue.acked_at >= Some(since)
        })
    }

    /// The lanes for which [`LinkSender::was_in_transit`] holds.
    pub(super) fn lanes_in_transit(&self, since: Instant) -> impl Iterator<Item = LinkLane> {
        self.lanes.keys().copied().filter(move |lane| self.was_in_transit(*lane, since))
    }

    fn flush(&mut self, now: Instant, out: &mut dyn FnMut(Bytes)) {
        let overflows = self.queued_bytes > QUEUED_BYTES_MAX.max(LARGEST_FRAMES_MIN * self.largest_bytes);
        while (overflows || self.window.is_open())
            && let Some(lane) = self.fresh.pop_front().or_else(|| self.rotation.pop_front())
        {
            let queue = self.lanes.get_mut(&lane).expect("a scheduled lane has a queue");
            if queue.frames.is_empty() {
                (queue.is_scheduled, queue.frames) = (false, VecDeque::new());
                continue;
            }
            let (quantum, mut sent) = (self.window.chunk_bytes(), 0);
            while sent < quantum
                && let Some((frame, bytes)) = queue.take(lane, quantum)
            {
                sent += bytes;
                out(frame);
            }
            self.queued_bytes -= sent;
            request_ack(self.window.on_sent(sent, now), out);
            (queue.end, queue.is_behind) = (self.window.sent(), !queue.frames.is_empty());
            self.rotation.push_back(lane);
        }
        if !self.has_backlog() {
            self.largest_bytes = 0;
        }
        // Request an acknowledgement, to reopen the send window or to learn that the sent frames arrived.
        request_ack(self.window.request_ack(now), out);
    }
}

impl LaneQueue {
    /// Takes the next frame, or a chunk of it if it exceeds `bytes_max`. Also returns the size of the
    /// content.
    fn take(&mut self, lane: LinkLane, bytes_max: usize) -> Option<(Bytes, usize)> {
        let (frame, start) = (self.frames.front()?, self.sent_bytes);
        let end = frame.len().min(start + bytes_max);
        let (bytes, is_last) = (frame.slice(start..end), end == frame.len());
        self.sent_bytes = if is_last { 0 } else { end };
        if is_last {
            self.unique.remove(frame);
            self.frames.pop_front();
        }
        let is_whole = start == 0 && is_last;
        Some((if is_whole { bytes } else { LinkFrame::Chunk { lane, is_last, bytes }.encode() }, end - start))
    }
}

fn request_ack(offset: Option<u64>, out: &mut dyn FnMut(Bytes)) {
    if let Some(offset) = offset {
        out(LinkFrame::AckRequest(offset).encode());
    }
}
