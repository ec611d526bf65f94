//! Whether a deletion or the retention may have removed a reading.
//!
//! The rule of retention follows the table in `docs/guide/archive.md`, and shares no code with the broker.

use super::clocks::WallClocks;
use super::owed::Reading;
use crate::model::archive::covers;
use crate::model::{Model, RecordIndex};
use broker_core::internal::archive::{ArchivePolicy, RetentionRule};
use sim::history::{ArchiveAnswer, HEALTH_SAMPLE_PERIOD};
use sim::scenario::ArchiveCommand;

/// Whether `reading` may have been removed by the record `until`. A deletion that was withdrawn before the record
/// `from` does not count.
pub(super) fn may_be_removed(
    model: &Model<'_>,
    clocks: &WallClocks,
    reading: Reading<'_>,
    (from, until): (RecordIndex, RecordIndex),
) -> bool {
    may_be_deleted(model, clocks, reading, (from, until)) || may_have_expired(model, clocks, reading, until)
}

fn may_be_deleted(
    model: &Model<'_>,
    clocks: &WallClocks,
    reading: Reading<'_>,
    (from, until): (RecordIndex, RecordIndex),
) -> bool {
    let commands = &model.archive.commands;
    commands.iter().take_while(|it| it.submitted < until).any(|delete| {
        let ArchiveCommand::Delete { filter, age_max_ms } = delete.command else { return false };
        let (since_ms, until_ms) = match delete.success() {
            Some((_, ArchiveAnswer::Deleted(deletion))) => (deletion.since_ms, deletion.until_ms),
            _ => {
                let ended_at = delete.answer.map_or(model.faults.last_at, |(index, _)| model.at(index));
                let since_ms =
                    age_max_ms.map_or(i64::MIN, |age_ms| delete.wall_ms.saturating_sub_unsigned(age_ms));
                (since_ms, clocks.latest_ms(ended_at) + 1)
            }
        };
        let is_withdrawn = commands.iter().any(|it| {
            it.undeletes(filter) && delete.has_succeeded_before(it.submitted) && it.has_succeeded_before(from)
        });
        covers(filter, reading.topic)
            && since_ms <= reading.latest_ms
            && reading.earliest_ms < until_ms
            && !is_withdrawn
    })
}

fn may_have_expired(
    model: &Model<'_>,
    clocks: &WallClocks,
    reading: Reading<'_>,
    until: RecordIndex,
) -> bool {
    let at = model.at(until);
    let fastest_ms = clocks.latest_ms(at);
    let policies = model.archive.policies.iter();
    policies.take_while(|(index, _)| model.at(*index) <= at + HEALTH_SAMPLE_PERIOD).any(|(_, policy)| {
        // The retention of a topic changes only at the removal of a filter.
        let removals = policy.removed_retentions.iter().filter_map(|rule| rule.removed_ms);
        let removals = removals.filter(|it| (reading.earliest_ms..=reading.latest_ms).contains(it));
        removals.chain([reading.earliest_ms]).any(|arrived_ms| {
            keep_s(policy, reading.topic, arrived_ms).is_some_and(|keep_s| {
                arrived_ms < policy.retention_ms.min(fastest_ms) - i64::from(keep_s) * 1_000
            })
        })
    })
}

/// The retention of a reading in seconds. `None` if it is kept for ever.
fn keep_s(policy: &ArchivePolicy, topic: &str, arrived_ms: i64) -> Option<u32> {
    let mut rules: Vec<RetentionRule> =
        policy.retentions().filter(|rule| covers(&rule.filter, topic)).collect();
    // A reading that was in flight during a removal may have no other rule than the removed one.
    let is_in_force = |rule: &RetentionRule| rule.removed_ms.is_none_or(|removed_ms| arrived_ms < removed_ms);
    if rules.iter().any(is_in_force) {
        rules.retain(is_in_force);
    }
    let is_overridden = |wide: &RetentionRule| {
        rules
            .iter()
            .any(|it| it.overrides_wider && it.filter != wide.filter && covers(&wide.filter, &it.filter))
    };
    let deciding = rules.iter().filter(|rule| !is_overridden(rule));
    deciding.max_by_key(|rule| rule.keep_s.map_or(u64::MAX, u64::from))?.keep_s
}
