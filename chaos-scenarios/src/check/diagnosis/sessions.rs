//! Explains the fate of wills, the end of sessions, and takeovers.

use super::describe::{Time, millis_between, seconds};
use super::evidence::{Applied, Connection, Evidence, Hop, is};
use super::gateways::disagreement;
use super::requests;
use broker_core::ids::{ConnId, ShardId};
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Effect, GatewayId, Op, PeerOp, ShardState};
use broker_core::time::Instant;
use chaos_checkers::checkers::Violation;
use sim::history::{Tag, What};
use std::ops::Range;

/// A change of a shard clock's offset from world time below this many milliseconds is drift.
const JUMP_MS_MIN: i64 = 500;

/// Explains why the will `tag` of the connection `conn` was not published.
pub(super) fn unpublished_will(evidence: &Evidence<'_>, tag: Tag, conn: ConnId) -> Option<String> {
    let connection = evidence.connection(conn)?;
    let (session, client) = (connection.session.incarnation, connection.client_id);
    let is_stored = |state: &ShardState| {
        state
            .session(session)
            .and_then(|record| record.will.as_ref())
            .is_some_and(|will| is(&will.message, tag))
    };
    let changes = evidence.changes(session.shard(), is_stored);
    let Some((stored, _)) = changes.first() else {
        return Some(format!("the home shard {} never stored the will {tag} of '{client}'", session.shard()));
    };
    let Some((removal, _)) = changes.get(1) else {
        let reason = overdue(evidence, connection, evidence.probes.last()?.at)?;
        return Some(format!(
            "the will {tag} is still stored since entry {}, because {reason}",
            stored.index
        ));
    };
    let is_will = |op: &PeerOp| op.will().is_some_and(|(message, _)| is(message, tag));
    if let Some((to, sequence, _)) = removal.forwarded.iter().find(|(.., op)| is_will(op)) {
        return Some(format!(
            "{removal} put the will {tag} into the outbox as operation {sequence}, which shard {to} never \
             applied"
        ));
    }
    let before = evidence.state_before(removal.shard, removal.order);
    let record = before.session(session)?;
    let status = match (&removal.entry.op, record.gateway) {
        (Op::Detach(detach), _) if detach.discard_will => {
            "the gateway's Detach request asked for that".to_owned()
        }
        (Op::Attach(_) | Op::AttachAs { .. }, Some(gateway)) => format!(
            "the entry took over the session while the old connection was still attached to gateway \
             {gateway}, and {}",
            if evidence.state_after(removal).session(session).is_some() {
                "resumed the session"
            } else {
                "ended the session"
            }
        ),
        (_, Some(gateway)) => format!("the session was attached to gateway {gateway}"),
        (_, None) => match record.will_due {
            Some(due) => format!(
                "the session was offline, and the will was due in {} of shard time",
                seconds(millis_between(removal.entry.at, due))
            ),
            None => "the session was offline, and the will had no deadline".to_owned(),
        },
    };
    Some(format!(
        "{removal} discarded the will {tag} of '{client}', whose delay is {} s, without publishing it: \
         {status}",
        record.will.as_ref()?.delay_s
    ))
}

/// Explains a will or the end of a session that came at the wrong time.
pub(super) fn timer(evidence: &Evidence<'_>, client_id: &str, violation: &Violation) -> Option<String> {
    let cited = violation
        .causes
        .iter()
        .filter_map(|place| evidence.connection(evidence.model.record(*place).what.conn()?));
    let connection = cited
        .filter(|it| it.client_id == client_id)
        .min_by_key(|it| it.order)
        .or_else(|| evidence.connection(violation.conn?))?;
    let session = connection.session;
    let is_attached = |state: &ShardState| is_attached(state, connection);
    let detached = evidence.end_of(session.incarnation.shard(), 0, is_attached);
    // Only an overdue timer gives the violation the time of its deadline.
    let is_overdue = violation.statement().contains("due");
    let Some(detached) = detached.filter(|it| !is_overdue || it.at <= violation.at) else {
        return overdue(evidence, connection, violation.at);
    };
    if let Some(cause) = wrong_interval(evidence, connection, detached) {
        return Some(cause);
    }
    let is_will = violation.statement().starts_with("the will");
    let will = evidence.model.published.values().find(|message| message.will_of == Some(connection.conn));
    if let Some(will) = will.filter(|will| is_will && evidence.routings(will.tag).is_empty()) {
        return unpublished_will(evidence, will.tag, connection.conn);
    }
    let is_end = |effect: &Effect| match effect {
        Effect::Ended { session: ended, .. } => *ended == session.incarnation,
        Effect::WillSent { client_id: id } => id == client_id && is_will,
        _ => false,
    };
    let end = evidence
        .log(detached.shard)
        .find(|applied| applied.order >= detached.order && applied.effects.iter().any(is_end));
    let until = end.map_or(violation.at, |end| end.at);
    if let Some(jump) = clock_jump(evidence, detached.shard, detached.at..until.max(violation.at)) {
        return Some(format!("{detached} started the timers of '{client_id}', and then {jump}"));
    }
    let fired = end.map_or("no later entry fired them".to_owned(), |end| format!("{end} fired the timer"));
    Some(format!("{}; {fired}", timers_set_by(evidence, connection, detached)))
}

fn is_attached(state: &ShardState, connection: &Connection<'_>) -> bool {
    let record = state.session(connection.session.incarnation);
    record.is_some_and(|record| record.attachment() == connection.session && record.gateway.is_some())
}

/// A Session Expiry Interval of DISCONNECT that did not reach the session record.
fn wrong_interval(
    evidence: &Evidence<'_>,
    connection: &Connection<'_>,
    detached: &Applied,
) -> Option<String> {
    let Op::Detach(detach) = &detached.entry.op else { return None };
    let wanted = evidence.model.conns.get(&connection.conn)?.left?.1.session_expiry_s?;
    let interval =
        |state: ShardState| state.session(connection.session.incarnation).map_or(0, |record| record.expiry_s);
    let (before, after) = (
        interval(evidence.state_before(detached.shard, detached.order)),
        interval(evidence.state_after(detached)),
    );
    let carried = detach.expiry_s.map_or("no interval".to_owned(), |seconds| format!("{seconds} s"));
    (after != wanted).then(|| {
        format!(
            "the DISCONNECT of '{}' changed the Session Expiry Interval from {before} s to {wanted} s, and \
             the gateway's request carried {carried}, but {detached} left the session with {after} s",
            connection.client_id
        )
    })
}

fn timers_set_by(evidence: &Evidence<'_>, connection: &Connection<'_>, detached: &Applied) -> String {
    let state = evidence.state_after(detached);
    let Some(record) = state.session(connection.session.incarnation) else {
        return format!("{detached} detached and ended the session of '{}'", connection.client_id);
    };
    let after = |due: Option<_>| {
        due.map_or("never".to_owned(), |due| {
            format!("in {}", seconds(millis_between(detached.entry.at, due)))
        })
    };
    format!(
        "{detached} detached '{}', whose expiry interval is {} s, and scheduled the expiry {} and the will \
         {}",
        connection.client_id,
        record.expiry_s,
        after(record.expires_at),
        after(record.will_due)
    )
}

/// Explains why the timers of a closed connection had not fired at the time `until`.
fn overdue(evidence: &Evidence<'_>, connection: &Connection<'_>, until: Instant) -> Option<String> {
    let (shard, node, client) =
        (connection.session.incarnation.shard(), connection.node, connection.client_id);
    let detached =
        evidence.end_of(shard, 0, |state| is_attached(state, connection)).filter(|it| it.at <= until);
    if let Some(detached) = detached {
        let reason = clock_jump(evidence, shard, detached.at..until).unwrap_or_else(|| {
            let last = evidence.log(shard).rfind(|applied| applied.at <= until).unwrap_or(detached);
            format!("no entry fired the timer up to {last}")
        });
        return Some(format!("{}, but {reason}", timers_set_by(evidence, connection, detached)));
    }
    let gateway =
        evidence.state_before(shard, connection.order).session(connection.session.incarnation)?.gateway?;
    let is_detach = |hop: &&Hop<'_>| {
        let Some(Op::Detach(detach)) = &hop.frame.op else { return false };
        detach.session == connection.session
    };
    let down = evidence.model.history.records.iter().find(|record| {
        (connection.at..until).contains(&record.at)
            && matches!(record.what, What::NodeDown { node: down, .. } if down == node)
    });
    let dropped =
        evidence.end_of(shard, connection.order, |state| state.gateways().any(|known| known == gateway));
    let reason = match (dropped.filter(|it| it.at <= until), evidence.sent.iter().rfind(is_detach), down) {
        (Some(dropped), ..) => {
            let successor = dropped.request().filter(|(id, _)| id.node == node).map(|(id, _)| {
                let event = if id.life > gateway.life { "restart" } else { "lost lease" };
                format!(", the first request of the node's new gateway ID {id} after a {event},")
            });
            format!(
                "{dropped}{} dropped the old gateway's request stream without disconnecting its sessions",
                successor.unwrap_or_default()
            )
        }
        (None, Some(request), None) => {
            format!("its Detach is outstanding: {}", requests::of_frame(evidence, request)?)
        }
        (None, None, None) => "the gateway never requested its Detach".to_owned(),
        (None, _, Some(down)) => format!(
            "node {node} went down at {}, and {}",
            Time(down.at),
            undropped(evidence, shard, gateway, until)
        ),
    };
    Some(format!("the home shard {shard} still counts '{client}' as attached to gateway {gateway}: {reason}"))
}

/// The leader's attempts to drop a gateway whose lease has expired.
fn undropped(evidence: &Evidence<'_>, shard: ShardId, gateway: GatewayId, until: Instant) -> String {
    let proposal = evidence.probes.iter().rev().filter(|record| record.at <= until).find_map(|record| {
        match &record.probe {
            Probe::Proposed { shard: to, entry, is_accepted }
                if *to == shard && entry.op == Op::GatewayLost(gateway) =>
            {
                Some((record, *is_accepted))
            }
            _ => None,
        }
    });
    match proposal {
        Some((record, is_accepted)) => format!(
            "the leader on node {} proposed the lease expiry (GatewayLost) at {}, but the proposal {} and \
             was not repeated",
            record.node,
            Time(record.at),
            if is_accepted { "did not commit" } else { "was refused" }
        ),
        None => "no leader has proposed the expiry of the gateway's lease".to_owned(),
    }
}

/// The largest step of a shard's clock against world time within `period`, if it exceeds drift.
pub(super) fn clock_jump(evidence: &Evidence<'_>, shard: ShardId, period: Range<Instant>) -> Option<String> {
    let offsets = evidence.log(shard).filter_map(|applied| {
        let (leader, at) = applied.proposed?;
        Some((applied, leader, applied.entry.at.as_millis().cast_signed() - at.as_millis().cast_signed()))
    });
    let offsets: Vec<_> = offsets.collect();
    let steps = offsets.windows(2).filter(|pair| pair[1].0.at > period.start && pair[1].0.at <= period.end);
    let pair = steps.max_by_key(|pair| (pair[1].2 - pair[0].2).abs())?;
    let ((previous, _, before), (applied, leader, after)) = (pair[0], pair[1]);
    ((after - before).abs() >= JUMP_MS_MIN).then(|| {
        format!(
            "shard time {} {} when node {leader} proposed {applied}, {} after the previous entry",
            if after < before { "fell behind by" } else { "jumped ahead by" },
            seconds((after - before).abs()),
            seconds(applied.at.as_millis().cast_signed() - previous.at.as_millis().cast_signed())
        )
    })
}

/// Explains why a superseded connection of `client_id` was not closed.
pub(super) fn takeover(evidence: &Evidence<'_>, client_id: &str, violation: &Violation) -> Option<String> {
    let cited = violation
        .causes
        .iter()
        .filter_map(|place| evidence.connection(evidence.model.record(*place).what.conn()?));
    let old = cited.filter(|it| it.client_id == client_id).min_by_key(|it| it.session)?;
    let (shard, node) = (old.session.incarnation.shard(), old.node);
    let superseding = evidence.end_of(shard, 0, |state| is_attached(state, old))?;
    if let Some(cause) = disagreement::unreconciled(evidence, old, superseding) {
        return Some(cause);
    }
    let is_notice = |hop: &&Hop<'_>| hop.frame.kind == "Evicted" && hop.frame.session == Some(old.session);
    let later = |hop: &&Hop<'_>| hop.node == node && hop.order > superseding.order;
    let closed_at = evidence.model.conns.get(&old.conn)?.closed.map(|(_, at, _)| at);
    let arrival = evidence.received.iter().find(is_notice);
    let announcement = evidence.received.iter().filter(later).find(|hop| hop.is("LeaderAnnouncement", shard));
    let repair =
        announcement.filter(|hop| arrival.is_none_or(|arrival| hop.order < arrival.order)).map(|leads| {
            let holds = evidence
                .sent
                .iter()
                .filter(later)
                .any(|hop| hop.is("OpenConnections", shard) && hop.at == leads.at);
            format!(
                "; when the leader on node {} announced term {} at {}, the gateway {} its open connections \
             (OpenConnections)",
                leads.peer,
                leads.frame.number.unwrap_or_default(),
                Time(leads.at),
                if holds { "reported" } else { "did not report" }
            )
        });
    let notice = match (evidence.sent.iter().find(is_notice), arrival) {
        (None, _) => "no leader sent an Evicted frame".to_owned(),
        (Some(sent), _) if !sent.is_link_up => format!(
            "the Evicted frame of {} was discarded, because the link to node {node} was down",
            Time(sent.at)
        ),
        (Some(sent), None) => {
            format!("the Evicted frame of {} was lost on the link to node {node}", Time(sent.at))
        }
        (Some(_), Some(arrival)) => format!("an Evicted frame reached node {node} at {}", Time(arrival.at)),
    };
    let end = closed_at.map_or("stayed open".to_owned(), |at| format!("stayed open until {}", Time(at)));
    Some(format!(
        "{superseding} superseded connection {} at node {node}, which {end}: {notice}{}",
        old.conn,
        repair.unwrap_or_default()
    ))
}
