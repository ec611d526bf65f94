//! The sessions whose queues hold no message at the end of the run.
//!
//! Quorate keeps a durable session's acknowledged messages until it delivers them, also after an UNSUBSCRIBE.
//! When the session ends, the broker records a drop for the rest of the queue. So each such message has
//! either a delivery or a drop reason, although MQTT alone would let the broker discard it silently.

use super::availability::before;
use super::{Began, Conn, LifetimeId, Model, RecordIndex, SessionLifetime};
use broker_core::event::Event;
use broker_core::time::Duration;
use sim::history::What;
use sim::scenario::Architecture;
use std::collections::BTreeMap;

/// The time in which healthy shards learn that a session has ended, and drop its queues.
const RETIREMENT: Duration = Duration::from_secs(1);

/// The queue of a session, which was either drained or dropped by the end of the run.
pub(super) struct SettledQueue {
    /// The session surely existed before this record, with the subscriptions of its lifetime.
    pub(super) exists_until: RecordIndex,
    /// The last lifetime that may continue the session, and so may receive its messages.
    pub(super) last_lifetime: LifetimeId,
}

impl Model<'_> {
    /// Whether the history has a record of every drop, and a publish reaches its queues before its
    /// acknowledgement. That needs the simulator, and neither a federation nor a bridge.
    pub(crate) fn records_all_drops(&self) -> bool {
        self.ground.has_exact_timing()
            && !matches!(self.scenario.architecture, Architecture::Federated(_))
            && self.scenario.bridge_count() == 0
    }

    /// Whether every CONNECT of `life` asked for a session that outlives its connection.
    pub(crate) fn is_durable(&self, life: &SessionLifetime<'_>) -> bool {
        life.conns.iter().all(|conn| requested_expiry_s(&self.conns[conn]) > 0)
    }
}

/// The queue of each session lifetime. `None` if it may still hold messages at the end of the run, or if its
/// drops may lack a record.
pub(super) fn read(model: &Model<'_>) -> Vec<Option<SettledQueue>> {
    let mut ends: BTreeMap<&str, Vec<RecordIndex>> = BTreeMap::new();
    for (place, record) in model.history.records.iter().enumerate() {
        if let What::Broker { event: Event::SessionEnded { client_id, .. }, .. } = &record.what {
            ends.entry(client_id).or_default().push(place);
        }
    }
    let reported_end = |life: &SessionLifetime<'_>| {
        let accepted = last_conn(model, life).accepted()?;
        ends.get(life.client_id)?.iter().copied().find(|place| *place > accepted)
    };
    let has_converged = model
        .ground
        .end
        .is_some_and(|end| matches!(&model.record(end).what, What::End { restless } if restless.is_empty()));
    let queue = |life: &SessionLifetime<'_>| {
        let later = model.lives[life.no.0 + 1..].iter().take_while(|next| next.client_id == life.client_id);
        let last = later.clone().take_while(|next| next.began == Began::Perhaps).last().unwrap_or(life);
        let replacement = later.clone().find(|next| next.began == Began::Anew);
        let replaced = replacement.and_then(|next| model.conns[&next.conns[0]].accepted());
        let is_dropped = replaced
            .or_else(|| reported_end(last))
            .is_some_and(|ended| has_converged && model.at(ended) + RETIREMENT <= model.ground.last_at);
        // The next lifetime may be the same session, and change its subscriptions.
        let succeeded = later.clone().next().and_then(|next| Some(model.conns[&next.conns[0]].connect?.0));
        let ends = [life.may_end, succeeded, reported_end(life), unreported_expiry(model, life)];
        let exists_until = ends.into_iter().flatten().min().unwrap_or(RecordIndex::MAX);
        (model.records_all_drops() && (last.at_rest || is_dropped))
            .then_some(SettledQueue { exists_until, last_lifetime: last.no })
    };
    model.lives.iter().map(queue).collect()
}

/// The first record by which `life` may have expired without a report. The broker may have closed the last
/// connection long before the client noticed, and an unanswered CONNECT may have shortened the expiry
/// interval. The report is lost only with the node or the leader that had to make it.
fn unreported_expiry(model: &Model<'_>, life: &SessionLifetime<'_>) -> Option<RecordIndex> {
    let last = Some(last_conn(model, life)).filter(|_| !life.at_rest)?;
    let conns = model.by_client_id[life.client_id].iter().map(|conn| &model.conns[conn]);
    let conns = conns.filter(|conn| conn.id == last.id || conn.unanswered());
    // `may_end` covers an interval of 0.
    let intervals_s = conns.flat_map(|conn| [requested_expiry_s(conn), conn.expiry_s().0]);
    let shortest_s = intervals_s.filter(|expiry_s| *expiry_s > 0).min()?;
    let alive_at = last.pinged_at(model.history).map_or(last.alive_at, |at| at.max(last.alive_at));
    let expires_at = alive_at + Duration::from_secs(shortest_s.into());
    let expires_at = before(expires_at, model.ground.clock_slack_between(alive_at, expires_at));
    let records = &model.history.records;
    (records.partition_point(|record| record.at < expires_at)..records.len()).find(|place| {
        matches!(
            records[*place].what,
            What::NodeDown { .. } | What::Broker { event: Event::Leading { .. }, .. }
        )
    })
}

fn last_conn<'m, 'a>(model: &'m Model<'a>, life: &SessionLifetime<'_>) -> &'m Conn<'a> {
    &model.conns[life.conns.last().expect("a session lifetime has a connection")]
}

fn requested_expiry_s(conn: &Conn<'_>) -> u32 {
    conn.connect.map_or(0, |(_, _, connect)| connect.session_expiry_s)
}
