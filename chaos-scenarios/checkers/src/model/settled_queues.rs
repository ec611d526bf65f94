//! The sessions whose queues hold no message at the end of the run.
//!
//! Quorate keeps a durable session's acknowledged messages until it delivers them, also after an UNSUBSCRIBE.
//! When the session ends, the broker records a drop for the rest of the queue. So each such message has
//! either a delivery or a drop reason, although MQTT alone would let the broker discard it silently.

use super::availability::before;
use super::{Conn, LifetimeId, Model, RecordIndex, SessionLifetime, SessionStart};
use broker_core::event::Event;
use broker_core::time::Duration;
use sim::history::EventKind;
use sim::scenario::Architecture;
use std::collections::BTreeMap;

/// The time in which healthy shards learn that a session has ended, and drop its queues.
const RETIREMENT: Duration = Duration::from_secs(1);

/// The queue of a session, which was either drained or dropped by the end of the run.
pub(super) struct DrainedOrDroppedQueue {
    /// The session surely existed before this record, with the subscriptions of its lifetime.
    pub(super) exists_until: RecordIndex,
    /// The last lifetime that may continue the session, and so may receive its messages.
    pub(super) last_lifetime: LifetimeId,
}

impl Model<'_> {
    /// Whether the history has a record of every drop, and a publish reaches its queues before its
    /// acknowledgement. That needs the simulator, and neither a federation nor a bridge.
    pub(crate) fn records_all_drops(&self) -> bool {
        self.faults.has_exact_timing()
            && !matches!(self.scenario.architecture, Architecture::Federated(_))
            && self.scenario.bridge_count() == 0
    }

    /// Whether every CONNECT of `lifetime` asked for a session that outlives its connection.
    pub(crate) fn is_durable(&self, lifetime: &SessionLifetime<'_>) -> bool {
        lifetime.conns.iter().all(|conn| requested_expiry_s(&self.conns[conn]) > 0)
    }
}

/// The queue of each session lifetime. `None` if it may still hold messages at the end of the run, or if its
/// drops may lack a record.
pub(super) fn read(model: &Model<'_>) -> Vec<Option<DrainedOrDroppedQueue>> {
    let mut ends: BTreeMap<&str, Vec<RecordIndex>> = BTreeMap::new();
    for (index, record) in model.history.records.iter().enumerate() {
        if let EventKind::Broker { event: Event::SessionEnded { client_id, .. }, .. } = &record.kind {
            ends.entry(client_id).or_default().push(index);
        }
    }
    let reported_end = |lifetime: &SessionLifetime<'_>| {
        let accepted = model.last_conn(lifetime).accepted()?;
        ends.get(lifetime.client_id)?.iter().copied().find(|index| *index > accepted)
    };
    let has_converged = model.faults.end.is_some_and(
        |end| matches!(&model.record(end).kind, EventKind::End { restless } if restless.is_empty()),
    );
    let queue = |lifetime: &SessionLifetime<'_>| {
        let later = model.lifetimes[lifetime.no.0 + 1..]
            .iter()
            .take_while(|next| next.client_id == lifetime.client_id);
        let last =
            later.clone().take_while(|next| next.began == SessionStart::Perhaps).last().unwrap_or(lifetime);
        let replacement = later.clone().find(|next| next.began == SessionStart::Anew);
        let replaced = replacement.and_then(|next| model.conns[&next.conns[0]].accepted());
        let is_dropped = replaced
            .or_else(|| reported_end(last))
            .is_some_and(|ended| has_converged && model.at(ended) + RETIREMENT <= model.faults.last_at);
        // The next lifetime may be the same session, and change its subscriptions.
        let succeeded = later.clone().next().and_then(|next| Some(model.conns[&next.conns[0]].connect?.0));
        let ends = [lifetime.may_end, succeeded, reported_end(lifetime), unreported_expiry(model, lifetime)];
        let exists_until = ends.into_iter().flatten().min().unwrap_or(RecordIndex::MAX);
        (model.records_all_drops() && (last.at_rest || is_dropped))
            .then_some(DrainedOrDroppedQueue { exists_until, last_lifetime: last.no })
    };
    model.lifetimes.iter().map(queue).collect()
}

/// The first record by which `lifetime` may have expired without a report. The broker may have closed the
/// last connection long before the client noticed, and an unanswered CONNECT may have shortened the expiry
/// interval. The report is lost only with the node or the leader that had to make it.
fn unreported_expiry(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<RecordIndex> {
    let last = Some(model.last_conn(lifetime)).filter(|_| !lifetime.at_rest)?;
    let conns = model.conns_of(lifetime.client_id);
    let conns = conns.filter(|conn| conn.id == last.id || conn.unanswered());
    // `may_end` covers an interval of 0.
    let intervals_s = conns.flat_map(|conn| [requested_expiry_s(conn), conn.expiry_s().0]);
    let shortest_s = intervals_s.filter(|expiry_s| *expiry_s > 0).min()?;
    let alive_at = last.pinged_at(model.history).map_or(last.alive_at, |at| at.max(last.alive_at));
    let expires_at = alive_at + Duration::from_secs(shortest_s.into());
    let expires_at = before(expires_at, model.faults.clock_slack_between(alive_at, expires_at));
    let records = &model.history.records;
    (records.partition_point(|record| record.at < expires_at)..records.len()).find(|index| {
        matches!(
            records[*index].kind,
            EventKind::NodeDown { .. } | EventKind::Broker { event: Event::Leading { .. }, .. }
        )
    })
}

fn requested_expiry_s(conn: &Conn<'_>) -> u32 {
    conn.connect.map_or(0, |(_, _, connect)| connect.session_expiry_s)
}
