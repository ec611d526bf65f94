//! Finds the component that refused a request or closed a connection.

use super::describe::Time;
use super::evidence::{Applied, Connection, Evidence, Hop};
use super::{requests, retained};
use broker_core::ids::PacketId;
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Op, Verdict};
use broker_core::time::Instant;
use chaos_checkers::checkers::Violation;
use sim::history::{Packet, What};

/// Explains the refusal or the close in `violation`. The evidence ends at the time of the violation.
pub(super) fn explain(evidence: &Evidence<'_>, violation: &Violation) -> Option<String> {
    let conn = evidence.model.conns.get(&violation.conn?)?;
    let connection = evidence.connection(conn.id);
    let (first, last) = (*violation.causes.first()?, *violation.causes.last()?);
    let since = evidence.model.at(first);
    let is_close = match &evidence.model.record(last).what {
        What::Received { packet: Packet::PubComp(ack), .. } => {
            return unreleased(evidence, connection?, PacketId::new(ack.id)?, since);
        }
        What::Closed { .. } | What::Received { packet: Packet::Disconnect(_), .. } => true,
        _ => false,
    };
    if let Some(cause) = connection.filter(|_| is_close).and_then(|connection| closed(evidence, connection)) {
        return Some(cause);
    }
    let session = connection.map(|connection| connection.session);
    let mut own = evidence.entries.iter().rev().take_while(|applied| applied.at >= since).filter(|applied| {
        applied.request().is_some_and(|(gateway, _)| gateway.node == conn.node)
            && requests::belongs_to(&applied.entry.op, session, conn.client_id())
    });
    own.find_map(|applied| {
        refusal(evidence, applied).filter(|_| !is_close || applied.verdict == Verdict::Fenced)
    })
}

/// A PUBREL that found no packet identifier.
fn unreleased(
    evidence: &Evidence<'_>,
    connection: &Connection<'_>,
    id: PacketId,
    since: Instant,
) -> Option<String> {
    let session = connection.session;
    let releases = evidence
        .sent
        .iter()
        .filter(|hop| hop.at >= since && hop.frame.op == Some(Op::Release { session, id }));
    let asked: Vec<u16> = releases.filter_map(|hop| hop.frame.shard.map(|shard| shard.0)).collect();
    let sent = if asked.is_empty() { "no shard".to_owned() } else { format!("the shards {asked:?}") };
    let changes = evidence.placement.all().filter_map(|shard| {
        evidence
            .changes(shard, |state| {
                state.participant(session.incarnation).is_some_and(|it| it.inbound.contains(&id))
            })
            .pop()
    });
    let (applied, is_held) = changes.max_by_key(|(applied, is_held)| (*is_held, applied.order))?;
    let which = match applied.entry.op.publish() {
        Some(publish) if publish.session != session => " for an earlier connection",
        _ => "",
    };
    Some(format!(
        "{applied} {} packet identifier {id}{which}, and the gateway on node {} sent the Release for the \
         PUBREL on connection {} to {sent}",
        if is_held { "stored the still unreleased" } else { "had removed" },
        connection.node,
        connection.conn
    ))
}

/// A close that a lost lease or an `Evicted` frame has caused.
fn closed(evidence: &Evidence<'_>, connection: &Connection<'_>) -> Option<String> {
    let Connection { node, conn, session, .. } = *connection;
    let lease = evidence.probes_of(node).find_map(|(order, record)| match &record.probe {
        Probe::LeaseLost { shard, closed } if closed.contains(&conn) => Some((order, record.at, *shard)),
        _ => None,
    });
    if let Some((order, at, shard)) = lease {
        let last = |hops: &[Hop<'_>], kind: &str| {
            let hop = hops.iter().rfind(|hop| hop.order < order && hop.node == node && hop.is(kind, shard));
            hop.map_or("never".to_owned(), |hop| format!("at {} (node {})", Time(hop.at), hop.peer))
        };
        return Some(format!(
            "the gateway on node {node} gave up its lease with shard {shard} at {} and closed connection \
             {conn}; it last sent a renewal {}, and last got a confirmation {}{}",
            Time(at),
            last(&evidence.sent, "Renew"),
            last(&evidence.received, "Renewed"),
            requests::current_leader(evidence, shard)
        ));
    }
    let is_notice =
        |hop: &&Hop<'_>| matches!(hop.frame.kind, "Evicted" | "Yield") && hop.frame.session == Some(session);
    let notice = evidence.received.iter().find(is_notice)?;
    let home = evidence.state_before(session.incarnation.shard(), notice.order);
    let status = match home.session(session.incarnation) {
        Some(record) if record.attachment() != session => "had a newer connection",
        Some(record) if record.gateway.is_some() => "still had this connection as the current one",
        Some(_) => "had detached this connection",
        None => "had ended the session",
    };
    Some(format!(
        "the leader on node {} closed connection {conn} with the frame {} at {}, when the home shard \
         {status}",
        notice.peer,
        notice.frame.kind,
        Time(notice.at)
    ))
}

/// Describes an entry whose verdict is a refusal, with the state that the shard decided on.
fn refusal(evidence: &Evidence<'_>, applied: &Applied) -> Option<String> {
    let before = || evidence.state_before(applied.shard, applied.order);
    let facts = match (&applied.verdict, &applied.entry.op) {
        (Verdict::SessionsFull, Op::Attach(attach) | Op::AttachAs { attach, .. }) => {
            let state = before();
            let own = if state.session_of(&attach.client_id).is_some() { "including" } else { "without" };
            format!("the shard held {} sessions, {own} one of this client", state.counts().0)
        }
        (Verdict::RetainedFull, op) => {
            let (state, topic) = (before(), &op.publish()?.message.topic);
            let own = if retained::stored(&state, topic).is_some() { "including" } else { "without" };
            format!("the shard held {} retained messages, {own} one on this topic", state.totals().2)
        }
        (Verdict::Fenced, op) => {
            let session = requests::session_of(op)?;
            let home = evidence.state_before(session.incarnation.shard(), applied.order);
            let current = home.session(session.incarnation).map(|record| format!("epoch {}", record.epoch));
            format!(
                "the request had epoch {}, and the home shard had {}",
                session.epoch,
                current.as_deref().unwrap_or("no such session")
            )
        }
        (Verdict::Subscribed(results), Op::Subscribe { session, .. })
            if results.iter().any(Result::is_err) =>
        {
            format!(
                "the session had {} subscriptions",
                before().session(session.incarnation)?.subscriptions.len()
            )
        }
        (Verdict::NotOwner { .. }, _) => "the shard had recorded another owner".to_owned(),
        _ => return None,
    };
    Some(format!("{applied} had the verdict {:?}: {facts}", applied.verdict))
}
