//! Checks that commands close their connections, and deliver or remove their messages.

use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::checkers::delivery::HAS_REASON;
use crate::model::admin::{AdminRequest, BANNED, SkippedMessage};
use crate::model::{Conn, FaultWindow, Model, RecordIndex};
use broker_core::TopicName;
use broker_core::event::DropReason;
use broker_core::internal::admin::browse::RECONNECT_TIME_S;
use broker_core::time::Instant;
use sim::history::{AdminEvent, EventKind, QoS};

/// The reason code Use Another Server.
const REDIRECTED: u8 = 0x9C;

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    let admin = &model.faults.admin;
    let mut closes = admin.closes.iter();
    closes
        .find_map(|&(conn, index, at, reason)| not_closed(model, &model.conns[&conn], (index, at), reason))
        .or_else(|| model.conns.values().find_map(|conn| outlives_session(model, conn)))
        .or_else(|| admin.requests.iter().find_map(|request| misdelivered(model, request)))
        .or_else(|| harmful_candidate(model))
        .or_else(|| admin.skips.iter().find_map(|skip| not_skipped(model, skip)))
}

/// Checks that no connection gets a message that was skipped before it opened.
fn not_skipped(model: &Model<'_>, skip: &SkippedMessage<'_>) -> Option<Violation> {
    let request = model.faults.admin.requests.iter().find(|request| request.fault == skip.fault)?;
    let ((answered, _), message) = (request.acknowledged()?, model.published.get(&skip.tag)?);
    let is_locked = |(_, reason)| reason == DropReason::NotAuthorized;
    is_judged!(model, "skipped messages",
        message.retain || (message.qos != QoS::ExactlyOnce && message.sent.len() > 1)
            => "the message may be queued again",
        model.reasons(skip.client_id, skip.tag).any(is_locked) => "the message was locked",
    )
    .then_some(())?;
    let sessions = model.sessions().filter(|(lifetime, ..)| lifetime.client_id == skip.client_id);
    let mut deliveries = sessions.flat_map(|(.., deliveries)| deliveries);
    let late = deliveries.find(|it| it.tag == Some(skip.tag) && model.conns[&it.conn].opened > answered)?;
    let what = format!("{} was skipped, but reached a later connection of '{}'", skip.tag, skip.client_id);
    Some(Violation::at(model, late.index, what).about(skip.tag).after([skip.index, answered]))
}

/// Checks that a reconnect would neither end the session of a candidate for balancing, nor publish its will.
fn harmful_candidate(model: &Model<'_>) -> Option<Violation> {
    model.history.records.iter().enumerate().find_map(|(index, record)| {
        let EventKind::Admin(event) = &record.kind else { return None };
        let AdminEvent::Movable { conn } = **event else { return None };
        let (sent, _, connect) = model.conns.get(&conn)?.connect?;
        model.cases.judged("candidates for balancing");
        let harm = if connect.session_expiry_s < RECONNECT_TIME_S {
            "end its session"
        } else {
            connect
                .will
                .as_ref()
                .filter(|will| will.delay_s < RECONNECT_TIME_S)
                .map(|_| "publish its will")?
        };
        let what = format!("connection {conn} is a candidate for balancing, but a reconnect can {harm}");
        Some(Violation::at(model, index, what).after([sent]))
    })
}

/// Checks a kick, a ban or a redirect of `conn`.
fn not_closed(
    model: &Model<'_>,
    conn: &Conn<'_>,
    (index, at): (RecordIndex, Instant),
    reason: u8,
) -> Option<Violation> {
    let kind = match reason {
        REDIRECTED => "redirects",
        BANNED => "bans",
        _ => "kicks",
    };
    let faults = &model.faults;
    if !is_judged!(model, kind, may_not_notice(model, conn) => "the client may not have noticed the close") {
        return None;
    }
    let code = conn.dismissed.map(|(_, sent)| sent.reason);
    let problem = if conn.closed.is_none() && faults.end.is_some() {
        "stayed open".to_owned()
    } else if conn.alive_at > at {
        "answered a later request".to_owned()
    } else if reason == REDIRECTED {
        unacknowledged(model, conn)?
    } else {
        format!("ended with 0x{:02X}", code.filter(|code| *code != reason)?)
    };
    let what = format!("the operator closed connection {} with 0x{reason:02X}, but it {problem}", conn.id);
    Some(Violation { client: Some(conn.client), conn: Some(conn.id), ..Violation::at(model, index, what) })
}

fn may_not_notice(model: &Model<'_>, conn: &Conn<'_>) -> bool {
    let faults = &model.faults;
    conn.closed.is_none()
        && (faults.half_open(conn.client, conn.opened_at, faults.last_at)
            || !faults.is_up_throughout(conn.node, conn.opened_at, faults.last_at))
}

/// Describes a publish that the broker delivered, but did not acknowledge before it redirected `conn`.
fn unacknowledged(model: &Model<'_>, conn: &Conn<'_>) -> Option<String> {
    let (closed, _) = conn.dismissed.filter(|(_, sent)| sent.reason == REDIRECTED)?;
    if conn.kept_until < model.at(closed) || model.faults.windows.iter().any(FaultWindow::changes_membership)
    {
        return None;
    }
    let unanswered = model.published.values().find(|message| {
        let resent = message.sent.get(1).map_or(RecordIndex::MAX, |sending| sending.index);
        let mut deliveries = model.deliveries.iter().flatten();
        message.first().conn == conn.id
            && message.first().id != 0
            && message.acknowledged.or(message.refused.map(|(index, _)| index)).is_none_or(|it| it > closed)
            && deliveries.any(|delivery| delivery.tag == Some(message.tag) && delivery.index < resent)
    })?;
    Some(format!("did not acknowledge {}, which the broker had accepted", unanswered.tag))
}

/// Checks that `conn` was closed if its session was deleted.
fn outlives_session(model: &Model<'_>, conn: &Conn<'_>) -> Option<Violation> {
    let faults = &model.faults;
    let deletion = faults.certain_deletion(conn, RecordIndex::MAX).filter(|it| conn.open_at(it.submitted))?;
    let (answered, answered_at) = deletion.acknowledged()?;
    let due_at = faults.caught_up_at(answered_at);
    let is_judged = is_judged!(model, "connections of deleted sessions",
        may_not_notice(model, conn) => "the client may not have noticed the close",
        due_at.is_none() && conn.closed.is_none() => "the cluster had faults until the end",
    );
    let is_open = due_at.is_some_and(|due_at| conn.alive_at > due_at)
        || (conn.closed.is_none() && matches!(model.history.records.last()?.kind, EventKind::End { .. }));
    (is_judged && is_open).then(|| {
        let what = format!("connection {} stayed open after the command to {}", conn.id, deletion.command);
        let violation = Violation::at(model, answered, what).after([deletion.submitted]);
        Violation { client: Some(conn.client), conn: Some(conn.id), ..violation }
    })
}

/// Checks the deliveries of a message that the operator published.
fn misdelivered(model: &Model<'_>, request: &AdminRequest<'_>) -> Option<Violation> {
    let message = request.message()?;
    let (tag, topic) = (message.tag?, TopicName::parse(message.topic.into()).ok()?);
    model.sessions().find_map(|(lifetime, subs, _)| {
        let copies = || model.distinct_deliveries(lifetime).filter(|one| one.tag == Some(tag));
        let matching = || subs.iter().filter(|sub| sub.matches(&topic));
        let is_expected = |(answered, _)| {
            let plain = matching().filter(|sub| !sub.is_shared());
            let granted =
                plain.filter_map(|sub| model.surely(lifetime.no, sub, request.submitted, answered)).max();
            granted.is_some_and(|granted| {
                is_judged!(model, "messages of the operator",
                    granted.min(message.qos) == QoS::AtMostOnce => "the delivery has QoS 0",
                    !lifetime.at_rest => crate::checkers::NOT_AT_REST,
                    !model.may_always_read(lifetime.client_id, &topic) => "the message may be forbidden",
                    model.reasons(lifetime.client_id, tag).next().is_some() => HAS_REASON,
                )
            })
        };
        let live_max = 1 + matching().filter(|sub| sub.is_shared()).count();
        let (index, problem) = if request.is_ineffective() {
            (copies().next()?.index, "was refused, but reached")
        } else if let Some(extra) = copies().filter(|one| !one.retained).nth(live_max) {
            (extra.index, "was published once, but repeatedly reached")
        } else {
            let (answered, _) =
                request.acknowledged().filter(|it| is_expected(*it) && copies().next().is_none())?;
            (answered, "was acknowledged, but did not reach")
        };
        let what = format!("the operator's message on '{topic}' {problem} '{}'", lifetime.client_id);
        Some(Violation::at(model, index, what).after([request.submitted]))
    })
}
