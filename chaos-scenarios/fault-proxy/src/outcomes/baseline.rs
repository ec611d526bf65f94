//! The work of a client without faults: its topics, rates, subscriptions and connections.

use super::activity::ClientActivity;
use crate::history::quote;
use quorate_common::noun::counted;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Messages within a shorter time are one burst, and a younger connection has not proved to last.
pub(super) const SPAN_MIN: Duration = Duration::from_secs(1);
/// From this period on, two messages show the period, and one shows a recovery.
pub(super) const PERIOD_LONG: Duration = Duration::from_secs(10);
/// The most items of a list that a message names.
const LISTED_MAX: usize = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct Baseline {
    /// The time from the first connection to the end of the run.
    pub(crate) duration: Duration,
    /// Whether the program ended successfully by itself.
    pub(crate) is_finite: bool,
    pub(super) periodic: BTreeMap<String, EventIntervals>,
    /// All topics, also those that do not recur.
    pub(super) topics: BTreeSet<String>,
    pub(super) filters: BTreeSet<String>,
    /// The rate at which the client acknowledges deliveries.
    pub(super) deliveries: Option<EventIntervals>,
    /// The connections that stay open. A client that connects for each message has none.
    pub(super) connections: usize,
    pub(super) connections_max: usize,
}

/// The intervals between recurring events.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventIntervals {
    pub(super) mean: Duration,
    /// The longest interval.
    pub(super) period: Duration,
}

impl EventIntervals {
    /// `None` unless the events at `times` still recur at `now`.
    fn of(times: &[Duration], now: Duration) -> Option<Self> {
        let period = times.windows(2).map(|pair| pair[1] - pair[0]).max()?;
        let (first, last) = (times[0], times[times.len() - 1]);
        let recurs = (times.len() > 2 || period >= PERIOD_LONG) && last - first >= SPAN_MIN;
        (recurs && now <= last + (period + SPAN_MIN) * 2)
            .then(|| EventIntervals { mean: (last - first) / (times.len() as u32 - 1), period })
    }
}

impl Baseline {
    pub(super) fn of(activity: &ClientActivity, now: Duration) -> Self {
        let duration = now - activity.started_at.unwrap_or(now);
        let topics = activity.topics.iter();
        let connections = activity.live_connections(now, SPAN_MIN.max(duration / 2));
        // A subscription that only served the start, such as one for a configuration, need not resume.
        let filters = activity.filters.iter().filter(|(name, filter)| {
            let recurs = connections == 0 && filter.held_until >= now - duration / 2;
            !filter.is_unsubscribed && (activity.is_subscribed(name) || recurs)
        });
        Baseline {
            duration,
            is_finite: matches!(activity.exit, Some((_, true))),
            periodic: topics
                .filter_map(|(name, it)| Some((name.clone(), EventIntervals::of(&it.times, now)?)))
                .collect(),
            topics: activity.topics.keys().cloned().collect(),
            filters: filters.map(|(name, _)| name.clone()).collect(),
            deliveries: EventIntervals::of(&activity.acknowledgements, now),
            connections,
            connections_max: activity.connections_max,
        }
    }

    /// The longest interval between two messages of a topic, or between two deliveries.
    pub(crate) fn period(&self) -> Duration {
        self.periodic.values().chain(&self.deliveries).map(|rate| rate.period).max().unwrap_or_default()
    }

    /// Raises `timeout` so that it covers one message that notices a broken connection, and three more.
    pub(crate) fn timeout(&self, timeout: Duration) -> Duration {
        timeout.max(Duration::from_secs((self.period() * 4).as_secs() + 1))
    }

    /// Whether the program does one piece of work and exits, like a script for cron.
    pub(crate) fn is_one_shot(&self) -> bool {
        self.is_finite && self.periodic.is_empty()
    }

    /// Whether there is any work that could resume.
    pub(super) fn has_work(&self) -> bool {
        self.connections > 0 || !self.periodic.is_empty() || !self.filters.is_empty()
    }

    /// Whether some work of the `shorter` observation has ended by itself in this one.
    pub(crate) fn does_less_than(&self, shorter: &Baseline) -> bool {
        let has_ended = |name: &String| self.topics.contains(name) && !self.periodic.contains_key(name);
        self.is_finite && !shorter.is_finite
            || self.periodic.len() < shorter.periodic.len()
            || shorter.periodic.keys().any(has_ended)
            || self.connections < shorter.connections
            || self.deliveries.is_none() && shorter.deliveries.is_some()
    }

    /// The work, as the predicate of a sentence about the client.
    pub(crate) fn describe(&self) -> String {
        let periodic =
            self.periodic.iter().map(|(name, it)| format!("{} every {}", quote(name), seconds(it.mean)));
        let others = self.topics.iter().filter(|it| !self.periodic.contains_key(*it)).map(|it| quote(it));
        let parts = [
            (self.connections > 0)
                .then(|| format!("keeps {}", counted(self.connections as u64, "connection"))),
            list(periodic.chain(others)).map(|topics| format!("publishes {topics}")),
            list(self.filters.iter().map(|it| quote(it))).map(|filters| format!("subscribes to {filters}")),
            self.is_finite.then(|| "exits".to_owned()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if parts.is_empty() { "only connects".to_owned() } else { parts.join("; ") }
    }
}

/// The entries of a run that stand for `name`, one of the baseline's `known` topics or filters.
///
/// A name may contain a random identifier. So if the run never uses `name` itself, each new name that differs
/// in one level stands for it.
pub(super) fn counterparts<'a, T>(
    name: &str,
    known: &BTreeSet<String>,
    run: &'a BTreeMap<String, T>,
) -> Vec<(&'a String, &'a T)> {
    let is_variant = |other: &str| {
        name.split('/').count() == other.split('/').count()
            && name.split('/').zip(other.split('/')).filter(|(a, b)| a != b).count() == 1
    };
    match run.get_key_value(name) {
        Some(entry) => vec![entry],
        None => run.iter().filter(|(other, _)| !known.contains(*other) && is_variant(other)).collect(),
    }
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.*} s", if time < SPAN_MIN { 2 } else { 1 }, time.as_secs_f64())
}

/// Joins the first items, and counts the others. `None` without items.
pub(super) fn list(mut items: impl Iterator<Item = String>) -> Option<String> {
    let listed: Vec<String> = items.by_ref().take(LISTED_MAX).collect();
    (!listed.is_empty()).then(|| match items.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    })
}
