//! The changes that an operator can make to the policy.

use super::error::{ArchiveError, LEVEL_7_KEPT_RETENTION, LEVEL_7_SHORTER_RETENTION};
use super::policy::{
    ArchiveFilter, ArchiveImport, ArchivePolicy, ArrivalPeriod, Deletion, DeletionSelector, FilterPause,
    RetentionRule,
};

/// Each QoS 0 message is compared with the filters of all three copies, up to 64 in all.
const FILTERS_MAX: usize = 20;
const REMOVED_FILTERS_MAX: usize = 64;
const REMOVED_RETENTIONS_MAX: usize = 256;
const DELETIONS_MAX: usize = 1_000;
/// The length of [`ArchivePolicy::imports`] at most.
pub(crate) const IMPORTS_MAX: usize = 16;

impl ArchivePolicy {
    /// Adds the filter `new`, or changes its retention. `slowest_ms` is the time of the slowest clock.
    pub(crate) fn add_filter(&mut self, new: &ArchiveFilter, slowest_ms: i64) -> Result<(), ArchiveError> {
        if !new.overrides_wider && self.retentions().any(|wide| new.retention().is_shorter_inside(&wide)) {
            return Err(ArchiveError::NeedsUpgrade(LEVEL_7_SHORTER_RETENTION));
        }
        // The time of retention stands still while no reading can expire. It may jump only for the filter whose
        // deletion the operator has confirmed.
        if !self.expiring_retentions().any(|it| it.filter != new.filter || it.keep_s <= new.keep_s) {
            self.retention_ms = slowest_ms;
        }
        self.removed_filters.retain(|removed| *removed != new.filter);
        let removed = self.removed_retentions.extract_if(.., |removed| removed.filter == new.filter).last();
        if let Some(removed_ms) = removed.and_then(|removed| removed.removed_ms) {
            self.add_pause(&new.filter, removed_ms, new.added_ms);
        }
        if let Some(existing) = self.filters.iter_mut().find(|it| it.filter == new.filter) {
            existing.keep_s = new.keep_s;
            existing.overrides_wider = new.overrides_wider;
        } else if self.filters.len() < FILTERS_MAX {
            self.filters.push(new.clone());
        } else {
            return Err(ArchiveError::TooManyFilters(FILTERS_MAX));
        }
        Ok(())
    }

    /// Removes `filter`. If the cluster `has_retention_rules`, its retention stays in force for the readings up to
    /// now, which the slowest and the fastest of the members' `clocks_ms` bound.
    pub(crate) fn remove_filter(
        &mut self,
        filter: &str,
        clocks_ms: (i64, i64),
        has_retention_rules: bool,
    ) -> Result<(), ArchiveError> {
        let index = self.filters.iter().position(|it| it.filter == filter);
        let removed = self.filters.remove(index.ok_or(ArchiveError::UnknownFilter)?);
        let rule = removed.retention();
        if has_retention_rules {
            if self.pauses.iter().all(|pause| pause.filter != filter) {
                self.add_pause(filter, 0, removed.added_ms);
            }
            self.keep_retention(rule, clocks_ms)?;
        } else if rule.keep_s.is_some() || self.retentions_meeting(filter).any(|it| it.keep_s.is_some()) {
            return Err(ArchiveError::NeedsUpgrade(LEVEL_7_KEPT_RETENTION));
        }
        self.removed_filters.push(filter.to_owned());
        self.removed_filters.drain(..self.removed_filters.len().saturating_sub(REMOVED_FILTERS_MAX));
        Ok(())
    }

    fn add_pause(&mut self, filter: &str, from_ms: i64, to_ms: i64) {
        self.pauses.push(FilterPause { filter: filter.to_owned(), period: ArrivalPeriod { from_ms, to_ms } });
        self.pauses.drain(..self.pauses.len().saturating_sub(REMOVED_FILTERS_MAX));
    }

    fn keep_retention(
        &mut self,
        rule: RetentionRule,
        (slowest_ms, fastest_ms): (i64, i64),
    ) -> Result<(), ArchiveError> {
        // If the clocks disagree, the readings between their times get the longer retention.
        let is_shorter = rule.overrides_wider && self.retentions().any(|wide| rule.is_shorter_inside(&wide));
        let removed_ms = Some(1 + if is_shorter { slowest_ms } else { fastest_ms });
        let (rules, retention_ms) = (&mut self.removed_retentions, self.retention_ms);
        if rules.len() >= REMOVED_RETENTIONS_MAX {
            let ended = rules.iter().position(|it| it.has_ended(retention_ms));
            rules.remove(ended.ok_or(ArchiveError::TooManyRemovedFilters(REMOVED_RETENTIONS_MAX))?);
        }
        rules.push(RetentionRule { removed_ms, ..rule });
        Ok(())
    }

    pub(crate) fn add_deletion(&mut self, deletion: &Deletion) -> Result<(), ArchiveError> {
        // An earlier deletion must outlast the withdrawal of this one, so the two are merged only for lack of space.
        if self.deletions.len() >= DELETIONS_MAX {
            let is_covered = |it: &Deletion| {
                it.filter == deletion.filter
                    && it.arrival_time == deletion.arrival_time
                    && it.since_ms >= deletion.since_ms
                    && it.until_ms <= deletion.until_ms
            };
            let covered = self.deletions.iter().position(is_covered);
            self.deletions.remove(covered.ok_or(ArchiveError::TooManyDeletions(DELETIONS_MAX))?);
        }
        self.deletions.push(deletion.clone());
        Ok(())
    }

    /// Withdraws the only deletion with this `name`. A wider filter must not select the deletions inside it, because
    /// those may have been meant.
    pub(crate) fn withdraw_deletion(&mut self, name: &DeletionSelector) -> Result<(), ArchiveError> {
        let is_named =
            |it: &Deletion| it.filter == name.filter && name.id.is_none_or(|id| id == it.requested_ms);
        let index = self.deletions.iter().position(is_named).ok_or(ArchiveError::UnknownDeletion)?;
        if name.id.is_none() && self.deletions[index + 1..].iter().any(is_named) {
            return Err(ArchiveError::AmbiguousDeletion);
        }
        self.deletions.remove(index);
        Ok(())
    }

    /// Lists `import`. A copy that has missed an import which no longer fits has missed the next one too.
    pub(crate) fn add_import(&mut self, import: ArchiveImport) {
        self.imports.push(import);
        if self.imports.len() > threshold!(ArchiveImports, IMPORTS_MAX) {
            let oldest = self.imports.remove(0);
            self.imports[0].period = self.imports[0].period.union(oldest.period);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ArchiveFilter, ArchiveImport, ArchivePolicy, ArrivalPeriod};
    use crate::archive::row::LATEST_MS;
    use crate::topic::TopicName;

    #[test]
    fn a_topic_is_unarchived_while_none_of_its_filters_is_in_effect() {
        let mut policy = ArchivePolicy::default();
        let filter = |filter: &str, added_ms| ArchiveFilter {
            filter: filter.to_owned(),
            added_ms,
            ..Default::default()
        };
        policy.add_filter(&filter("lab/#", 10), 10).unwrap();
        policy.remove_filter("lab/#", (19, 19), true).unwrap();
        policy.add_filter(&filter("+/door", 25), 25).unwrap();
        policy.add_filter(&filter("lab/#", 30), 30).unwrap();
        policy.remove_filter("lab/#", (39, 39), true).unwrap();
        policy.add_import(ArchiveImport { id: 1, period: ArrivalPeriod { from_ms: 3, to_ms: 5 } });
        let unarchived = |topic: &str| {
            let periods = policy.unarchived(&TopicName::of_parsed(topic.into()));
            Vec::from_iter(periods.iter().map(|it| (it.from_ms, it.to_ms)))
        };
        assert_eq!(unarchived("lab/air"), [(0, 2), (6, 10), (20, 30), (40, LATEST_MS)]);
        assert_eq!(unarchived("lab/door"), [(0, 2), (6, 10), (20, 25)]);
        assert_eq!(unarchived("hall/door"), [(0, 2), (6, 25)]);
    }
}
