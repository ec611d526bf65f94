//! Turns the deliveries of a copy's queue into rows, and opens a gap for those that the copy has missed.

use super::open_file::OpenFile;
use crate::archive::copy_state::{QueueState, SubscriptionTimes};
use crate::archive::gaps::GapReason;
use crate::archive::policy::ArchiveFilter;
use crate::archive::row::{LATEST_MS, Row, properties_json};
use crate::base::ids::{Offset, SessionId};
use crate::gateway::archive::ArchiveDelivery;
use crate::message::Message;
use crate::message::recording::{BARRIER_TOPIC, GAP_TOPIC};
use serde::Deserialize;

/// A reading that follows a barrier, but is dated this long before it, has a wrong time.
const DELAY_MS_MAX: i64 = 60_000;

/// The arrival times in the notice of a full queue, which lacks them if the shard does not know them.
#[derive(Deserialize)]
struct DroppedPeriod {
    from_ms: i64,
    to_ms: i64,
}

/// Handles the start of a connection. The file's knowledge of another session is void.
pub(super) fn on_attached(file: &mut OpenFile, session: SessionId, is_present: bool) {
    if !is_present || file.state.queue.session != Some(session.0) {
        file.state.queue = QueueState::default();
        file.is_dirty = true;
    }
}

/// Records that `session` now has exactly the subscriptions `filters`.
pub(super) fn on_subscribed(file: &mut OpenFile, session: SessionId, filters: &[ArchiveFilter], now_ms: i64) {
    let is_new = file.state.queue.session.replace(session.0).is_none();
    if is_new {
        file.add_unsynced_gap(now_ms, GapReason::SessionLost);
        file.state.queue.filter_starts = file.policy.filter_starts;
    }
    let mut subscriptions = SubscriptionTimes::default();
    for filter in filters {
        let subscribed_ms = file.state.queue.subscriptions.of(filter);
        if subscribed_ms.is_none() && !(is_new && filter.since_ms.is_some()) {
            file.state.queue.starting.insert(filter.filter.clone());
            // Other copies may have subscribed earlier. All have this gap, so it stays open until all are compared.
            file.add_gap(filter.added_ms, now_ms, GapReason::Starting);
        }
        // Whatever the clock says, this subscription follows a start that was known before its confirmation.
        let is_same = |it: &&ArchiveFilter| it.filter == filter.filter && it.added_ms == filter.added_ms;
        let since_ms = filter.since_ms.or_else(|| file.policy.filters.iter().find(is_same)?.since_ms);
        let at_ms = since_ms.map_or(now_ms, |since_ms| now_ms.max(since_ms + 1));
        subscriptions.0.insert(filter.filter.clone(), (filter.added_ms, subscribed_ms.unwrap_or(at_ms)));
    }
    file.state.queue.subscriptions = subscriptions;
    file.is_dirty = true;
}

/// Opens a gap for each filter that took effect before the session had subscribed to it, even if it is removed by
/// now. The session has the subscriptions of the file's policy.
pub(super) fn check_filter_starts(file: &mut OpenFile, now_ms: i64) {
    file.count_filter_starts();
    let (policy, queue) = (file.policy.clone(), &mut file.state.queue);
    let is_removed = |name: &String| policy.filters.iter().all(|it| it.filter != *name);
    let removed = queue.starting.extract_if(.., is_removed).count();
    let known_starts = std::mem::replace(&mut queue.filter_starts, policy.filter_starts);
    file.is_dirty |= removed > 0 || known_starts != policy.filter_starts;
    if policy.filter_starts > known_starts {
        file.add_unsynced_gap(now_ms, GapReason::NotSubscribed);
    }
}

/// Returns the rows that must be stored with the file's new state. Beyond the budget, a gap replaces them.
pub(super) fn on_deliveries(file: &mut OpenFile, deliveries: Vec<ArchiveDelivery>, now_ms: i64) -> Vec<Row> {
    let (exclusions, synced_ms) = (file.exclusions.clone(), file.state.synced_ms);
    let (mut is_excluded, mut rows) = (exclusions.matcher(), Vec::with_capacity(deliveries.len()));
    // The queue repeats the readings whose acknowledgements were lost, even after their deletion.
    let mut repeated = Vec::new();
    file.extend_stop(now_ms);
    for ArchiveDelivery { shard, position, offset, message, .. } in deliveries {
        if position.0 > file.state.queue.positions.insert(shard.0, position.0 + 1).unwrap_or(0) {
            file.add_unsynced_gap(now_ms, GapReason::Restored);
        }
        let row = match message.topic.as_str() {
            BARRIER_TOPIC => continue,
            GAP_TOPIC => {
                let unknown = DroppedPeriod { from_ms: synced_ms, to_ms: now_ms };
                let period = serde_json::from_slice(&message.payload).unwrap_or(unknown);
                let reason = if file.is_over_budget() { GapReason::DiskBudget } else { GapReason::QueueFull };
                file.add_arrival_gap(period.from_ms, period.to_ms, now_ms, reason);
                continue;
            }
            _ => to_row(message, offset),
        };
        if file.is_full() {
            let previous_ms = file.state.queue.discarded_ms.replace(row.arrived_ms);
            let from_ms = previous_ms.unwrap_or(row.arrived_ms);
            file.add_arrival_gap(from_ms, row.arrived_ms, now_ms, GapReason::DiskBudget);
            continue;
        }
        file.state.queue.discarded_ms = None;
        if file.state.queue.deleted_before.get(&shard.0).is_some_and(|end| position.0 < *end) {
            repeated.push(row);
        } else if !is_excluded(&row) {
            rows.push(row);
        } else if row.arrived_ms < synced_ms - DELAY_MS_MAX && !exclusions.has_deletions() {
            file.add_gap(synced_ms, now_ms, GapReason::WrongClock);
        }
    }
    if !repeated.is_empty() {
        file.admit(&mut repeated, true);
        rows.append(&mut repeated);
    }
    rows
}

/// The row of the message at `offset`. It omits the remaining expiry interval, which differs among the copies.
fn to_row(message: Message, offset: Offset) -> Row {
    Row {
        arrived_ms: message.arrived_at().map_or(0, |at| at.as_millis() as i64).clamp(0, LATEST_MS),
        topic: message.topic.into_text(),
        id: offset.0 as i64,
        qos: message.qos as u8,
        retain: message.retain,
        properties: properties_json(&message.properties, None),
        payload: message.payload,
    }
}
