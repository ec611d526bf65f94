//! The readings that a policy deletes, by retention or on request.

use super::policy::{ArchivePolicy, Deletion, RetentionRule};
use super::retention;
use super::row::{LATEST_MS, Row};
use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;
use quorate_samples::RawReading;
use quorate_samples::time::{DELAY_MS_MAX, LEAD_MS_MAX};
use std::ops::Range;

/// The start of 2001. An earlier time comes from a clock that was never set, and says nothing about the age.
pub(crate) const PLAUSIBLE_FROM_MS: i64 = 978_307_200_000;

/// Readings that a topic must not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExcludedPeriod {
    /// Their arrival times.
    pub arrivals: Range<i64>,
    /// Their measured times, unless these do not matter.
    pub times: Option<Range<i64>>,
}

impl ExcludedPeriod {
    /// The readings of a `deletion` in the policy.
    pub fn of(deletion: &Deletion) -> Self {
        let &Deletion { since_ms, until_ms, requested_ms, .. } = deletion;
        if deletion.arrival_time != Some(false) {
            return ExcludedPeriod { arrivals: since_ms..until_ms, times: None };
        }
        // The operator has not seen the readings that arrive later, unless a wrong clock has dated them ahead.
        let end_ms = if since_ms <= requested_ms { requested_ms } else { LATEST_MS } + 1;
        let arrivals =
            since_ms.saturating_sub(LEAD_MS_MAX)..end_ms.min(until_ms.saturating_add(DELAY_MS_MAX));
        ExcludedPeriod { arrivals, times: Some(since_ms..until_ms) }
    }

    /// Whether the period has `reading`. A batch cannot be divided, so all of its samples must lie in the period.
    pub fn has(&self, reading: RawReading<'_>) -> bool {
        let has_samples = |period: &Range<i64>| {
            let times = reading.times();
            period.contains(&times.first_ms()) && period.contains(&times.time_ms)
        };
        self.arrivals.contains(&reading.arrived_ms) && self.times.as_ref().is_none_or(has_samples)
    }

    /// Whether the period has a message of which only the arrival and the `payload` are known.
    pub fn has_payload(&self, arrived_ms: i64, payload: &[u8]) -> bool {
        self.has(RawReading { arrived_ms, properties: None, payload })
    }
}

/// The readings that each topic must not have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowExclusions {
    retention: RetentionRules,
    /// A second retention, whose readings do not expire either.
    spared: Option<RetentionRules>,
    deletions: Vec<(TopicFilter, ExcludedPeriod)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RetentionRules {
    rules: Vec<(TopicFilter, RetentionRule)>,
    now_ms: i64,
}

impl RowExclusions {
    /// The retention of `policy`, and its deletions except those whose hashes are `finished`.
    pub fn new(policy: &ArchivePolicy, finished: &[u64]) -> Self {
        let deletions = policy
            .deletions
            .iter()
            .filter(|it| !finished.contains(&hash(it)))
            .filter_map(|it| Some((parse(&it.filter)?, ExcludedPeriod::of(it))));
        RowExclusions { retention: RetentionRules::new(policy), spared: None, deletions: deletions.collect() }
    }

    /// Lets a reading expire only if it has also expired under `policy`.
    pub fn spare(&mut self, policy: &ArchivePolicy) {
        self.spared = Some(RetentionRules::new(policy));
    }

    /// Whether some readings are deleted on request.
    pub fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Whether some readings are deleted by their measured times.
    pub fn has_measured_times(&self) -> bool {
        self.deletions.iter().any(|(_, period)| period.times.is_some())
    }

    /// Returns a test for excluded rows. It is fast for recent rows, and for consecutive rows of one topic.
    pub(crate) fn matcher(&self) -> impl FnMut(&Row) -> bool {
        let cutoffs = self.retention.rules.iter().map(|(_, rule)| rule.cutoff_ms(self.retention.now_ms));
        let end_ms = cutoffs.chain(self.deletions.iter().map(|(_, period)| period.arrivals.end)).max();
        let mut last: Option<(ByteString, Vec<ExcludedPeriod>)> = None;
        move |row| {
            if end_ms.is_none_or(|end_ms| row.arrived_ms >= end_ms) {
                return false;
            }
            last.take_if(|(topic, _)| *topic != row.topic);
            let (_, periods) = last.get_or_insert_with(|| (row.topic.clone(), self.of(&row.topic)));
            periods.iter().any(|period| period.has(row.raw()))
        }
    }

    /// The deleted and the expired readings of `topic`.
    pub fn of(&self, topic: &str) -> Vec<ExcludedPeriod> {
        let Ok(topic) = TopicName::parse(topic.into()) else { return Vec::new() };
        let mut expired = self.retention.expired(&topic);
        if let Some(others) = self.spared.as_ref().map(|spared| spared.expired(&topic)) {
            let common =
                |one: &Range<i64>, other: &Range<i64>| one.start.max(other.start)..one.end.min(other.end);
            expired = expired.iter().flat_map(|one| others.iter().map(|other| common(one, other))).collect();
        }
        let deleted = self.deletions.iter().filter(|(filter, _)| filter.matches(&topic));
        let expired = expired.into_iter().map(|arrivals| ExcludedPeriod { arrivals, times: None });
        deleted
            .map(|(_, period)| period.clone())
            .chain(expired)
            .filter(|it| !it.arrivals.is_empty())
            .collect()
    }
}

impl RetentionRules {
    fn new(policy: &ArchivePolicy) -> Self {
        let rules = policy.retentions().filter_map(|rule| Some((parse(&rule.filter)?, rule)));
        RetentionRules { rules: rules.collect(), now_ms: policy.retention_ms }
    }

    fn expired(&self, topic: &TopicName) -> Vec<Range<i64>> {
        let matching = self.rules.iter().filter(|(filter, _)| filter.matches(topic));
        let expired = retention::expired(&Vec::from_iter(matching.map(|(_, rule)| rule)), self.now_ms);
        expired.into_iter().map(|range| range.start.max(PLAUSIBLE_FROM_MS)..range.end).collect()
    }
}

fn parse(filter: &str) -> Option<TopicFilter> {
    TopicFilter::parse(&filter.into()).ok()
}

/// Identifies a deletion. Files store the result, so it must not change.
pub(crate) fn hash(Deletion { filter, since_ms, until_ms, requested_ms, .. }: &Deletion) -> u64 {
    xxhash_rust::xxh64::xxh64(format!("{since_ms} {until_ms} {requested_ms} {filter}").as_bytes(), 0)
}
