//! Decides how long the archive keeps a reading.
//!
//! The rules of a reading are those of the filters that match its topic, including the filters that were removed
//! after its arrival. A rule can override the rules of wider filters. Of the others, the longest retention applies.

use super::policy::{ArchiveFilter, ArchivePolicy, RetentionRule};
use crate::topic::filter_sets::{covers, intersect};
use std::cmp::Ordering;
use std::ops::Range;

/// A removal takes a moment to reach the subscriptions. For this long after it, the rule also applies to the readings
/// that have no other one.
const REMOVAL_GRACE_MS: i64 = 3_600_000;

impl ArchiveFilter {
    /// The rule for the filter's readings.
    pub fn retention(&self) -> RetentionRule {
        let ArchiveFilter { filter, keep_s, overrides_wider, .. } = self.clone();
        RetentionRule { filter, keep_s, overrides_wider, removed_ms: None }
    }
}

impl ArchivePolicy {
    /// The rules of the current and the removed filters.
    pub fn retentions(&self) -> impl Iterator<Item = RetentionRule> {
        self.filters.iter().map(ArchiveFilter::retention).chain(self.removed_retentions.iter().cloned())
    }

    /// The rules under which further readings will expire.
    pub fn expiring_retentions(&self) -> impl Iterator<Item = RetentionRule> {
        self.retentions().filter(|rule| rule.keep_s.is_some() && !rule.has_ended(self.retention_ms))
    }

    /// The rules of other filters that share topics with `filter`.
    pub fn retentions_meeting(&self, filter: &str) -> impl Iterator<Item = RetentionRule> {
        self.retentions()
            .filter(move |rule| rule.filter != filter && intersect(&rule.filter, filter).is_some())
    }
}

impl RetentionRule {
    /// Whether the filter was removed, and all its readings have expired by `now_ms`.
    pub fn has_ended(&self, now_ms: i64) -> bool {
        self.removed_ms.is_some_and(|removed_ms| removed_ms + REMOVAL_GRACE_MS <= self.cutoff_ms(now_ms))
    }

    /// Whether this rule has the shorter retention, and its filter lies inside that of `wide`.
    pub fn is_shorter_inside(&self, wide: &RetentionRule) -> bool {
        self.is_inside(wide) && self.cutoff_ms(0) > wide.cutoff_ms(0)
    }

    /// The rule that decides for the common topics of this rule and `other`. `None` if they are equally long.
    pub fn prevailing<'r>(&'r self, other: &'r RetentionRule) -> Option<&'r RetentionRule> {
        match self.cutoff_ms(0).cmp(&other.cutoff_ms(0)) {
            Ordering::Equal => None,
            _ if self.overrides(other) => Some(self),
            _ if other.overrides(self) => Some(other),
            Ordering::Less => Some(self),
            Ordering::Greater => Some(other),
        }
    }

    /// The arrival time before which the rule keeps nothing.
    pub(super) fn cutoff_ms(&self, now_ms: i64) -> i64 {
        self.keep_s.map_or(i64::MIN, |keep_s| now_ms.saturating_sub(i64::from(keep_s) * 1_000))
    }

    fn is_inside(&self, wide: &RetentionRule) -> bool {
        self.filter != wide.filter && covers(&wide.filter, &self.filter)
    }

    fn overrides(&self, wide: &RetentionRule) -> bool {
        self.overrides_wider && self.is_inside(wide)
    }
}

/// The arrival times that have expired by `now_ms`, for a topic that matches the filters of all `rules`. The ranges
/// are sorted, and do not overlap.
pub(super) fn expired(rules: &[&RetentionRule], now_ms: i64) -> Vec<Range<i64>> {
    let removals = rules.iter().filter_map(|rule| rule.removed_ms);
    let mut bounds =
        Vec::from_iter(removals.flat_map(|removed_ms| [removed_ms, removed_ms + REMOVAL_GRACE_MS]));
    bounds.extend([i64::MIN, i64::MAX]);
    bounds.sort_unstable();
    let expired_part = |period: &[i64]| {
        let in_force = |grace_ms: i64| {
            let applies = |rule: &&RetentionRule| rule.removed_ms.is_none_or(|it| period[0] < it + grace_ms);
            Some(Vec::from_iter(rules.iter().copied().filter(applies))).filter(|rules| !rules.is_empty())
        };
        let rules = in_force(0).or_else(|| in_force(REMOVAL_GRACE_MS))?;
        let deciding = rules.iter().filter(|wide| !rules.iter().any(|narrow| narrow.overrides(wide)));
        Some(period[0]..deciding.map(|rule| rule.cutoff_ms(now_ms)).min()?.min(period[1]))
    };
    bounds.windows(2).filter_map(expired_part).filter(|range| !range.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::{ArchivePolicy, REMOVAL_GRACE_MS, RetentionRule, expired};

    const NOW_MS: i64 = 100_000_000;
    const REMOVED_MS: i64 = 50_000_000;

    fn rule(filter: &str, keep_s: Option<u32>) -> RetentionRule {
        RetentionRule { filter: filter.to_owned(), keep_s, overrides_wider: true, removed_ms: None }
    }

    fn removed(filter: &str, keep_s: Option<u32>) -> RetentionRule {
        RetentionRule { removed_ms: Some(REMOVED_MS), ..rule(filter, keep_s) }
    }

    fn is_kept(rules: &[RetentionRule], arrived_ms: i64) -> bool {
        !expired(&Vec::from_iter(rules), NOW_MS).iter().any(|range| range.contains(&arrived_ms))
    }

    #[test]
    fn the_narrower_filter_decides_and_otherwise_the_longer_retention() {
        let shorter_inside = [rule("lab/#", None), rule("lab/a/#", Some(5))];
        assert!(is_kept(&shorter_inside, NOW_MS - 5_000) && !is_kept(&shorter_inside, NOW_MS - 5_001));
        assert!(is_kept(&[rule("lab/#", Some(5)), rule("lab/a/#", None)], 0));
        assert!(is_kept(&[rule("lab/+/pulse", Some(5)), rule("lab/a/#", None)], 0));
        assert!(is_kept(&[], 0));
    }

    #[test]
    fn a_stored_policy_of_level_6_expires_nothing_more() {
        let json = r#"{"filters": [
            {"filter": "lab/#", "keep_s": null, "added_ms": 1, "since_ms": 2},
            {"filter": "lab/a/#", "keep_s": 5, "added_ms": 3, "since_ms": 4}
        ]}"#;
        let policy: ArchivePolicy = serde_json::from_str(json).unwrap();
        assert!(is_kept(&Vec::from_iter(policy.retentions()), 0));
    }

    #[test]
    fn a_removed_filter_decides_only_for_the_readings_before_its_removal() {
        let around =
            |rules: &[RetentionRule]| [-1, 0, REMOVAL_GRACE_MS].map(|it| is_kept(rules, REMOVED_MS + it));
        assert_eq!(around(&[rule("#", Some(5)), removed("lab/#", None)]), [true, false, false]);
        assert_eq!(around(&[rule("#", None), removed("lab/#", Some(5))]), [false, true, true]);
        assert_eq!(around(&[removed("lab/#", Some(5))]), [false, false, true]);
        assert_eq!(around(&[removed("lab/#", Some(90_000))]), [true; 3]);
        assert_eq!(
            [Some(5), Some(90_000), None].map(|it| removed("a", it).has_ended(NOW_MS)),
            [true, false, false]
        );
    }
}
