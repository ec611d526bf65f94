//! Whether the connections, sessions, subscriptions and retained messages that may exist in a period
//! can have reached their limits.

use super::conditions::FaultIndex;
use super::period::Period;
use crate::model::bridges::BridgeHistory;
use crate::model::{Conn, LATE_DETACH, Model, RecordIndex, RetainedWrite};
use broker_core::ids::ShardId;
use broker_core::limits::Limits;
use broker_core::time::{Duration, Instant};
use sim::history::{ClosedBy, QoS};
use sim::scenario::FaultKind;
use std::collections::BTreeSet;

/// The granularity with which a node expires sessions and messages.
const EXPIRY_SLACK: Duration = Duration::from_secs(1);

/// Whether the node of `conn` may have had more connections than its limit in `period`.
pub(super) fn connections_are_full(cx: &FaultIndex<'_, '_>, conn: &Conn<'_>, period: Period) -> bool {
    let (model, faults) = (cx.model, &cx.model.faults);
    let node = model.scenario.topology.nodes.iter().find(|spec| spec.node == conn.node);
    let limit = node.map_or(0, |spec| u64::from(spec.limits.connections_max));
    let open = model.conns.values().filter(|other| {
        let removed_at = || {
            let at = other.removed_at(faults)?;
            // A connection that ends with DISCONNECT can keep its socket until that is committed.
            if other.left.is_some() { model.announced_at(other.node, at) } else { Some(at) }
        };
        let released =
            || released_at(model, other).map(|at| at + cx.transit).into_iter().chain(removed_at()).min();
        let accepted_at = || faults.socket(other).map_or(Some(other.opened_at), |socket| socket.accepted_at);
        other.node == conn.node
            && accepted_at().is_some_and(|at| at <= period.until)
            && released().is_none_or(|at| at >= period.from)
    });
    // During a fault, the DISCONNECT of a bridge's previous local connection may be uncommitted too.
    let closing = if cx.is_disrupted(period) { bridges(cx) } else { 0 };
    let reserved = peer_slots(cx) + closing;
    model.conns.len() as u64 + reserved > limit && open.count() as u64 + reserved > limit
}

/// Whether the sessions of other clients may have reached their limit in `period`.
pub(super) fn sessions_are_full(cx: &FaultIndex<'_, '_>, conn: &Conn<'_>, period: Period) -> bool {
    let (model, limit) = (cx.model, cx.limit(|limits| limits.sessions_max));
    if model.conns.len() as u64 + peer_slots(cx) < limit {
        return false;
    }
    // A connection whose client identifier is unknown counts as a separate session.
    let others = model.conns.values().filter(|other| {
        other.id != conn.id
            && (other.client_id().is_none() || other.client_id() != conn.client_id())
            && model.scenario.site_of(other.node) == model.scenario.site_of(conn.node)
            && may_be_same(cx.session_shard(other), cx.session_shard(conn))
    });
    let mut sessions = BTreeSet::new();
    for other in others.rev() {
        let session = other.client_id().ok_or(other.id);
        if !sessions.contains(&session) && may_hold_session(cx, other, period) {
            sessions.insert(session);
        }
    }
    sessions.len() as u64 + peer_slots(cx) >= limit
}

/// Whether two shards, which may be unknown, can be the same. Limits apply to each shard.
fn may_be_same(one: Option<ShardId>, other: Option<ShardId>) -> bool {
    one.zip(other).is_none_or(|(one, other)| one == other)
}

/// The connections and sessions that a federated node may hold for its peers and for migrations. In a
/// cluster, each bridge has a connection and a session at both of its ends.
fn peer_slots(cx: &FaultIndex<'_, '_>) -> u64 {
    let scenario = cx.model.scenario;
    if cx.is_federated() {
        (2 * scenario.topology.nodes.len() + scenario.clients.len()) as u64
    } else {
        bridges(cx) + cx.archive_sessions()
    }
}

/// The scenario of the first site alone has no other site, but keeps the rules of its bridge.
fn bridges(cx: &FaultIndex<'_, '_>) -> u64 {
    let scenario = cx.model.scenario;
    let has_rules = scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::BridgeRules { .. }));
    scenario.bridge_count().max(has_rules.into()) as u64
}

/// The time by which the broker had certainly removed `conn`, so that it no longer counts against a limit.
fn released_at(model: &Model<'_>, conn: &Conn<'_>) -> Option<Instant> {
    let detached_at = conn.closed.and_then(|(_, at, _)| conn.detached_at(&model.faults, at));
    detached_at.or_else(|| conn.settled_at(&model.faults))
}

/// Whether the session that `conn` requested may still exist in `period`, given the expiry interval of
/// `conn`.
pub(super) fn may_hold_session(cx: &FaultIndex<'_, '_>, conn: &Conn<'_>, period: Period) -> bool {
    let (model, faults) = (cx.model, &cx.model.faults);
    let is_refused = conn.accepted().is_none() && !conn.unanswered();
    let requested_at = faults.socket(conn).map_or(Some(conn.opened_at), |socket| socket.first_read_at());
    if is_refused || requested_at.is_none_or(|at| at > period.until) || is_superseded(cx, conn, period.from) {
        return false;
    }
    let (_, expiry_s) = conn.expiry_s();
    let Some(released_at) = released_at(model, conn).filter(|_| expiry_s != u32::MAX) else { return true };
    let is_orderly = conn.accepted().is_some()
        && conn.closed.is_some_and(|(_, at, by)| {
            by == ClosedBy::Client && at <= conn.kept_until && faults.calm(at, released_at)
        });
    // After a crash or a takeover, the expiry may start late.
    let late = if is_orderly { Duration::ZERO } else { 2 * LATE_DETACH };
    let clock_error = faults.clock_slack_between(conn.alive_at, period.until);
    let expires_at = released_at + Duration::from_secs(expiry_s.into()) + late + EXPIRY_SLACK + clock_error;
    cx.with_stale_news(period, Duration::ZERO).from <= expires_at
}

/// Whether a later connection had surely replaced `conn` on every shard before `at`.
pub(super) fn is_superseded(cx: &FaultIndex<'_, '_>, conn: &Conn<'_>, at: Instant) -> bool {
    let (model, faults) = (cx.model, &cx.model.faults);
    if cx.is_federated() || faults.forgetful().is_some() {
        return false;
    }
    let Some(attached_by) = conn.accepted().map(|index| model.at(index)).or_else(|| conn.settled_at(faults))
    else {
        return false;
    };
    let later = model.rivals(conn).filter(|other| other.opened_at > attached_by);
    let accepted_at = later.filter_map(Conn::accepted).map(|index| model.at(index)).next();
    accepted_at
        .filter(|accepted_at| *accepted_at < at)
        .and_then(|at| faults.caught_up_at(at))
        .is_some_and(|known| known < at)
}

/// Whether the subscriptions of the session of `conn`, other than `filter`, may have reached their
/// limit between two records.
pub(super) fn subscriptions_are_full(
    cx: &FaultIndex<'_, '_>,
    conn: &Conn<'_>,
    filter: &str,
    (from, until): (RecordIndex, RecordIndex),
) -> bool {
    let model = cx.model;
    let Some(lifetime) = model.lifetime_of.get(&conn.id) else { return false };
    // A migration or a lost disk write can bring back the subscriptions of any earlier session.
    let may_return = cx.is_federated() || model.faults.forgetful().is_some();
    let lifetimes = model
        .lifetimes
        .iter()
        .filter(|other| other.no == *lifetime || (may_return && Some(other.client_id) == conn.client_id()));
    let held = lifetimes
        .flat_map(|lifetime| model.subs_of(lifetime.no))
        .filter(|sub| sub.perhaps(if may_return { 0 } else { from }, until));
    let filters: BTreeSet<&str> =
        held.map(|sub| &sub.options.filter[..]).filter(|other| *other != filter).collect();
    filters.len() as u64 >= cx.limit(|limits| limits.subscriptions_max)
}

/// Whether a retained message for `topic` may have exceeded the limits of the retained store between
/// two records.
pub(super) fn retained_store_is_full(
    cx: &FaultIndex<'_, '_>,
    topic: &str,
    (from, until): (RecordIndex, RecordIndex),
) -> bool {
    let model = cx.model;
    let shard = cx.topic_shard(topic);
    let others = model
        .writes
        .iter()
        .filter(|(other, _)| may_be_same(cx.topic_shard(other), shard))
        .filter(|(other, writes)| **other != topic && may_be_retained(cx, writes, (from, until)));
    let others: Vec<&str> = others.map(|(other, _)| *other).collect();
    let of_bridges = retained_by_bridges(model, until);
    let bytes = || {
        let of_clients = others.iter().chain([&topic]).map(|topic| cx.backlogs().retained_bytes(topic));
        of_clients.chain(of_bridges.iter().copied()).sum::<u64>()
    };
    let (count_max, bytes_max) =
        (cx.limit(|limits| limits.retained_messages_max), cx.limit(|limits| limits.retained_bytes_max));
    // The reports can reach any limit that is below its default.
    let default = Limits::default();
    let is_at_count = (others.len() + of_bridges.len()) as u64 >= count_max
        || (has_reports(model) && count_max < u64::from(default.retained_messages_max));
    (has_reports(model) && bytes_max < default.retained_bytes_max)
        || (is_at_count && !replaces_retained(cx, topic, (from, until)))
        || bytes() > bytes_max
}

/// The greatest sizes of the states and dead letters that bridges may retain by the record `until`.
fn retained_by_bridges(model: &Model<'_>, until: RecordIndex) -> Vec<u64> {
    /// An upper bound on the topics, the properties and the reason of a dead letter.
    const OVERHEAD_BYTES: u64 = 400;
    let Some(bridges) = BridgeHistory::of(model) else { return Vec::new() };
    let letters = model.published.values().filter(|message| {
        let home = bridges.site(message.tag.publisher);
        message.first().index <= until
            && bridges.map(message.topic.as_str(), home, usize::from(home == 0)).is_some()
            && bridges.may_be_rejected(message)
    });
    let payloads = letters.map(|message| bridges.original(message).map_or(0, |it| it.payload.len() as u64));
    let states = std::iter::repeat_n(1, model.scenario.bridge_count());
    payloads.chain(states).map(|bytes| bytes + OVERHEAD_BYTES).collect()
}

/// Whether `topic` surely had a retained message between two records, so that a publish only replaces it and
/// cannot exceed the limit on their number. False if the nodes' limits differ, because a shard can then be
/// above its current leader's limit.
fn replaces_retained(
    cx: &FaultIndex<'_, '_>,
    topic: &str,
    (from, until): (RecordIndex, RecordIndex),
) -> bool {
    let (model, limit) = (cx.model, cx.limit(|limits| limits.retained_messages_max));
    let mut nodes = model.scenario.topology.nodes.iter();
    let has_one_limit = nodes.all(|node| u64::from(node.limits.retained_messages_max) == limit);
    if !has_one_limit || cx.is_federated() || model.faults.forgetful().is_some() {
        return false;
    }
    let writes = model.writes.get(topic).map_or(&[][..], Vec::as_slice);
    let is_permanent = |write: &RetainedWrite| write.tag.is_some() && write.expiry_s.is_none();
    // Only a PUBACK of MQTT 5 proves that the message was stored: a PUBREC may answer a duplicate, and MQTT
    // 3.1.1 acknowledges a refused publish too.
    let is_v5 = |write: &RetainedWrite| {
        write.sent.iter().all(|(_, conn)| model.conns.get(conn).is_none_or(Conn::is_v5))
    };
    let is_stored = |write: &&RetainedWrite| {
        is_permanent(write) && write.qos == QoS::AtLeastOnce && is_v5(write) && write.surely_done(from)
    };
    writes.iter().rev().find(is_stored).is_some_and(|stored| {
        let mut removals = writes.iter().filter(|write| !is_permanent(write) && write.first() < until);
        removals.all(|removal| removal.sent.len() == 1 && removal.surely_done(stored.first()))
    })
}

/// Whether nodes publish retained `$SYS` reports, which the history does not list.
fn has_reports(model: &Model<'_>) -> bool {
    model.scenario.topology.nodes.iter().any(|node| node.report_every_ms.is_some())
}

/// Whether a topic may have had a retained message between the history records `from` and `until`, given its
/// retained publishes (`writes`).
fn may_be_retained(
    cx: &FaultIndex<'_, '_>,
    writes: &[RetainedWrite],
    (from, until): (RecordIndex, RecordIndex),
) -> bool {
    let model = cx.model;
    let mut stored = writes.iter().filter(|write| write.tag.is_some() && write.first() < until);
    if cx.is_federated() || model.faults.forgetful().is_some() {
        return stored.next().is_some();
    }
    let delete = writes.iter().rev().find(|write| write.tag.is_none() && write.surely_done(from));
    let known_at = cx.with_stale_news(Period::new(model.at(from), model.at(until)), EXPIRY_SLACK).from;
    stored.rev().any(|write| {
        let is_refused = write.sent.len() == 1
            && write
                .tag
                .and_then(|tag| model.published.get(&tag))
                .is_some_and(|message| message.refused.is_some());
        let is_expired = write.acknowledged.zip(write.expiry_s).is_some_and(|(index, expiry_s)| {
            let clock_error = model.faults.clock_slack_between(model.at(write.first()), known_at);
            model.at(index) + Duration::from_secs(expiry_s.into()) + clock_error < known_at
        });
        let is_deleted =
            write.acknowledged.is_some() && delete.is_some_and(|delete| write.surely_before(delete));
        !is_refused && !is_expired && !is_deleted
    })
}
