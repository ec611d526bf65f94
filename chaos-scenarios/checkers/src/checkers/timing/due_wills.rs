//! The time at which a will message is due, as far as the clients' packets show it. Unlike the deadlines of
//! [`timers`](super::timers), this needs no exact times.

use crate::checkers::messages::has_ordered_topics;
use crate::model::availability::Impairment;
use crate::model::{Conn, LATE_DETACH, Model, Publication, RecordIndex};
use broker_core::auth::Action;
use broker_core::event::{Event, SessionEnd};
use broker_core::time::{Duration, Instant};
use sim::history::EventKind;

/// The time by which the broker must have published the will message of `conn`. `None` if the broker is not
/// required to publish it.
pub(in crate::checkers) fn due_at(
    model: &Model<'_>,
    will: &Publication<'_>,
    conn: &Conn<'_>,
) -> Option<Instant> {
    let accepted = conn.accepted()?;
    let (_, _, connect) = conn.connect?;
    let delay_s = connect.will.as_ref()?.delay_s;
    if conn.has_withdrawn_will() || model.faults.admin.is_banned(conn.id) {
        return None;
    }
    if model.may(conn, Action::Publish, &will.topic) != Some(true) {
        return None;
    }
    let delay = Duration::from_secs(delay_s.into());
    let margin =
        model.faults.clock_slack_between(conn.alive_at, model.faults.last_at) + Duration::from_secs(1);
    if let Some(deleted_at) = deleted_at(model, conn).filter(|_| delay_s > 0) {
        return Some(deleted_at + margin);
    }
    let when_calm = || {
        let soon = conn.closed?.1 + delay + margin;
        Some(conn.detached_at(&model.faults, soon)? + delay + margin)
    };
    let timed = when_calm().or_else(|| due_after_faults(model, conn, delay, margin));
    // A client that resumes its session before that time may have cancelled the will. Some other brokers also
    // cancel it at a Clean Start.
    let is_cancelled = |due_at: Instant| {
        model.rivals(conn).filter_map(|other| other.connect).any(|(sent, sent_at, connect)| {
            sent > accepted && sent_at <= due_at && !(connect.clean_start && has_ordered_topics(model))
        })
    };
    let timed = timed.filter(|due_at| delay_s == 0 || !is_cancelled(*due_at));
    let proven = proven_due(model, conn, delay_s).map(|index| model.at(index) + Duration::from_secs(1));
    timed.into_iter().chain(proven).min()
}

/// A record which proves that the will message of `conn` was due, whatever faults were active. A later
/// CONNACK shows that `conn` had ended \[MQTT-3.1.4-3\]. Without Session Present, it shows that the session
/// had ended too, and with it the will delay \[MQTT-3.1.2-8\]. The broker's `WillSent` and `SessionEnded`
/// events name no connection, so they count only until the client opens a second one.
fn proven_due(model: &Model<'_>, conn: &Conn<'_>, delay_s: u32) -> Option<RecordIndex> {
    let accepted = conn.accepted().filter(|_| has_ordered_topics(model))?;
    let is_later = |other: &&Conn<'_>| other.connect.is_some_and(|(sent, ..)| sent > accepted);
    let alone_until =
        model.rivals(conn).map(|other| other.opened).min().unwrap_or(model.history.records.len());
    let report = (accepted..alone_until).find(|index| {
        let EventKind::Broker { event, .. } = &model.record(*index).kind else { return false };
        match event {
            Event::WillSent { client_id }
            | Event::SessionEnded { client_id, why: SessionEnd::Expired | SessionEnd::ConnectionClosed } => {
                Some(&**client_id) == conn.client_id()
            }
            _ => false,
        }
    });
    if report.is_some() {
        return report;
    }
    if delay_s == 0 {
        return model.rivals(conn).filter(is_later).find_map(Conn::accepted);
    }
    let next =
        model.rivals(conn).filter(is_later).find(|other| other.accepted().is_some() && !other.resumed())?;
    // Any other CONNECT before that CONNACK may have resumed the session, and so cancelled the will message.
    let may_resume = |other: &Conn<'_>| {
        other.id != next.id
            && (other.unanswered() || other.accepted() > Some(conn.opened))
            && !other.is_abandoned_before(conn, &model.faults)
            && !((conn.taken_over_after(next.opened) || has_created_session(model, other, accepted))
                && was_attached_before(model, other, conn))
            && Some(other.opened) < next.accepted()
            && other.connect.is_some_and(|(.., connect)| !connect.clean_start)
    };
    next.accepted().filter(|_| !model.rivals(conn).any(may_resume))
}

/// Whether the gateway has reported a new session for `conn` before the record `until`. The client may have
/// missed that CONNACK.
fn has_created_session(model: &Model<'_>, conn: &Conn<'_>, until: RecordIndex) -> bool {
    (conn.opened..until).any(|index| match model.record(index).kind {
        EventKind::Broker { event: Event::Connected { conn: id, session_present, .. }, .. } => {
            id == conn.id && !session_present
        }
        _ => false,
    })
}

/// Whether the nodes have reported `earlier` as connected before `later`, while no node or link had failed. A
/// takeover then closes the old connection first, so the shard has attached them in this order.
fn was_attached_before(model: &Model<'_>, earlier: &Conn<'_>, later: &Conn<'_>) -> bool {
    let (Some(availability), Some(accepted)) = (model.availability(), later.accepted()) else { return false };
    let first =
        (earlier.opened.min(later.opened)..accepted).find_map(|index| match model.record(index).kind {
            EventKind::Broker { event: Event::Connected { conn, .. }, .. }
                if [earlier.id, later.id].contains(&conn) =>
            {
                Some(conn)
            }
            _ => None,
        });
    first == Some(earlier.id)
        && !availability.impaired(later.opened_at, model.at(accepted)).any(Impairment::is_total)
}

/// The time by which all shards knew that the operator had deleted the session of `conn`, which ends the will
/// delay. `None` if the client may have resumed the session before.
fn deleted_at(model: &Model<'_>, conn: &Conn<'_>) -> Option<Instant> {
    let (answered, at) = model.faults.certain_deletion(conn, RecordIndex::MAX)?.acknowledged()?;
    let mut others = model.conns_of(conn.client_id()?);
    let may_resume = |other: &Conn<'_>| {
        let is_earlier = other.accepted().is_some_and(|accepted| accepted < conn.opened);
        other.id != conn.id && other.opened < answered && !is_earlier
    };
    model.faults.caught_up_at(at).filter(|_| !others.any(may_resume))
}

/// The deadline for publishing the will message of `conn` in a run with faults. A node that is down publishes
/// nothing. After its restart, it publishes the overdue wills at once.
fn due_after_faults(
    model: &Model<'_>,
    conn: &Conn<'_>,
    delay: Duration,
    margin: Duration,
) -> Option<Instant> {
    let settled_at = conn.settled_at(&model.faults)?;
    let last_down = model.faults.downs.last().map(|down| down.index);
    let up_again =
        model.faults.ups.iter().rev().find(|(index, _)| last_down.is_none_or(|down| *index > down));
    let up_at = up_again.map(|(index, _)| model.at(*index))?;
    let orderly = model.faults.downs.is_empty() && !model.faults.is_cluster();
    let late = if orderly || delay == Duration::ZERO { Duration::ZERO } else { LATE_DETACH };
    Some(settled_at.max(up_at) + delay + late + margin)
}
