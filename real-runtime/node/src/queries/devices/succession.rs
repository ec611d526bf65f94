//! Follows a device that draws a new client identifier at each start, so that its old records are no problem.

use super::DeviceView;
use super::diagnosis::{RECOVERY_MS, is_unclean};
use super::entry::Entry;
use super::identifier::Identifier;
use broker_core::internal::activity::DeviceRecord;
use std::collections::HashMap;

/// Removes the problems that a later identifier has ended, and finds reboot loops across identifiers.
pub(super) fn apply<'r>(view: &DeviceView<'r>, entries: &mut [Entry<'r>]) {
    let is_relevant = |entry: &&Entry<'_>| {
        let last = entry.record.history().connections.first();
        entry.problem.is_some()
            || last.is_some_and(|last| is_unclean(last) && view.elapsed_ms(last.time_ms) < RECOVERY_MS)
    };
    let prefix = |entry: &Entry<'r>| Identifier::parse(entry.client).prefix;
    let mut by_prefix: HashMap<&str, Vec<&mut Entry<'r>>> =
        entries.iter().filter(is_relevant).map(|entry| (prefix(entry), Vec::new())).collect();
    if by_prefix.is_empty() {
        return;
    }
    for entry in entries {
        if let Some(similar) = by_prefix.get_mut(prefix(entry)) {
            similar.push(entry);
        }
    }
    for mut similar in by_prefix.into_values() {
        for_each_group(&mut similar, Entry::host, &|group| resolve_rejections(view, group));
        for_each_group(&mut similar, Entry::user, &|of_user| {
            if is_sequential(of_user) && may_be_random(of_user) {
                replace_earlier(of_user);
            }
            for_each_group(of_user, Entry::topic, &|group| {
                if !group[0].topic().is_empty() && (is_sequential(group) || may_be_random(group)) {
                    replace_earlier(group);
                }
            });
            for_each_group(of_user, Entry::host, &|group| {
                if is_sequential(group) && may_be_random(group) {
                    replace_earlier(group);
                    find_reboot_loop(view, group);
                }
            });
        });
    }
}

type Group<'e, 'r> = [&'e mut Entry<'r>];

/// Visits each group of several entries that have the same `key`, sorted by their first activity.
fn for_each_group<'e, 'r>(
    entries: &mut Group<'e, 'r>,
    key: fn(&Entry<'r>) -> &'r str,
    visit: &dyn Fn(&mut Group<'e, 'r>),
) {
    entries.sort_by_cached_key(|entry| (key(entry), first_ms(entry.record)));
    entries.chunk_by_mut(|a, b| key(a) == key(b)).filter(|group| group.len() > 1).for_each(visit);
}

/// Ends the rejections that precede a new identifier without one. If they were those of another
/// device, its next attempt lists it again.
fn resolve_rejections(view: &DeviceView<'_>, group: &mut Group<'_, '_>) {
    let working = group.iter().rfind(|entry| {
        entry.record.login.is_accepted && entry.problem.as_ref().is_none_or(|own| !own.kind.is_rejection())
    });
    let Some(repaired_ms) = working.filter(|_| may_be_random(group)).map(|entry| first_ms(entry.record))
    else {
        return;
    };
    for entry in group.iter_mut().filter(|entry| !view.is_connected(entry.record)) {
        entry.problem.take_if(|problem| problem.kind.is_rejection() && problem.time_ms < repaired_ms);
    }
}

fn replace_earlier(group: &mut Group<'_, '_>) {
    let Some((newest, earlier)) = group.split_last_mut() else { return };
    for entry in earlier.iter_mut().filter(|entry| entry.record.last_seen_ms <= first_ms(newest.record)) {
        entry.is_replaced = true;
        entry.problem.take_if(|problem| problem.kind.is_absence());
    }
}

fn find_reboot_loop<'r>(view: &DeviceView<'r>, group: &mut Group<'_, 'r>) {
    let records = Vec::from_iter(group.iter().map(|entry| entry.record));
    // A health check that logs in with a random identifier has never published.
    if records.iter().any(|record| record.last_publish.is_some())
        && let Some(newest) = group.last_mut().filter(|newest| newest.problem.is_none())
    {
        newest.problem = view.reboot_loop(&records);
    }
}

/// Whether no two identifiers were in use at the same time.
fn is_sequential(group: &Group<'_, '_>) -> bool {
    group.windows(2).all(|pair| pair[0].record.last_seen_ms <= first_ms(pair[1].record))
}

fn may_be_random(group: &Group<'_, '_>) -> bool {
    group.iter().any(|entry| Identifier::parse(entry.client).may_be_random())
}

/// The earliest known use of the identifier.
fn first_ms(record: &DeviceRecord) -> u64 {
    record.last_publish.as_ref().map_or(u64::MAX, |last| last.first_ms).min(record.login.time_ms)
}
