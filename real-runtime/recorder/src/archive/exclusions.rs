//! The readings that a policy deletes, by retention or on request.

use broker_core::{TopicFilter, TopicName};
use quorate_common::admin_types::archive::{ArchivePolicy, Deletion};
use std::ops::Range;

/// The start of 2001. An earlier time comes from a clock that was never set, and says nothing about the age.
pub const PLAUSIBLE_FROM_MS: i64 = 978_307_200_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Exclusions {
    /// Each filter with the time before which it keeps nothing.
    cutoffs: Vec<(TopicFilter, i64)>,
    deletions: Vec<(TopicFilter, Range<i64>)>,
}

impl Exclusions {
    /// The retention of `policy`, and its deletions except those whose hashes are `finished`.
    pub(super) fn new(policy: &ArchivePolicy, finished: &[u64]) -> Self {
        let parse = |text: &str| TopicFilter::parse(&text.into()).ok();
        let cutoff = |keep_s: u32| policy.retention_ms.saturating_sub(i64::from(keep_s) * 1_000);
        let cutoffs =
            policy.filters.iter().filter_map(|it| Some((parse(&it.filter)?, it.keep_s.map_or(0, cutoff))));
        let deletions = policy
            .deletions
            .iter()
            .filter(|it| !finished.contains(&hash(it)))
            .filter_map(|it| Some((parse(&it.filter)?, it.since_ms..it.until_ms)));
        Exclusions { cutoffs: cutoffs.collect(), deletions: deletions.collect() }
    }

    pub(super) fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// The deleted arrival times of `topic`. Of several filters, the one with the longest retention decides.
    pub(super) fn of(&self, topic: &str) -> Vec<Range<i64>> {
        let Ok(topic) = TopicName::parse(topic.into()) else { return Vec::new() };
        let cutoffs = self.cutoffs.iter().filter(|(filter, _)| filter.matches(&topic));
        let expired =
            cutoffs.map(|(_, cutoff_ms)| *cutoff_ms).min().map(|cutoff_ms| PLAUSIBLE_FROM_MS..cutoff_ms);
        let deleted = self.deletions.iter().filter(|(filter, _)| filter.matches(&topic));
        deleted.map(|(_, range)| range.clone()).chain(expired).filter(|range| !range.is_empty()).collect()
    }
}

/// Identifies a deletion. Files store the result, so it must not change.
pub(super) fn hash(Deletion { filter, since_ms, until_ms, requested_ms }: &Deletion) -> u64 {
    xxhash_rust::xxh64::xxh64(format!("{since_ms} {until_ms} {requested_ms} {filter}").as_bytes(), 0)
}
