//! One direction of a connection: bytes in order, each with its time of arrival.

use crate::time::{Duration, Instant};
use std::collections::VecDeque;

/// What is sent, as far as the network cares.
pub trait Payload {
    /// How many bytes it takes.
    fn size(&self) -> usize;
}

impl<T: AsRef<[u8]>> Payload for T {
    fn size(&self) -> usize {
        self.as_ref().len()
    }
}

/// Something in transit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Segment<T> {
    /// The connection is opened.
    Open,
    /// What is sent.
    Data(T),
    /// The other end closed in order, after all its bytes.
    End,
    /// The connection broke.
    Broken,
}

/// One direction.
#[derive(Debug)]
pub struct Pipe<T> {
    segments: VecDeque<(Instant, Segment<T>)>,
    /// Bytes in `pieces`.
    bytes: usize,
    /// When the next check of this pipe is scheduled.
    schedule_poll: Option<Instant>,
    /// Whether the pipe accepts nothing more.
    shut: bool,
}

impl<T> Default for Pipe<T> {
    fn default() -> Self {
        Pipe { segments: VecDeque::new(), bytes: 0, schedule_poll: None, shut: false }
    }
}

impl<T: Payload> Pipe<T> {
    /// Puts `piece` in. It arrives after `latency`, but not before earlier pieces. Nothing can
    /// follow an end.
    pub fn put(&mut self, now: Instant, latency: Duration, segment: Segment<T>) {
        if self.shut {
            return;
        }
        self.shut = matches!(segment, Segment::End | Segment::Broken);
        self.bytes += segment.size();
        let last = self.last_arrival().unwrap_or(Instant::ZERO);
        self.segments.push_back((last.max(now + latency), segment));
    }

    /// When the last piece arrives that is in transit.
    pub fn last_arrival(&self) -> Option<Instant> {
        self.segments.back().map(|(at, _)| *at)
    }

    /// Breaks the pipe. Of the pieces in transit, the first `keep` still arrive.
    pub fn break_after(&mut self, now: Instant, latency: Duration, keep: usize) {
        self.segments.truncate(keep);
        self.bytes = self.segments.iter().map(|(_, segment)| segment.size()).sum();
        self.shut =
            self.segments.iter().any(|(_, segment)| matches!(segment, Segment::End | Segment::Broken));
        self.put(now, latency, Segment::Broken);
    }

    /// Takes the next piece, if it has arrived by `now`.
    pub fn take(&mut self, now: Instant) -> Option<Segment<T>> {
        let _ = self.segments.front().filter(|(at, _)| *at <= now)?;
        let (_, segment) = self.segments.pop_front()?;
        self.bytes -= segment.size();
        Some(segment)
    }

    /// Takes at most `max` bytes of the next piece, if it has arrived by `now`. `split` takes the
    /// first bytes of one that has more.
    pub fn take_part(
        &mut self,
        now: Instant,
        max: usize,
        split: impl FnOnce(&mut T, usize) -> T,
    ) -> Option<Segment<T>> {
        match self.segments.front_mut() {
            Some((at, Segment::Data(data))) if *at <= now && data.size() > max => {
                if max == 0 {
                    return None;
                }
                self.bytes -= max;
                Some(Segment::Data(split(data, max)))
            }
            _ => self.take(now),
        }
    }

    /// The bandwidth has risen, so the pieces in transit arrive earlier. `taken` tells how long a
    /// number of bytes takes. Returns when all pieces have been sent.
    pub fn reschedule(&mut self, now: Instant, taken: impl Fn(usize) -> Duration) -> Instant {
        let mut free_at = now;
        for (at, segment) in self.segments.iter_mut().filter(|(at, _)| *at > now) {
            free_at = free_at + taken(segment.size());
            *at = free_at.min(*at);
        }
        free_at
    }

    /// When the next check of this pipe is due. Returns `None` if that check is scheduled already.
    /// Otherwise it counts as scheduled from now on.
    pub fn schedule_poll(&mut self, now: Instant) -> Option<Instant> {
        let (at, _) = self.segments.front()?;
        let at = (*at).max(now);
        if self.schedule_poll.is_some_and(|planned| planned <= at) {
            return None;
        }
        self.schedule_poll = Some(at);
        Some(at)
    }

    /// The scheduled check happens now.
    pub fn polled(&mut self, now: Instant) {
        if self.schedule_poll.is_some_and(|planned| planned <= now) {
            self.schedule_poll = None;
        }
    }

    /// Bytes that were put in and not taken.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether its end was put in.
    pub fn is_shut(&self) -> bool {
        self.shut
    }

    /// Pieces that were put in and not taken.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }
}

impl<T: Payload> Segment<T> {
    /// The number of bytes in the piece.
    pub fn size(&self) -> usize {
        match self {
            Segment::Data(data) => data.size(),
            Segment::Open | Segment::End | Segment::Broken => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Payload, Pipe, Segment};

    const MS: Duration = Duration::from_millis(1);

    fn data(text: &str) -> Segment<Vec<u8>> {
        Segment::Data(text.into())
    }

    fn first(bytes: &mut Vec<u8>, count: usize) -> Vec<u8> {
        bytes.drain(..count).collect()
    }

    #[test]
    fn bytes_keep_their_order_whatever_the_latency() {
        let mut pipe = Pipe::default();
        pipe.put(Instant::ZERO, 5 * MS, data("ab"));
        pipe.put(Instant::ZERO, MS, data("c"));
        pipe.put(Instant::ZERO, MS, Segment::End);
        pipe.put(Instant::ZERO, MS, data("late"));
        assert_eq!(pipe.take(Instant::from_millis(4)), None);
        let now = Instant::from_millis(5);
        assert_eq!(pipe.take_part(now, 1, first), Some(data("a")));
        assert_eq!(pipe.take_part(now, 0, first), None);
        assert_eq!(pipe.bytes(), 2);
        assert_eq!(pipe.take_part(now, 9, first), Some(data("b")));
        assert_eq!(pipe.take(now), Some(data("c")));
        assert_eq!(pipe.take_part(now, 0, first), Some(Segment::End));
        assert_eq!(pipe.take(now), None);
    }

    #[test]
    fn what_is_on_a_narrow_road_arrives_sooner_when_that_is_wide_again() {
        let mut pipe = Pipe::default();
        for (latency, text) in [(MS, "a"), (60 * MS, "bcd"), (90 * MS, "e")] {
            pipe.put(Instant::ZERO, latency, data(text));
        }
        let now = Instant::from_millis(2);
        let free_at = pipe.reschedule(now, |bytes| MS * u32::try_from(bytes).expect("a small number"));
        assert_eq!(free_at, Instant::from_millis(6));
        let arrived = |pipe: &mut Pipe<Vec<u8>>, ms| pipe.take(Instant::from_millis(ms)).map(|it| it.size());
        assert_eq!((arrived(&mut pipe, 2), arrived(&mut pipe, 4)), (Some(1), None));
        assert_eq!(
            (arrived(&mut pipe, 5), arrived(&mut pipe, 5), arrived(&mut pipe, 6)),
            (Some(3), None, Some(1))
        );
    }

    #[test]
    fn a_broken_pipe_delivers_what_it_kept() {
        let mut pipe = Pipe::default();
        for text in ["a", "b", "c"] {
            pipe.put(Instant::ZERO, MS, data(text));
        }
        pipe.break_after(Instant::ZERO, MS, 1);
        let now = Instant::from_millis(1);
        assert_eq!(pipe.take(now), Some(data("a")));
        assert_eq!(pipe.take(now), Some(Segment::Broken));
        assert_eq!((pipe.bytes(), b"x".size()), (0, 1));
    }
}
