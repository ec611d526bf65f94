//! The send window of a link: how many bytes may be in the driver's queue, the socket and the network.
//!
//! A heartbeat cannot overtake those bytes. So the window follows the measured rate, and holds what the link
//! delivers in one round trip plus [`QUEUEING_DELAY`].

use crate::base::time::{Duration, Instant};
use std::collections::VecDeque;

/// The delay that bulk data may add to other frames. Far below the shortest election timeout, and above the
/// time that a busy peer needs for a turn.
const QUEUEING_DELAY: Duration = Duration::from_millis(200);

/// The window of a link whose rate is unknown. It takes half a second at 1 Mbit/s.
const INITIAL_BYTES: u64 = 64 << 10;
const BYTES_MIN: u64 = 16 << 10;
const BYTES_MAX: u64 = 8 << 20;

/// The largest send window of a link that counts as slow, reached at about 40 Mbit/s. Above that rate, a
/// backlog may be due to the peer's processor or disk.
const SLOW_BYTES_MAX: u64 = 1 << 20;

/// The largest factor by which the window grows in one round trip.
const GROWTH: u64 = 4;

/// A measured rate is trusted for this long.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(1);

/// The send window of a link. Its counters are byte offsets in the stream of all frames sent through it.
#[derive(Debug)]
pub(super) struct SendWindow {
    size: u64,
    sent: u64,
    acked: u64,
    acked_at: Instant,
    requests: VecDeque<AckRequest>,
    round_trip_min: Duration,
    saturated_bytes: Option<u64>,
}

/// An unanswered request for an acknowledgement.
#[derive(Debug)]
struct AckRequest {
    offset: u64,
    sent_at: Instant,
    in_flight: u64,
}

impl Default for SendWindow {
    fn default() -> Self {
        SendWindow {
            size: INITIAL_BYTES,
            sent: 0,
            acked: 0,
            acked_at: Instant::ZERO,
            requests: VecDeque::new(),
            round_trip_min: Duration::MAX,
            saturated_bytes: None,
        }
    }
}

impl SendWindow {
    pub(super) fn is_open(&self) -> bool {
        self.sent - self.acked < self.size
    }

    /// The size of the largest frame that is sent in one piece.
    pub(super) fn chunk_bytes(&self) -> usize {
        threshold!(LinkChunkBytes, (self.size / 4) as usize)
    }

    /// The size of the window, or the size that it may regain as soon as the link has spare capacity.
    pub(super) fn burst_bytes(&self) -> u64 {
        self.size.max(INITIAL_BYTES)
    }

    /// The window that would have suited the link when it was last saturated. This measurement does not expire.
    pub(super) fn saturated_bytes(&self) -> Option<u64> {
        self.saturated_bytes
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    pub(super) fn acked(&self) -> u64 {
        self.acked
    }

    /// Whether a saturated link is slow but still delivers. A peer that stops acknowledging does not count.
    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.size <= SLOW_BYTES_MAX && now.saturating_since(self.acked_at) <= MEASUREMENT_LIFETIME
    }

    /// Forgets an outdated measurement, because the link may have become slower since.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.size > INITIAL_BYTES
            && self.requests.is_empty()
            && now.saturating_since(self.acked_at) > MEASUREMENT_LIFETIME
        {
            self.size = INITIAL_BYTES;
        }
    }

    /// Counts sent bytes. After each half of the window, returns the offset that the peer must acknowledge.
    pub(super) fn on_sent(&mut self, bytes: usize, now: Instant) -> Option<u64> {
        self.sent += bytes as u64;
        if self.sent - self.requested() >= self.size / 2 { self.request_ack(now) } else { None }
    }

    /// Returns the offset that the peer must acknowledge, unless a request already covers all sent bytes.
    pub(super) fn request_ack(&mut self, now: Instant) -> Option<u64> {
        (self.sent > self.requested()).then(|| {
            let (offset, in_flight) = (self.sent, self.sent - self.acked);
            self.requests.push_back(AckRequest { offset, sent_at: now, in_flight });
            offset
        })
    }

    fn requested(&self) -> u64 {
        self.requests.back().map_or(self.acked, |request| request.offset)
    }

    /// Handles an acknowledgement. `is_limiting` says whether frames wait for the window. Returns false if
    /// `offset` does not answer the oldest request.
    pub(super) fn on_ack(&mut self, offset: u64, is_limiting: bool, now: Instant) -> bool {
        let Some(request) = self.requests.pop_front_if(|request| request.offset == offset) else {
            return false;
        };
        let round_trip = now.saturating_since(request.sent_at);
        self.round_trip_min = self.round_trip_min.min(round_trip);
        let target = self.round_trip_min + QUEUEING_DELAY;
        let fitting = u128::from(request.in_flight) * target.as_nanos() / round_trip.as_nanos().max(1);
        let fitting = u64::try_from(fitting).unwrap_or(u64::MAX);
        if is_limiting {
            self.saturated_bytes = Some(fitting.min(BYTES_MAX));
        }
        self.size = if round_trip > target {
            self.size.min(fitting).max(BYTES_MIN)
        } else {
            // Grow beyond the initial size only while the window is what limits sending.
            let ceiling = if is_limiting { BYTES_MAX } else { INITIAL_BYTES };
            let grown = self.size + (GROWTH - 1) * (offset - self.acked);
            self.size.max(grown.min(fitting).min(ceiling))
        };
        (self.acked, self.acked_at) = (offset, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, INITIAL_BYTES, Instant, SendWindow, VecDeque};

    /// Saturates a link for ten seconds from `start`. Returns the share of its rate that was used, in
    /// percent, and the longest time for which a chunk has queued after the first five seconds.
    fn saturate(
        window: &mut SendWindow,
        start: Instant,
        bytes_per_ms: u64,
        round_trip: Duration,
    ) -> (u64, Duration) {
        let (mut now, mut free_at, mut acks) = (start, start, VecDeque::new());
        let (acked_before, mut delay_max) = (window.acked(), Duration::ZERO);
        loop {
            let elapsed = now.saturating_since(start);
            while window.is_open() && elapsed < Duration::from_secs(10) {
                let bytes = window.chunk_bytes();
                if elapsed > Duration::from_secs(5) {
                    delay_max = delay_max.max(free_at.saturating_since(now));
                }
                free_at = free_at.max(now) + Duration::from_nanos(bytes as u64 * 1_000_000 / bytes_per_ms);
                acks.extend(window.on_sent(bytes, now).map(|offset| (offset, free_at + round_trip)));
            }
            acks.extend(window.request_ack(now).map(|offset| (offset, free_at + round_trip)));
            let Some((offset, at)) = acks.pop_front() else {
                let capacity = bytes_per_ms * elapsed.as_millis() as u64;
                return (100 * (window.acked() - acked_before) / capacity, delay_max);
            };
            now = at;
            assert!(window.on_ack(offset, true, now));
        }
    }

    #[test]
    fn window_fills_the_link_and_keeps_its_queue_short() {
        for (bytes_per_ms, round_trip_ms) in [(125, 1), (1_250, 1), (1_250, 300), (12_500, 80), (125_000, 20)]
        {
            let round_trip = Duration::from_millis(round_trip_ms);
            let (used, delay) = saturate(&mut SendWindow::default(), Instant::ZERO, bytes_per_ms, round_trip);
            assert!(used >= 80 && delay.as_millis() <= 600, "{bytes_per_ms} kB/s: {used} %, {delay:?}");
        }
    }

    #[test]
    fn window_follows_a_link_that_becomes_slower() {
        let (mut window, round_trip) = (SendWindow::default(), Duration::from_millis(1));
        saturate(&mut window, Instant::ZERO, 12_500, round_trip);
        let (start, large) = (window.acked_at, window.size);
        window.expire(start);
        assert_eq!(window.size, large);
        let (_, delay) = saturate(&mut window, start, 1_250, round_trip);
        assert!(delay.as_millis() <= 300, "{delay:?}");
        window.expire(window.acked_at + Duration::from_secs(2));
        assert_eq!(window.size, INITIAL_BYTES);
    }

    #[test]
    fn acknowledgement_without_a_request_is_refused() {
        let mut window = SendWindow::default();
        assert_eq!(window.on_sent(10, Instant::ZERO), None);
        assert!(!window.on_ack(10, false, Instant::ZERO));
        assert_eq!(window.request_ack(Instant::ZERO), Some(10));
        assert!(!window.on_ack(11, false, Instant::ZERO));
        assert!(window.on_ack(10, false, Instant::ZERO));
    }
}
