//! Finds the messages that never arrive, although their subscriber has had time to receive its whole queue.
//! This is part of the `DeliveredInTime` checker (number 70).

use super::expected_wills::{WILL_DELIVERY, expected_wills};
use super::{drained_at, seconds};
use crate::checkers::Violation;
use crate::model::availability::Availability;
use crate::model::{Model, Publication, RecordIndex, SessionLifetime};
use broker_core::auth::Action;
use broker_core::time::Instant;
use sim::history::{MessageId, QoS};
use std::collections::BTreeSet;

/// A message that the broker has accepted between two records.
pub(super) struct AcceptedMessage<'m, 'a> {
    message: &'m Publication<'a>,
    from: RecordIndex,
    until: RecordIndex,
}

/// The acknowledged publishes and the owed will messages with QoS 1 or 2, ordered by
/// [`AcceptedMessage::until`].
pub(super) fn accepted<'m, 'a>(model: &'m Model<'a>) -> Vec<AcceptedMessage<'m, 'a>> {
    let wills = expected_wills(model);
    let reliable = model.published.values().filter(|it| it.qos != QoS::AtMostOnce && it.refused.is_none());
    let accepted = reliable.filter_map(|message| {
        let (from, until) = match wills.get(&message.tag) {
            Some(will) => (model.index_at(will.earliest), model.index_at(will.latest)),
            None => (message.first().index, message.acknowledged?),
        };
        Some(AcceptedMessage { message, from, until })
    });
    let mut accepted: Vec<_> = accepted.collect();
    accepted.sort_unstable_by_key(|it| (it.until, it.message.tag));
    accepted
}

pub(super) fn missing_delivery(
    model: &Model<'_>,
    availability: &Availability,
    accepted: &[AcceptedMessage<'_, '_>],
    session: &SessionLifetime<'_>,
) -> Option<Violation> {
    let subscribed = model.subs_of(session.no).first()?.requested;
    let received: BTreeSet<MessageId> =
        model.deliveries_of(session.no).iter().filter_map(|it| it.tag).collect();
    let later = &accepted[accepted.partition_point(|it| it.until < subscribed)..];
    // Deadlines do not decrease, so the previous deadline rules out most messages cheaply.
    let mut due_at = Instant::ZERO;
    for candidate in later.iter().filter(|it| !received.contains(&it.message.tag)) {
        let (message, accepted_at) = (candidate.message, model.at(candidate.until));
        if !is_expected(model, session, candidate, due_at.max(accepted_at)) {
            continue;
        }
        let end =
            Some(model.faults.last_at).filter(|end| session.at_rest && accepted_at + WILL_DELIVERY <= *end);
        due_at = drained_at(model, availability, session, accepted_at).or(end)?;
        if is_expected(model, session, candidate, due_at) {
            let conn = model.conn_before(session, model.index_at(due_at))?;
            let what = format!(
                "{} on '{}' never reached the idle subscriber '{}' at node {}; it was {} by {} and due at {}",
                message.tag,
                message.topic,
                session.client_id,
                conn.node,
                if message.will_of.is_some() { "a will to be published" } else { "accepted" },
                seconds(accepted_at),
                seconds(due_at),
            );
            let violation = Violation::at(model, conn.accepted()?, what).about(message.tag);
            return Some(Violation {
                at: due_at,
                ..violation.after([message.first().index]).after(message.acknowledged)
            });
        }
    }
    None
}

/// Whether the broker still had to deliver the message to `session` at the time `at`.
fn is_expected(
    model: &Model<'_>,
    session: &SessionLifetime<'_>,
    accepted: &AcceptedMessage<'_, '_>,
    at: Instant,
) -> bool {
    let (&AcceptedMessage { message, from, until }, subs) = (accepted, model.subs_of(session.no));
    let is_subscribed =
        subs.iter().filter(|sub| !sub.is_shared() && sub.matches(&message.topic)).any(|sub| {
            let is_own = message.client_id == Some(session.client_id)
                && subs.iter().any(|other| other.options.no_local && other.filter == sub.filter);
            // A will message can reach the shard of its topic long after it was published.
            let routed = if message.will_of.is_some() { model.index_at(at) } else { until };
            !is_own
                && sub.unsubscribing.is_none_or(|index| at < model.at(index))
                && model.granted_between(session.no, sub, from, routed) > Some(QoS::AtMostOnce)
        });
    let may = |conn, action| model.may(&model.conns[conn], action, &message.topic) == Some(true);
    is_subscribed
        && !model.may_have_expired(message, at)
        && !model.was_dropped_while_alive(session, message.tag)
        && session.conns.iter().all(|conn| may(conn, Action::Subscribe))
        // An owed will was either permitted throughout, or has reached another client.
        && (message.will_of.is_some() || message.sent.iter().all(|sending| may(&sending.conn, Action::Publish)))
}
