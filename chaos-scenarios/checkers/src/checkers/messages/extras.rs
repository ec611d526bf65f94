//! Checks that a session receives no unexplained duplicate, and no message from before its subscription.

use super::if_ordered;
use super::stability::UnstablePeriods;
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::{
    Conn, Delivery, DeliveryKind, Model, Publication, RecordIndex, SessionLifetime, SessionStart,
    SubscribedFilter, TAKEN_OVER,
};
use sim::history::{Packet, QoS};
use std::cell::LazyCell;

/// Exemptions:
/// - Runs that may lose acknowledged data, other brokers and federated architectures: MQTT allows them
///   further QoS 1 copies, and they acknowledge a message before they route it.
/// - Messages that their publisher sent again, and will messages, whose copies `WillSent` (checker 29)
///   counts.
/// - A QoS 1 message that was locked after its first copy. It then gets a new packet identifier.
/// - Copies with RETAIN, which `RetainHandling` (checker 28) counts.
/// - Topics that a shared subscription matches, because a group redelivers older messages. Topics that a
///   subscription of a possibly resumed earlier session matches.
/// - A resend after PUBACK, unless the old connection answered a later request and ended with 0x8E while
///   leaders, links and nodes were stable: the broker persists acknowledgements lazily. Only simulated runs
///   are timed exactly enough for this check.
pub(in crate::checkers) const NO_EXTRA_DELIVERY: Checker = Checker {
    number: 66,
    name: "NoExtraDelivery",
    statement: "a message that was published once is delivered once, not to a subscription requested after its acknowledgement, and not again after its PUBACK and an orderly takeover",
    clause: "MQTT-4.3.1-1, MQTT-3.8.4-1; ours",
    check: |model| if_ordered(model, first_extra),
};

fn first_extra(model: &Model<'_>) -> Option<Violation> {
    let stability = LazyCell::new(|| UnstablePeriods::new(model));
    model.sessions().find_map(|(session, subs, deliveries)| {
        deliveries.iter().filter(|delivery| !delivery.retained).find_map(|delivery| {
            let message = model.published.get(&delivery.tag?)?;
            let is_special =
                |sub: &SubscribedFilter<'_>| (sub.is_shared() || sub.carried) && sub.matches(&message.topic);
            let is_plain = is_judged!(model, "live deliveries",
                message.sent.len() > 1 || message.will_of.is_some() => "the message is a will or was resent",
                subs.iter().any(is_special) => "a shared or inherited subscription matches",
                model.is_unlocked_copy(session, delivery) => "the message was locked after its first copy",
            );
            match delivery.copy {
                DeliveryKind::First => {
                    predates_subscription(model, session, subs, message, delivery).filter(|_| is_plain)
                }
                DeliveryKind::Further { of } => is_plain.then(|| {
                    let what = format!(
                        "'{}' received {} on '{}' twice, although it was published once",
                        session.client_id, message.tag, message.topic
                    );
                    Violation::at(model, delivery.index, what)
                        .about(message.tag)
                        .after([of, message.first().index])
                }),
                DeliveryKind::Resend { of } => {
                    resent_after_takeover(model, &stability, session, delivery, of)
                }
            }
        })
    })
}

fn predates_subscription(
    model: &Model<'_>,
    session: &SessionLifetime<'_>,
    subs: &[SubscribedFilter<'_>],
    message: &Publication<'_>,
    delivery: &Delivery<'_>,
) -> Option<Violation> {
    let acknowledged = message.acknowledged?;
    // Checker 26 reports a delivery that no subscription matches.
    let earliest = subs.iter().find(|sub| sub.matches(&message.topic))?;
    let is_unknown_session = session.began == SessionStart::Perhaps;
    (acknowledged < earliest.requested && !is_unknown_session).then(|| {
        let what = format!(
            "'{}' received {} on '{}' as a live message, although it was acknowledged before the session subscribed to '{}'",
            session.client_id, message.tag, message.topic, earliest.options.filter
        );
        let causes = [message.first().index, acknowledged, earliest.requested];
        Violation::at(model, delivery.index, what).about(message.tag).after(causes)
    })
}

/// A message that was resent after a takeover, although the broker had read its PUBACK. That is wrong because
/// a takeover waits until every shard has committed the old connection's acknowledgements.
fn resent_after_takeover(
    model: &Model<'_>,
    stability: &UnstablePeriods,
    session: &SessionLifetime<'_>,
    resend: &Delivery<'_>,
    first: RecordIndex,
) -> Option<Violation> {
    let old = &model.conns[&model.record(first).kind.conn()?];
    let (dismissed, _) = old.dismissed.filter(|(_, disconnect)| disconnect.reason == TAKEN_OVER)?;
    let (acknowledged, _) = model.sent_on(old).find(|(index, packet)| {
        *index > first && matches!(packet, Packet::PubAck(ack) if ack.id == resend.publish.id)
    })?;
    // Judge only a single takeover, because a second CONNECT does not wait for one that is in progress.
    let is_next = model.by_client_id[session.client_id].windows(2).any(|pair| pair == [old.id, resend.conn]);
    let is_extra = resend.publish.qos == QoS::AtLeastOnce
        && is_next
        && was_read(model, old, acknowledged)
        && stability.holds(model.at(acknowledged), model.at(resend.index));
    is_extra.then(|| {
        let what = format!(
            "PUBLISH {} was resent to '{}' after a takeover, although the broker had read its PUBACK on {}",
            resend.publish.id, session.client_id, old.id
        );
        Violation::at(model, resend.index, what).about(resend.tag).after([first, acknowledged, dismissed])
    })
}

/// Whether the broker answered a request or a ping that the client sent after the record `sent`.
fn was_read(model: &Model<'_>, conn: &Conn<'_>, sent: RecordIndex) -> bool {
    let pings = model.sent_on(conn).filter(|(_, packet)| matches!(packet, Packet::PingReq));
    let answers = model.received_on(conn).filter(|(_, packet)| matches!(packet, Packet::PingResp));
    conn.alive_at > model.at(sent) || pings.zip(answers).any(|((ping, _), _)| ping > sent)
}
