//! Follows a device that draws a new client identifier at each start, so that its old records are no problem.
//!
//! A similar identifier alone can be another device with the same firmware. The evidence for one device is a
//! topic or an address that no two identifiers have used at the same time, and a start right after a stop.
//! In doubt, the problem stays.

use super::DeviceView;
use super::diagnosis::{
    LOOP_PAUSE_MAX_MS, RECOVERY_MS, REGULAR_PUBLISHES_MIN, has_left_after_one_login, is_repeated, is_unclean,
};
use super::entry::DiagnosedDevice;
use super::identifier::ParsedClientId;
use broker_core::codec::ReasonCode;
use broker_core::internal::activity::DeviceRecord;
use std::collections::HashMap;

/// Removes the problems that a later identifier has ended, and finds reboot loops across identifiers.
pub(super) fn apply<'r>(view: &DeviceView<'r>, entries: &mut [DiagnosedDevice<'r>]) {
    let is_relevant = |entry: &&DiagnosedDevice<'_>| {
        let last = entry.record.history().connections.first();
        entry.problem.is_some()
            || last.is_some_and(|last| is_unclean(last) && view.elapsed_ms(last.time_ms) < RECOVERY_MS)
    };
    let prefix = |entry: &DiagnosedDevice<'r>| ParsedClientId::parse(entry.client).prefix;
    let mut by_prefix: HashMap<&str, Vec<&mut DiagnosedDevice<'r>>> =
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
        for_each_group(&mut similar, DiagnosedDevice::host, &|group| resolve_rejections(view, group));
        // A command that somebody runs on a sensor's topic does not replace that sensor.
        for_each_group(&mut similar, |entry| (entry.user(), is_command(entry.record)), &|of_user| {
            let is_fixed = has_chip_numbers(of_user);
            for_each_group(of_user, DiagnosedDevice::topic, &|group| follow_topic(view, group, is_fixed));
            if !is_fixed {
                for_each_group(of_user, DiagnosedDevice::host, &|group| follow_host(view, group));
                of_user.sort_by_key(|entry| first_ms(entry.record));
                replace_earlier(of_user, &|old, new| is_restart(old, new) && !may_be_fixed(old));
            }
        });
    }
}

type RelatedDevices<'e, 'r> = [&'e mut DiagnosedDevice<'r>];

/// Visits each group of several entries that have the same `key`, sorted by their first activity.
fn for_each_group<'e, 'r, K: Ord>(
    entries: &mut RelatedDevices<'e, 'r>,
    key: fn(&DiagnosedDevice<'r>) -> K,
    visit: &dyn Fn(&mut RelatedDevices<'e, 'r>),
) {
    entries.sort_by_cached_key(|entry| (key(entry), first_ms(entry.record)));
    entries.chunk_by_mut(|a, b| key(a) == key(b)).filter(|group| group.len() > 1).for_each(visit);
}

/// Ends the rejections that precede a new identifier without one, at the same address. If they were those of
/// another device, its next attempt lists it again.
fn resolve_rejections(view: &DeviceView<'_>, group: &mut RelatedDevices<'_, '_>) {
    let working = group.iter().rfind(|entry| {
        entry.record.login.is_accepted && entry.problem.as_ref().is_none_or(|own| !own.kind.is_rejection())
    });
    let is_generated = may_be_random(group) && !has_chip_numbers(group);
    let Some(repaired_ms) = working.filter(|_| is_generated).map(|entry| first_ms(entry.record)) else {
        return;
    };
    let is_shared = !is_sequential(group);
    for entry in group.iter_mut().filter(|entry| !view.is_connected(entry.record)) {
        let has_retried = entry.record.counts().connects == 0 && is_repeated(entry.record.history().errors);
        if !(is_shared && (has_retried || may_be_fixed(entry))) {
            entry.problem.take_if(|problem| problem.kind.is_rejection() && problem.time_ms < repaired_ms);
        }
    }
}

/// Follows the identifiers that have one last topic.
fn follow_topic(view: &DeviceView<'_>, group: &mut RelatedDevices<'_, '_>, is_fixed: bool) {
    if group[0].topic().is_empty() {
        return;
    }
    if is_sequential(group) {
        // A first new identifier at another address is more likely a new device than a new DHCP lease.
        let has_changed_before = group.len() > 2;
        replace_earlier(group, &|old, new| match is_fixed {
            true => old.host() == new.host() && is_restart(old, new),
            false => old.host() == new.host() || (!may_be_fixed(old) && has_changed_before),
        });
    } else if !is_fixed && may_be_random(group) {
        for_each_group(group, DiagnosedDevice::host, &|of_host| pair_restarts(view, of_host));
    }
}

/// Follows the identifiers at one address.
fn follow_host<'r>(view: &DeviceView<'r>, group: &mut RelatedDevices<'_, 'r>) {
    if !is_sequential(group) || !may_be_random(group) {
        return;
    }
    find_reboot_loop(view, group);
    let fails_to_start = group.last().is_some_and(|new| new.problem.is_some() && new.topic().is_empty());
    // DHCP can give the address of a dead device to a new one, so the address alone is no evidence.
    replace_earlier(group, &|old, new| {
        is_restart(old, new) || ((fails_to_start || old.topic().is_empty()) && !may_be_fixed(old))
    });
    for_each_group(group, DiagnosedDevice::topic, &|of_topic| {
        replace_earlier(of_topic, &|old, _| !old.topic().is_empty());
    });
}

/// If `group` can be one device, replaces each entry for which `is_successor` accepts the next one.
fn replace_earlier(
    group: &mut RelatedDevices<'_, '_>,
    is_successor: &dyn Fn(&DiagnosedDevice<'_>, &DiagnosedDevice<'_>) -> bool,
) {
    if is_sequential(group) && may_be_random(group) {
        for next in 1..group.len() {
            if is_successor(group[next - 1], group[next]) {
                replace(group[next - 1]);
            }
        }
    }
}

/// Among devices that share their topic and their address, lets each new identifier replace at most one: the
/// last that has stopped before it.
fn pair_restarts(view: &DeviceView<'_>, group: &mut RelatedDevices<'_, '_>) {
    let has_stopped =
        |entry: &DiagnosedDevice<'_>| entry.problem.is_some() || !view.is_connected(entry.record);
    let mut stops = Vec::from_iter((0..group.len()).filter(|old| has_stopped(group[*old])));
    stops.sort_by_key(|old| group[*old].record.last_seen_ms);
    let mut stops = stops.into_iter().peekable();
    let mut unpaired = Vec::new();
    for new in 0..group.len() {
        let start_ms = first_ms(group[new].record);
        while let Some(old) = stops.next_if(|old| *old < new && group[*old].record.last_seen_ms <= start_ms) {
            unpaired.push(old);
        }
        if let Some(old) = unpaired.pop()
            && is_restart(group[old], group[new])
            && !may_be_fixed(group[old])
        {
            replace(group[old]);
        }
    }
}

fn replace(entry: &mut DiagnosedDevice<'_>) {
    entry.is_replaced = true;
    entry.problem.take_if(|problem| problem.kind.is_absence());
}

fn find_reboot_loop<'r>(view: &DeviceView<'r>, group: &mut RelatedDevices<'_, 'r>) {
    let records = Vec::from_iter(group.iter().map(|entry| entry.record));
    // A health check that logs in with a random identifier has never published.
    if records.iter().any(|record| record.last_publish.is_some())
        && let Some(newest) = group.last_mut().filter(|newest| newest.problem.is_none())
    {
        newest.problem = view.reboot_loop(&records);
    }
}

/// Whether no two identifiers were in use at the same time.
fn is_sequential(group: &RelatedDevices<'_, '_>) -> bool {
    group.windows(2).all(|pair| pair[0].record.last_seen_ms <= first_ms(pair[1].record))
}

fn may_be_random(group: &RelatedDevices<'_, '_>) -> bool {
    group.iter().any(|entry| ParsedClientId::parse(entry.client).may_be_random())
}

fn has_chip_numbers(group: &RelatedDevices<'_, '_>) -> bool {
    group.iter().any(|entry| ParsedClientId::parse(entry.client).is_chip_number())
}

/// Whether the identifier has outlived a connection, or has the length of a chip's number.
fn may_be_fixed(entry: &DiagnosedDevice<'_>) -> bool {
    let identifier = ParsedClientId::parse(entry.client);
    !identifier.is_random() && (entry.record.counts().connects > 1 || identifier.may_be_chip_number())
}

fn is_command(record: &DeviceRecord) -> bool {
    has_left_after_one_login(record) && record.counts().published < REGULAR_PUBLISHES_MIN
}

/// Whether `new` began within the time of a reboot, and before `old` was missed.
fn is_restart(old: &DiagnosedDevice<'_>, new: &DiagnosedDevice<'_>) -> bool {
    let DeviceRecord { last_seen_ms, last_publish, last_disconnect, .. } = old.record;
    let pause_max_ms = last_publish
        .as_ref()
        .map_or(LOOP_PAUSE_MAX_MS, |last| last.pause_max_ms().min(last.interval_ms + LOOP_PAUSE_MAX_MS));
    let timeout = last_disconnect
        .as_ref()
        .filter(|close| close.code == ReasonCode::KeepAliveTimeout.code() && close.time_ms >= *last_seen_ms);
    let start_ms = first_ms(new.record);
    start_ms < last_seen_ms + pause_max_ms && timeout.is_none_or(|close| start_ms <= close.time_ms)
}

/// The earliest known use of the identifier.
fn first_ms(record: &DeviceRecord) -> u64 {
    let published_ms = record.last_publish.as_ref().map(|last| last.first_ms);
    let closed_ms = record.history().connections.last().map(|close| close.time_ms);
    published_ms.into_iter().chain(closed_ms).fold(record.login.time_ms, u64::min)
}
