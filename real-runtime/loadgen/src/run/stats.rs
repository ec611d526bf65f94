//! The counters and latency histograms of a run.

use hdrhistogram::Histogram;
use serde::Serialize;
use std::io;
use std::ops::Range;
use std::time::Duration;

/// The upper bound of the histograms, in microseconds: one hour.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// The precision of the histograms, in significant digits.
const DIGITS: u8 = 3;

/// The counters and histograms of one run. Timestamps are in nanoseconds since the start of the
/// run.
#[derive(Clone, Debug)]
pub(crate) struct RunStats {
    /// The measurement window. Latency is recorded for the messages that are scheduled within it.
    pub(crate) window: Range<u64>,
    /// The time from a message's scheduled send time to its delivery, in microseconds.
    pub(crate) latency: Histogram<u64>,
    /// The time from a message's scheduled send time to the broker's acknowledgement, in
    /// microseconds.
    pub(crate) acknowledged: Histogram<u64>,
    /// Deliveries within the window.
    pub(crate) delivered: u64,
    /// All deliveries, including those outside the window. A message counts once per subscriber.
    pub(crate) arrived: u64,
    pub(crate) duplicates: u64,
    pub(crate) reordered: u64,
    /// Missing deliveries that are no longer tracked, and count as lost.
    pub(crate) forgotten: u64,
    /// The number of subscriber reconnections.
    pub(crate) reconnects: u64,
    /// The number of failed connections. `failure` holds the first error.
    pub(crate) failed: u64,
    pub(crate) failure: Option<String>,
    /// The latencies in the current interval of the window.
    current: Histogram<u64>,
    pub(crate) intervals: Vec<IntervalStats>,
}

/// The results for one interval of the measurement window.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct IntervalStats {
    /// The end of the interval, in seconds since the start of the window.
    pub(crate) at_s: f64,
    /// Deliveries per second.
    pub(crate) per_second: f64,
    /// The median latency of the messages delivered in the interval.
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
}

impl Default for RunStats {
    fn default() -> Self {
        RunStats {
            window: u64::MAX..u64::MAX,
            latency: histogram(),
            acknowledged: histogram(),
            delivered: 0,
            arrived: 0,
            duplicates: 0,
            reordered: 0,
            forgotten: 0,
            reconnects: 0,
            failed: 0,
            failure: None,
            current: histogram(),
            intervals: Vec::new(),
        }
    }
}

impl RunStats {
    /// Records a delivery at `now`. The latency counts from `since`: the scheduled send time `due`,
    /// or the subscriber's reconnection if that was later.
    pub(crate) fn deliver(&mut self, due: u64, since: u64, now: u64) {
        self.arrived += 1;
        let micros = now.saturating_sub(since) / 1_000;
        if self.window.contains(&now) {
            self.delivered += 1;
            self.current.saturating_record(micros);
        }
        // Record every message that was scheduled in the window, however late it arrives. Otherwise
        // the slowest messages would be omitted.
        if self.window.contains(&due) {
            self.latency.saturating_record(micros);
        }
    }

    /// Counts an acknowledgement of a message that was due at `due`.
    pub(crate) fn acknowledge(&mut self, due: u64, now: u64) {
        if self.window.contains(&due) {
            self.acknowledged.saturating_record(now.saturating_sub(due) / 1_000);
        }
    }

    /// Counts a failed connection.
    pub(crate) fn fail(&mut self, error: &io::Error) {
        self.failed += 1;
        self.failure.get_or_insert_with(|| error.to_string());
    }

    /// Closes the current interval, which lasted `length` and ends at `now`.
    pub(crate) fn close_interval(&mut self, now: u64, length: Duration) {
        self.intervals.push(IntervalStats {
            at_s: Duration::from_nanos(now.saturating_sub(self.window.start)).as_secs_f64(),
            per_second: self.current.len() as f64 / length.as_secs_f64(),
            p50_us: self.current.value_at_quantile(0.5),
            p99_us: self.current.value_at_quantile(0.99),
        });
        self.current.reset();
    }
}

/// Creates an empty histogram for latencies in microseconds.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_max(LATENCY_US_MAX, DIGITS).expect("the histogram bounds are valid")
}

#[cfg(test)]
mod tests {
    use super::{Duration, LATENCY_US_MAX, RunStats};

    const MS: u64 = 1_000_000;

    #[test]
    fn late_delivery_of_message_due_in_window_is_recorded() {
        let mut stats = RunStats { window: 100 * MS..200 * MS, ..RunStats::default() };
        // Messages scheduled before, within and after the window.
        stats.deliver(99 * MS, 99 * MS, 150 * MS);
        stats.deliver(100 * MS, 100 * MS, 101 * MS);
        stats.deliver(199 * MS, 199 * MS, 1_199 * MS);
        stats.deliver(200 * MS, 200 * MS, 201 * MS);
        assert_eq!((stats.arrived, stats.delivered, stats.latency.len()), (4, 2, 2));
        assert!(stats.latency.equivalent(stats.latency.min(), 1_000));
        assert!(stats.latency.equivalent(stats.latency.max(), 1_000_000));
        stats.close_interval(200 * MS, Duration::from_millis(100));
        assert_eq!((stats.intervals[0].at_s, stats.intervals[0].per_second), (0.1, 20.0));
        stats.close_interval(300 * MS, Duration::from_millis(100));
        assert_eq!(stats.intervals[1].per_second, 0.0);
    }

    #[test]
    fn out_of_range_latency_saturates() {
        let mut stats = RunStats { window: 0..1, ..RunStats::default() };
        stats.deliver(0, 0, u64::MAX);
        stats.acknowledge(0, u64::MAX);
        assert!(stats.latency.max() >= LATENCY_US_MAX && stats.acknowledged.len() == 1);
    }
}
