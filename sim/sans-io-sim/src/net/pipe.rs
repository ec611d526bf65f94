//! One direction of a connection: bytes in order, each with its time of arrival.

use super::shared_link::{LinkSender, SharedLink};
use crate::time::{Duration, Instant};
use std::collections::VecDeque;
use std::rc::Rc;

/// A message whose size the network needs to know.
pub trait SizedPayload {
    /// The size in bytes.
    fn size(&self) -> usize;
}

impl<T: AsRef<[u8]>> SizedPayload for T {
    fn size(&self) -> usize {
        self.as_ref().len()
    }
}

/// A unit of transmission: data or a control signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PipeSegment<T> {
    /// The connection is opened.
    Open,
    /// Application data.
    Data(T),
    /// The other end closed gracefully, after all its data.
    End,
    /// The connection broke.
    Broken,
}

/// One direction of a connection: a FIFO queue of segments with arrival times.
#[derive(Debug)]
pub struct SimPipe<T> {
    segments: VecDeque<(Instant, PipeSegment<T>)>,
    /// Present if the pipe crosses a shared link. A segment enters `segments` when it has been sent.
    sender: Option<Box<LinkSender<T>>>,
    /// The number of bytes in `segments` and `sender`.
    bytes: usize,
    /// The time of the scheduled poll of this pipe.
    poll_at: Option<Instant>,
    /// Whether the pipe is closed for new segments.
    shut: bool,
}

impl<T> Default for SimPipe<T> {
    fn default() -> Self {
        SimPipe { segments: VecDeque::new(), sender: None, bytes: 0, poll_at: None, shut: false }
    }
}

impl<T: SizedPayload> SimPipe<T> {
    /// An empty pipe that crosses `link`, if there is one. It sends only in [`SimPipe::polled`].
    pub fn over(link: Option<Rc<dyn SharedLink>>) -> Self {
        SimPipe { sender: link.map(|link| Box::new(LinkSender::new(link))), ..SimPipe::default() }
    }

    pub(super) fn link(&self) -> Option<&Rc<dyn SharedLink>> {
        self.sender.as_ref().map(|sender| &sender.link)
    }

    /// Enqueues `segment`. It arrives after `latency`, but not before earlier segments. Segments
    /// after an `End` or `Broken` are dropped.
    pub fn put(&mut self, now: Instant, latency: Duration, segment: PipeSegment<T>) {
        if self.shut {
            return;
        }
        self.shut = matches!(segment, PipeSegment::End | PipeSegment::Broken);
        self.bytes += segment.size();
        match &mut self.sender {
            Some(sender) => sender.push(now, latency, segment),
            None => push_in_order(&mut self.segments, now + latency, segment),
        }
    }

    /// The arrival time of the last segment in transit.
    pub fn last_arrival(&self) -> Option<Instant> {
        self.segments.back().map(|(at, _)| *at)
    }

    /// Breaks the pipe. Of the segments in transit, the first `keep` still arrive.
    pub fn break_after(&mut self, now: Instant, latency: Duration, keep: usize) {
        self.segments.truncate(keep);
        self.sender.iter_mut().for_each(|sender| sender.discard_waiting());
        self.bytes = self.segments.iter().map(|(_, segment)| segment.size()).sum();
        self.shut = self
            .segments
            .iter()
            .any(|(_, segment)| matches!(segment, PipeSegment::End | PipeSegment::Broken));
        self.put(now, latency, PipeSegment::Broken);
    }

    /// Takes the next segment, if it has arrived by `now`.
    pub fn take(&mut self, now: Instant) -> Option<PipeSegment<T>> {
        let _ = self.segments.front().filter(|(at, _)| *at <= now)?;
        let (_, segment) = self.segments.pop_front()?;
        self.bytes -= segment.size();
        Some(segment)
    }

    /// Takes at most `max` bytes of the next segment, if it has arrived by `now`. `split` removes
    /// and returns a prefix of a longer segment.
    pub fn take_part(
        &mut self,
        now: Instant,
        max: usize,
        split: impl FnOnce(&mut T, usize) -> T,
    ) -> Option<PipeSegment<T>> {
        match self.segments.front_mut() {
            Some((at, PipeSegment::Data(data))) if *at <= now && data.size() > max => {
                if max == 0 {
                    return None;
                }
                self.bytes -= max;
                Some(PipeSegment::Data(split(data, max)))
            }
            _ => self.take(now),
        }
    }

    /// Makes the segments in transit arrive earlier after the bandwidth has risen. `transmission_time`
    /// returns the time to send a number of bytes. Returns the time at which all segments have been sent.
    pub fn reschedule(&mut self, now: Instant, transmission_time: impl Fn(usize) -> Duration) -> Instant {
        let mut free_at = now;
        for (at, segment) in self.segments.iter_mut().filter(|(at, _)| *at > now) {
            free_at = free_at + transmission_time(segment.size());
            *at = free_at.min(*at);
        }
        free_at
    }

    /// Returns the time at which the caller must next poll this pipe for arrivals, and records that poll as
    /// scheduled. Returns `None` if the pipe is empty or that poll is already scheduled.
    pub fn schedule_poll(&mut self, now: Instant) -> Option<Instant> {
        let at = self.due_at()?.max(now);
        if self.poll_at.is_some_and(|planned| planned <= at) {
            return None;
        }
        self.poll_at = Some(at);
        Some(at)
    }

    /// The time of the next arrival or transmission.
    pub fn due_at(&self) -> Option<Instant> {
        let arrival = self.segments.front().map(|(at, _)| *at);
        self.sender.as_ref().map_or(arrival, |sender| sender.due_at().into_iter().chain(arrival).min())
    }

    /// Records that the scheduled poll has happened, and sends the packets that are due.
    pub fn polled(&mut self, now: Instant) {
        if let Some(sender) = &mut self.sender {
            sender.transmit(now, |at, segment| push_in_order(&mut self.segments, at, segment));
        }
        if self.poll_at.is_some_and(|planned| planned <= now) {
            self.poll_at = None;
        }
    }

    /// The number of queued bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether an `End` or `Broken` was enqueued.
    pub fn is_shut(&self) -> bool {
        self.shut
    }

    /// The number of queued segments.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }
}

fn push_in_order<T>(segments: &mut VecDeque<(Instant, T)>, at: Instant, segment: T) {
    let at = segments.back().map_or(at, |(last, _)| at.max(*last));
    segments.push_back((at, segment));
}

impl<T: SizedPayload> PipeSegment<T> {
    /// The number of bytes in the segment.
    pub fn size(&self) -> usize {
        match self {
            PipeSegment::Data(data) => data.size(),
            PipeSegment::Open | PipeSegment::End | PipeSegment::Broken => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, PipeSegment, SimPipe, SizedPayload};

    const MS: Duration = Duration::from_millis(1);

    fn data(text: &str) -> PipeSegment<Vec<u8>> {
        PipeSegment::Data(text.into())
    }

    fn first(bytes: &mut Vec<u8>, count: usize) -> Vec<u8> {
        bytes.drain(..count).collect()
    }

    #[test]
    fn bytes_keep_their_order_whatever_the_latency() {
        let mut pipe = SimPipe::default();
        pipe.put(Instant::ZERO, 5 * MS, data("ab"));
        pipe.put(Instant::ZERO, MS, data("c"));
        pipe.put(Instant::ZERO, MS, PipeSegment::End);
        pipe.put(Instant::ZERO, MS, data("late"));
        assert_eq!(pipe.take(Instant::from_millis(4)), None);
        let now = Instant::from_millis(5);
        assert_eq!(pipe.take_part(now, 1, first), Some(data("a")));
        assert_eq!(pipe.take_part(now, 0, first), None);
        assert_eq!(pipe.bytes(), 2);
        assert_eq!(pipe.take_part(now, 9, first), Some(data("b")));
        assert_eq!(pipe.take(now), Some(data("c")));
        assert_eq!(pipe.take_part(now, 0, first), Some(PipeSegment::End));
        assert_eq!(pipe.take(now), None);
    }

    #[test]
    fn segments_in_transit_arrive_sooner_when_the_bandwidth_rises() {
        let mut pipe = SimPipe::default();
        for (latency, text) in [(MS, "a"), (60 * MS, "bcd"), (90 * MS, "e")] {
            pipe.put(Instant::ZERO, latency, data(text));
        }
        let now = Instant::from_millis(2);
        let free_at = pipe.reschedule(now, |bytes| MS * u32::try_from(bytes).expect("a small number"));
        assert_eq!(free_at, Instant::from_millis(6));
        let arrived =
            |pipe: &mut SimPipe<Vec<u8>>, ms| pipe.take(Instant::from_millis(ms)).map(|it| it.size());
        assert_eq!((arrived(&mut pipe, 2), arrived(&mut pipe, 4)), (Some(1), None));
        assert_eq!(
            (arrived(&mut pipe, 5), arrived(&mut pipe, 5), arrived(&mut pipe, 6)),
            (Some(3), None, Some(1))
        );
    }

    #[test]
    fn a_broken_pipe_delivers_the_kept_segments() {
        let mut pipe = SimPipe::default();
        for text in ["a", "b", "c"] {
            pipe.put(Instant::ZERO, MS, data(text));
        }
        pipe.break_after(Instant::ZERO, MS, 1);
        let now = Instant::from_millis(1);
        assert_eq!(pipe.take(now), Some(data("a")));
        assert_eq!(pipe.take(now), Some(PipeSegment::Broken));
        assert_eq!((pipe.bytes(), b"x".size()), (0, 1));
    }
}
