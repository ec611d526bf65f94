//! Sends the segments of one connection over a link that other connections share.
//!
//! A connection has at most one packet in the link's queue, so the connections take turns. Its other data waits at
//! the sender, and is discarded if the connection breaks. A lost packet delays the data behind it, as in TCP.

use super::pipe::{PipeSegment, SizedPayload};
use crate::time::{Duration, Instant};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::rc::Rc;

/// The most data in one packet: an Ethernet frame without the headers of IP and TCP.
const PACKET_BYTES: usize = 1_448;
/// A sender that is polled late catches up for at most this long.
const POLL_LAG_MAX: Duration = Duration::from_millis(10);

/// One direction of a link that several connections share.
pub trait SharedLink: Debug {
    /// The time from the end of a packet's transmission to its arrival.
    fn delay(&self) -> Duration;

    /// Appends a packet with `bytes` of data to the link's queue. The packet has been lost `losses` times before.
    fn enqueue(&self, now: Instant, bytes: usize, losses: u32) -> PacketOutcome;
}

/// The result of [`SharedLink::enqueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketOutcome {
    /// The packet's transmission ends at this time.
    Sent(Instant),
    /// The packet is lost, and its sender retransmits it at this time.
    Lost(Instant),
}

#[derive(Debug)]
pub(super) struct LinkSender<T> {
    pub(super) link: Rc<dyn SharedLink>,
    /// The segments that are not sent completely, each with its latency outside the link.
    waiting: VecDeque<(Duration, PipeSegment<T>)>,
    /// The bytes of the first waiting segment that are sent.
    sent: usize,
    /// The earliest time of the next packet.
    next_at: Instant,
    losses: u32,
}

impl<T: SizedPayload> LinkSender<T> {
    pub(super) fn new(link: Rc<dyn SharedLink>) -> Self {
        LinkSender { link, waiting: VecDeque::new(), sent: 0, next_at: Instant::ZERO, losses: 0 }
    }

    /// Only [`LinkSender::transmit`] sends, so that the segments of one instant share their packets.
    pub(super) fn push(&mut self, now: Instant, latency: Duration, segment: PipeSegment<T>) {
        if self.waiting.is_empty() {
            self.next_at = self.next_at.max(now);
        }
        self.waiting.push_back((latency, segment));
    }

    pub(super) fn discard_waiting(&mut self) {
        self.waiting.clear();
        self.sent = 0;
    }

    /// The time at which [`LinkSender::transmit`] has work.
    pub(super) fn due_at(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then_some(self.next_at)
    }

    /// Sends the packets that are due. Passes each segment that they complete to `arrive`, with its arrival time.
    pub(super) fn transmit(&mut self, now: Instant, mut arrive: impl FnMut(Instant, PipeSegment<T>)) {
        while let Some(due_at) = self.due_at().filter(|at| *at <= now) {
            let mut end = 0;
            for (_, segment) in &self.waiting {
                end += segment.size();
                if end >= self.sent + PACKET_BYTES {
                    break;
                }
            }
            let bytes = PACKET_BYTES.min(end - self.sent);
            let at = due_at + now.saturating_since(due_at).saturating_sub(POLL_LAG_MAX);
            match self.link.enqueue(at, bytes, self.losses) {
                PacketOutcome::Lost(retry_at) => (self.next_at, self.losses) = (retry_at, self.losses + 1),
                PacketOutcome::Sent(sent_at) => {
                    (self.next_at, self.losses, self.sent) = (sent_at, 0, self.sent + bytes);
                    while let Some((latency, segment)) =
                        self.waiting.pop_front_if(|it| it.1.size() <= self.sent)
                    {
                        self.sent -= segment.size();
                        arrive(sent_at + self.link.delay() + latency, segment);
                    }
                }
            }
        }
    }
}
