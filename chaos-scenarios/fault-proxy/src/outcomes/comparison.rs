//! Compares a client's activity since the last fault with its baseline.

use super::activity::ClientActivity;
use super::baseline::{Baseline, EventIntervals, PERIOD_LONG, SPAN_MIN, counterparts, list, seconds};
use crate::history::quote;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A faster publisher is limited by the host and not by a timer, so its rate is not judged.
const INTERVAL_MIN: Duration = Duration::from_millis(40);
/// The accepted intervals, as multiples of the baseline's. A second timer halves the interval, whereas a busy
/// host only lengthens it.
const INTERVAL_RATIOS: RangeInclusive<f64> = 0.625..=3.0;
/// A client that has published at most this multiple of its usual messages may be sending a backlog.
const BACKLOG_RATIO: f64 = 1.2;

pub(super) struct BaselineComparison<'a> {
    pub(super) baseline: &'a Baseline,
    pub(super) activity: &'a ClientActivity,
    /// Only later activity counts.
    pub(super) since: Duration,
    pub(super) now: Duration,
}

impl BaselineComparison<'_> {
    /// Whether each part of the work has occurred again, which ends an outage.
    pub(super) fn has_resumed(&self) -> bool {
        !self.lacks_connection(Duration::ZERO)
            && self.silent_topics().is_none()
            && self.missing_filters().is_none()
            && !self.ignores_deliveries()
    }

    /// Whether the client works as steadily as in its baseline.
    pub(super) fn has_recovered(&self) -> bool {
        self.has_resumed()
            && !self.lacks_connection(SPAN_MIN)
            && self.baseline.periodic.iter().all(|(name, rate)| self.has_reached(name, *rate))
            && self.extra_connections().is_none()
            && self.stale_statuses().is_none()
    }

    pub(super) fn lacks_connection(&self, age: Duration) -> bool {
        self.activity.live_connections(self.now, age) < self.baseline.connections
    }

    pub(super) fn silent_topics(&self) -> Option<String> {
        let is_silent = |name: &&String| self.series(name).all(|times| self.recent(times).is_empty());
        list(self.baseline.periodic.keys().filter(is_silent).map(|name| quote(name)))
    }

    pub(super) fn missing_filters(&self) -> Option<String> {
        let BaselineComparison { baseline, activity, since, .. } = *self;
        let is_held = |name: &str| {
            activity.is_subscribed(name)
                || counterparts(name, &baseline.filters, &activity.filters).iter().any(|(name, filter)| {
                    filter.is_unsubscribed
                        || activity.is_subscribed(name)
                        || baseline.connections == 0 && filter.held_until > since
                })
        };
        list(baseline.filters.iter().filter(|name| !is_held(name)).map(|name| quote(name)))
    }

    pub(super) fn ignores_deliveries(&self) -> bool {
        self.baseline.deliveries.is_some() && self.recent(&self.activity.acknowledgements).is_empty()
    }

    /// The status topics that still hold the will.
    pub(super) fn stale_statuses(&self) -> Option<String> {
        let stale = self.activity.retained_wills.intersection(&self.baseline.topics);
        list(stale.map(|name| quote(name))).filter(|_| self.baseline.connections > 0)
    }

    pub(super) fn extra_connections(&self) -> Option<String> {
        let (live, usual) =
            (self.activity.live_connections(self.now, Duration::ZERO), self.baseline.connections_max);
        (usual > 0 && live > usual).then(|| format!("keeps {live} connections instead of {usual}"))
    }

    /// Describes a changed rate, and says whether it is lower.
    pub(super) fn changed_rate(&self) -> Option<(String, bool)> {
        let elapsed = self.now - self.activity.started_at?;
        self.baseline.periodic.iter().find_map(|(name, rate)| {
            let times = self.times(name);
            let recent = self.recent(&times);
            let interval = (self.now - *recent.first()?) / recent.len() as u32;
            let has_surplus = rate.mean * times.len() as u32 > elapsed.mul_f64(BACKLOG_RATIO);
            let is_changed = rate.mean >= INTERVAL_MIN
                && !self.has_reached(name, *rate)
                && !INTERVAL_RATIOS.contains(&interval.div_duration_f64(rate.mean))
                && (interval > rate.mean || has_surplus);
            is_changed.then(|| {
                let (found, usual) = (seconds(interval), seconds(rate.mean));
                (format!("publishes {} every {found} instead of {usual}", quote(name)), interval > rate.mean)
            })
        })
    }

    /// Whether some consecutive messages had the usual rate. The burst of a backlog does not count.
    fn has_reached(&self, name: &str, rate: EventIntervals) -> bool {
        let times = self.times(name);
        let recent = self.recent(&times);
        let (Some(first), Some(last)) = (recent.first(), recent.last()) else { return false };
        if rate.period >= PERIOD_LONG {
            return true;
        }
        if rate.mean < INTERVAL_MIN {
            return *last - *first >= SPAN_MIN;
        }
        // With an even number of intervals, the phase between two timers does not matter.
        let count =
            (rate.period.max(SPAN_MIN).div_duration_f64(rate.mean).round() as usize).next_multiple_of(2);
        let usual = rate.mean * count as u32;
        recent
            .windows(count + 1)
            .any(|it| INTERVAL_RATIOS.contains(&(it[count] - it[0]).div_duration_f64(usual)))
    }

    fn series(&self, name: &str) -> impl Iterator<Item = &[Duration]> {
        counterparts(name, &self.baseline.topics, &self.activity.topics).into_iter().map(|it| &it.1.times[..])
    }

    /// The times of a topic's messages. If several topics of the baseline have the same counterparts, it
    /// gets its share of their messages.
    fn times(&self, name: &str) -> Vec<Duration> {
        let BaselineComparison { baseline, activity, .. } = *self;
        if let Some(topic) = activity.topics.get(name) {
            return topic.times.clone();
        }
        let first =
            |name: &str| counterparts(name, &baseline.topics, &activity.topics).first().map(|it| it.0);
        let own = first(name);
        let sharers = baseline.periodic.keys().filter(|other| first(other) == own).count();
        let mut times: Vec<Duration> = self.series(name).flatten().copied().collect();
        times.sort();
        times.into_iter().step_by(sharers).collect()
    }

    fn recent<'t>(&self, times: &'t [Duration]) -> &'t [Duration] {
        &times[times.partition_point(|at| *at <= self.since)..]
    }
}
