//! Required and forbidden retransmissions (checkers 8 to 11).

use super::delivery::HAS_REASON;
use super::messages::has_ordered_topics;
use super::{Checker, NOT_AT_REST, Verdict, Violation, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::availability::NEVER;
use crate::model::{Conn, Delivery, DeliveryKind, Model, Publication, RecordIndex, SessionLifetime};
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use sim::history::{EventKind, MessageId, Packet, Publish, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - A missing resend is reported only on a session's last connection, and only if that is idle at the end.
///   An earlier connection may have closed before the resend.
/// - A message that the client answered on the new connection before its resend, or that has a recorded drop
///   reason.
/// - A resend with a new packet identifier may be a separate copy, if the session got the message more than
///   once or has a shared subscription, or if the publisher resent the message.
/// - Order is compared only within one topic and QoS, as MQTT defines it.
pub(super) const RESEND_UNACKED: Checker = Checker {
    number: 8,
    name: "ResendUnacked",
    statement: "after a reconnect, unacknowledged messages are resent with the same identifier, with DUP=1 and in the original order",
    clause: "MQTT-4.4.0-1, MQTT-3.3.1-1",
    check: |model| if_durable(model, || resend_unacked(model, |_| true)),
};

/// Exemptions:
/// - A PUBLISH without DUP, after the client has acknowledged that packet identifier.
/// - A further PUBREL after a further PUBREC.
pub(super) const NO_OTHER_RESEND: Checker = Checker {
    number: 9,
    name: "NoOtherResend",
    statement: "no packet is resent within one connection",
    clause: "MQTT-4.4.0-1",
    check: |model| Verdict::first(model.conns.values().find_map(|conn| no_other_resend(model, conn))),
};

/// Exemptions:
/// - Messages for a resumed session that may first have been sent to another connection with the same client
///   identifier. These were published before all shards had learned that the other connection had ended.
/// - Duplicate deliveries.
pub(super) const DUP_NOT_PROPAGATED: Checker = Checker {
    number: 10,
    name: "DupNotPropagated",
    statement: "the publisher's DUP flag never reaches a subscriber",
    clause: "MQTT-3.3.1-3",
    check: |model| {
        Verdict::first(first_with_dup(model, |message| message.sent.iter().any(|sending| sending.dup)))
    },
};

/// Exemptions:
/// - The exemptions of `DupNotPropagated` (checker 10). They do not apply to QoS 0.
pub(super) const FIRST_SEND_DUP0: Checker = Checker {
    number: 11,
    name: "FirstSendDup0",
    statement: "a first transmission has DUP=0, and so has every QoS 0 message",
    clause: "MQTT-4.3.2-2, MQTT-4.3.3-2, MQTT-3.3.1-2",
    check: |model| Verdict::first(dup_at_most_once(model).or_else(|| first_with_dup(model, |_| true))),
};

/// A delivery that the client has not acknowledged.
#[derive(Clone, Copy)]
struct UnackedDelivery<'a> {
    /// The history record of the message's latest arrival at the client.
    index: RecordIndex,
    /// The history record of the message's first arrival, which fixes its place in the resend order even if
    /// an acknowledgement is lost.
    first: RecordIndex,
    publish: &'a Publish,
    tag: MessageId,
}

/// The first unacknowledged message that was not correctly resent after a reconnect. `concerned` selects the
/// messages to check.
pub(super) fn resend_unacked(model: &Model<'_>, concerned: impl Fn(MessageId) -> bool) -> Option<Violation> {
    model.lifetimes.iter().find_map(|lifetime| {
        let mut unanswered: Vec<UnackedDelivery<'_>> = Vec::new();
        let mut firsts: BTreeMap<(u16, MessageId), RecordIndex> = BTreeMap::new();
        for (position, id) in lifetime.conns.iter().enumerate() {
            let conn = &model.conns[id];
            if position > 0
                && let Some(violation) = resends_on(model, lifetime, conn, &unanswered, &concerned)
            {
                return Some(violation);
            }
            note_deliveries(model, conn, &mut unanswered, &mut firsts);
        }
        None
    })
}

/// Adds the deliveries of `conn` to `unanswered`, and removes those that its client acknowledged.
fn note_deliveries<'a>(
    model: &Model<'a>,
    conn: &Conn<'a>,
    unanswered: &mut Vec<UnackedDelivery<'a>>,
    firsts: &mut BTreeMap<(u16, MessageId), RecordIndex>,
) {
    for &index in &conn.indexes {
        match &model.record(index).kind {
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos != QoS::AtMostOnce =>
            {
                let known = unanswered
                    .iter()
                    .any(|open| open.publish.id == publish.id && Some(open.tag) == publish.tag());
                if let (Some(tag), false) = (publish.tag(), known) {
                    let first = *firsts.entry((publish.id, tag)).or_insert(index);
                    unanswered.push(UnackedDelivery { index, first, publish, tag });
                }
            }
            EventKind::Sent {
                packet: Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack),
                ..
            } => {
                unanswered.retain(|open| open.publish.id != ack.id);
            }
            _ => {}
        }
    }
}

/// Judges the resends on a connection that resumed a session with `unanswered` deliveries.
fn resends_on(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    conn: &Conn<'_>,
    unanswered: &[UnackedDelivery<'_>],
    concerned: &impl Fn(MessageId) -> bool,
) -> Option<Violation> {
    let accepted = conn.accepted()?;
    let mut answered_early: BTreeSet<u16> = BTreeSet::new();
    let mut again: BTreeSet<RecordIndex> = BTreeSet::new();
    let mut last: BTreeMap<(&str, QoS), &UnackedDelivery<'_>> = BTreeMap::new();
    for &index in &conn.indexes {
        let publish = match &model.record(index).kind {
            EventKind::Received { packet: Packet::Publish(publish), .. } => publish,
            EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubRec(ack), .. } => {
                answered_early.insert(ack.id);
                continue;
            }
            _ => continue,
        };
        let fits = |open: &&UnackedDelivery<'_>| {
            publish.tag() == Some(open.tag) && publish.retain == open.publish.retain && open.index < accepted
        };
        let Some(open) = unanswered.iter().filter(|open| concerned(open.tag)).find(fits) else { continue };
        if again.contains(&open.index)
            || (publish.id != open.publish.id && has_several_routes(model, lifetime, open))
        {
            continue;
        }
        let wrong = if publish.id != open.publish.id {
            Some(format!(
                "was resent as PUBLISH {}, although PUBLISH {} was unacknowledged",
                publish.id, open.publish.id
            ))
        } else if !publish.dup {
            Some(format!("was resent as PUBLISH {} without DUP", publish.id))
        } else {
            let key = (&open.publish.topic[..], open.publish.qos);
            let before = last.insert(key, open).filter(|before| before.first > open.first);
            before.map(|before| format!("was sent again after {}, which it preceded", before.tag))
        };
        if let Some(wrong) = wrong {
            let violation = Violation::at(model, index, format!("{} {wrong}", open.tag)).about(open.tag);
            return Some(violation.after([open.index, accepted]));
        }
        again.insert(open.index);
    }
    let forgotten =
        unanswered.iter().filter(|open| concerned(open.tag) && open.index < accepted).find(|open| {
            let is_missing = !again.contains(&open.index);
            is_judged!(model, "unacknowledged deliveries at a reconnect",
                is_missing && answered_early.contains(&open.publish.id) => "the client acknowledged first",
                is_missing && lifetime.conns.last() != Some(&conn.id) => "the connection may have ended first",
                is_missing && !lifetime.at_rest => NOT_AT_REST,
                is_missing && model.reasons(lifetime.client_id, open.tag).next().is_some() => HAS_REASON,
            ) && is_missing
        })?;
    let what = format!(
        "{} was unacknowledged, but PUBLISH {} was not resent after the reconnect",
        forgotten.tag, forgotten.publish.id
    );
    Some(Violation::at(model, forgotten.index, what).about(forgotten.tag).after([accepted]))
}

/// Whether a message may reach the session in several copies at once, each with its own packet identifier.
fn has_several_routes(model: &Model<'_>, lifetime: &SessionLifetime<'_>, open: &UnackedDelivery<'_>) -> bool {
    let copies = model
        .deliveries_of(lifetime.no)
        .iter()
        .filter(|delivery| delivery.tag == Some(open.tag) && delivery.begins());
    let shared = model.subs_of(lifetime.no).iter().any(crate::model::SubscribedFilter::is_shared);
    let republished = model.published.get(&open.tag).is_some_and(Publication::was_resent);
    copies.count() > 1 || shared || republished
}

fn no_other_resend(model: &Model<'_>, conn: &Conn<'_>) -> Option<Violation> {
    // For each identifier: the last message sent with it, and whether the client has answered that
    // message on this connection.
    let mut sent: BTreeMap<u16, (Option<MessageId>, RecordIndex, bool)> = BTreeMap::new();
    let mut released: BTreeMap<u16, RecordIndex> = BTreeMap::new();
    for &index in &conn.indexes {
        match &model.record(index).kind {
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos != QoS::AtMostOnce =>
            {
                model.cases.judged("QoS 1 and 2 deliveries");
                let tag = publish.tag();
                if let Some((before, first, answered)) = sent.get(&publish.id)
                    && *before == tag
                    && tag.is_some()
                    && (publish.dup || !answered)
                {
                    let what = format!("PUBLISH {} was sent twice on one connection", publish.id);
                    return Some(Violation::at(model, index, what).about(tag).after([*first]));
                }
                sent.insert(publish.id, (tag, index, false));
                released.remove(&publish.id);
            }
            EventKind::Received { packet: Packet::PubRel(ack), .. } => {
                if let Some(first) = released.insert(ack.id, index) {
                    let what = format!("PUBREL {} was sent twice on one connection", ack.id);
                    let tag = sent.get(&ack.id).and_then(|(tag, _, _)| *tag);
                    return Some(Violation::at(model, index, what).about(tag).after([first]));
                }
            }
            EventKind::Sent {
                packet: Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack),
                ..
            } => {
                // The broker answers every PUBREC with a PUBREL, even if the packet identifier is unknown,
                // because MQTT 3.1.1 has no reason code for that error.
                if matches!(&model.record(index).kind, EventKind::Sent { packet: Packet::PubRec(_), .. }) {
                    released.remove(&ack.id);
                }
                if let Some((_, _, answered)) = sent.get_mut(&ack.id) {
                    *answered = true;
                }
            }
            _ => {}
        }
    }
    None
}

/// Finds a first transmission that has DUP set. Checks only messages that no other connection can have been
/// sent. `concerned` picks the messages.
fn first_with_dup(model: &Model<'_>, concerned: impl Fn(&Publication<'_>) -> bool) -> Option<Violation> {
    let mut exclusive: BTreeMap<ConnId, Instant> = BTreeMap::new();
    let deliveries =
        model.deliveries.iter().flatten().filter(|delivery| delivery.copy == DeliveryKind::First);
    for delivery in deliveries.filter(|it| it.publish.dup || it.publish.qos != QoS::AtMostOnce) {
        let Some(message) = delivery.tag.and_then(|tag| model.published.get(&tag)) else { continue };
        let accepted = accepted(model, delivery.conn);
        let mut exclusive_from = || {
            let conn = &model.conns[&delivery.conn];
            *exclusive.entry(conn.id).or_insert_with(|| exclusive_from(model, conn))
        };
        let is_judged = concerned(message)
            && is_judged!(model, "first deliveries",
                model.at(message.first().index) < exclusive_from()
                    => "an earlier connection may have been sent the message",
            );
        if is_judged && delivery.publish.dup {
            let what = format!("{} had DUP set on its first transmission", message.tag);
            let sent = message.sent.iter().map(|sending| sending.index);
            return Some(
                Violation::at(model, delivery.index, what).about(message.tag).after(sent).after(accepted),
            );
        }
    }
    None
}

/// The time from which a new message for the session of `conn` cannot have been sent to another connection.
fn exclusive_from(model: &Model<'_>, conn: &Conn<'_>) -> Instant {
    let Some(accepted) = conn.accepted() else { return NEVER };
    let namesakes = conn.client_id().into_iter().flat_map(|id| &model.by_client_id[id]);
    let namesakes = namesakes.map(|id| &model.conns[id]);
    let mut earlier = namesakes.filter(|other| other.id != conn.id && other.opened < accepted).peekable();
    if !conn.resumed() && (earlier.peek().is_none() || has_ordered_topics(model)) {
        return Instant::ZERO;
    }
    let caught_up_at = model.faults.caught_up_at(model.at(accepted)).unwrap_or(NEVER);
    let announced_at = |node, at| model.announced_at(node, at).unwrap_or(NEVER);
    let mut detached = earlier.map(|other| other.detached_at(&model.faults, other.closed?.1));
    let offline_at = detached.try_fold(Instant::ZERO, |latest, at| Some(latest.max(at?)));
    let offline_at = offline_at.map_or(NEVER, |at| announced_at(conn.node, at));
    caught_up_at.min(announced_at(conn.node, model.at(accepted))).min(offline_at)
}

fn dup_at_most_once(model: &Model<'_>) -> Option<Violation> {
    let wrong = |delivery: &&Delivery<'_>| delivery.publish.dup && delivery.publish.qos == QoS::AtMostOnce;
    let delivery = model.deliveries.iter().flatten().find(wrong)?;
    let what = "a PUBLISH with QoS 0 had DUP set".to_owned();
    Some(Violation::at(model, delivery.index, what).about(delivery.tag))
}

fn accepted(model: &Model<'_>, conn: ConnId) -> Option<RecordIndex> {
    model.conns[&conn].accepted()
}
