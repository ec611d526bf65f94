//! Whether the disk or memory budget can have stopped a queue that is within its limits.
//!
//! `docs/internals/backlog.md` describes the budgets.

use super::backlog::QueueSize;
use super::conditions::FaultIndex;
use super::period::Period;
use crate::model::bridges::BridgeHistory;
use crate::model::{Model, SessionLifetime, SubscribedFilter};
use broker_core::time::{Duration, Instant};
use sim::scenario::{FaultKind, Threshold};

/// The bytes that the disk budget adds to the size of each message.
const OVERHEAD_BYTES: u64 = 64;

/// The memory budget stops no queue below the message limit divided by this number.
const SMALL_SHARE: u64 = 256;

/// Whether a budget may have kept a message out of a queue in `period`. `name` is the queue's client
/// identifier or shared subscription, if its backlog is known.
pub(super) fn may_stop(cx: &FaultIndex<'_, '_>, name: Option<&str>, period: Period) -> bool {
    let (model, period) = (cx.model, cx.with_stale_news(period, Duration::from_secs(1)));
    let has_margin = model.scenario.threshold(Threshold::BacklogMarginBytes).is_some();
    let has_small_disk =
        || model.faults.windows.iter().any(|it| matches!(it.kind, FaultKind::SmallDisk { .. }));
    // Beside an archive, the queue of an absent client gives way whatever all queues have together.
    let gives_way = cx.archive_sessions() > 0 && (has_margin || has_small_disk());
    if !gives_way && (!has_margin || cx.stored_bytes(period) < cx.limit(|limits| limits.queue_bytes_max)) {
        return false;
    }
    let Some(name) = name.filter(|name| !reads_broker_topics(model, name)) else { return true };
    // A leader measures the queues in its node's replicas, which may lag.
    let is_current = !cx.is_disrupted(period) && !model.scenario.is_throttled();
    let period = if is_current { period } else { Period::new(Instant::ZERO, period.until) };
    let Some(load) = cx.backlogs().of(name, period) else { return true };
    // The backlog includes the message in question.
    let was_empty = load.messages <= 1;
    if is_current && was_empty {
        return false;
    }
    let is_large = || reaches_threshold(cx, cx.backlogs().sum_of_peaks(name, period).unwrap_or(load), period);
    !cx.is_simulated || cx.is_federated() || (!was_empty && is_large()) || reads_bridged_topics(model, name)
}

/// Whether a queue with `load` can count as full. Below the margin, the limit on its size falls with the square
/// of the free disk space.
fn reaches_threshold(cx: &FaultIndex<'_, '_>, load: QueueSize, period: Period) -> bool {
    let scenario = cx.model.scenario;
    let share = if scenario.threshold(Threshold::BacklogMemoryBytes).is_some() { SMALL_SHARE } else { 1 };
    let nodes = &scenario.topology.nodes;
    let margin = nodes.iter().map(|spec| scenario.backlog_options(spec).margin_bytes).fold(1, u64::max);
    // A member rounds its space down by up to a quarter before it tells the leaders.
    let spaces = nodes.iter().filter_map(|spec| cx.disks().least_space(spec.node, period));
    let free = spaces.map(|bytes| bytes / 4 * 3).fold(margin, u64::min);
    let scale = |bytes: u64| bytes.saturating_mul(free) / margin;
    let beside_archive = if cx.archive_sessions() > 0 { margin } else { u64::MAX };
    let bytes_max = scale(scale(cx.limit(|limits| limits.queue_bytes_max).min(beside_archive)));
    load.messages >= cx.limit(|limits| limits.queue_messages_max) / share
        || load.bytes + load.messages * OVERHEAD_BYTES >= bytes_max
}

/// Whether the queue `name` may hold the broker's own messages, which its backlog does not count.
pub(super) fn reads_broker_topics(model: &Model<'_>, name: &str) -> bool {
    has_subscription(model, name, |_, sub| {
        sub.options.filter.contains("$SYS") || sub.options.filter.contains("$dead-letter")
    })
}

/// Whether the queue `name` may hold messages from a bridge, which can rename and repeat them.
fn reads_bridged_topics(model: &Model<'_>, name: &str) -> bool {
    let Some(bridges) = BridgeHistory::of(model) else { return false };
    has_subscription(model, name, |lifetime, sub| {
        bridges.site(model.client_of(lifetime)) != 0
            || model.published.values().any(|message| {
                let home = bridges.site(message.tag.publisher);
                let forwarded = bridges.map(message.topic.as_str(), home, usize::from(home == 0));
                forwarded.is_some_and(|topic| sub.matches(&topic) || sub.matches(&message.topic))
            })
    })
}

/// Whether the client or group `name` ever had a subscription that `is_wanted` accepts.
fn has_subscription<'a>(
    model: &Model<'a>,
    name: &str,
    is_wanted: impl Fn(&SessionLifetime<'a>, &SubscribedFilter<'a>) -> bool,
) -> bool {
    model.lifetimes.iter().any(|lifetime| {
        let is_own = |sub: &SubscribedFilter<'_>| {
            lifetime.client_id == name || (sub.is_shared() && sub.filter.to_string().as_str() == name)
        };
        model.subs_of(lifetime.no).iter().any(|sub| is_own(sub) && is_wanted(lifetime, sub))
    })
}
