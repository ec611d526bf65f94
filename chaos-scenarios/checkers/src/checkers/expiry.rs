//! Checks the Message Expiry Interval (checkers 31 and 32).

use super::{Checker, Verdict, Violation, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::{Conn, Delivery, DeliveryKind, Model, Publication, SessionLifetime};
use broker_core::internal::annotation::RECORDING_ID;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, Packet};

/// Exemptions:
/// - Times may be off by the clock drift plus 1 s. In a simulation without recent faults, the normal network
///   and disk delay replaces the 1 s. MQTT 3.1.1 forwards no expiry interval.
/// - A message's waiting time counts from its acknowledgement; messages without one are not judged. It ends
///   at the subscriber's CONNECT, or at the delivery if the run was simulated, no fault was active and the
///   connection had no backlog.
/// - The waiting time is not checked for duplicates, for topics that a shared subscription matches, or for
///   messages that may have been sent on another connection of the client. Their expiry interval must still
///   not grow, nor shrink too much.
/// - The interval may shrink by the time since the message was first sent (for a will message: since its
///   CONNECT), plus 2 s and twice the clock error up to the delivery.
/// - The waiting time of a delivery to a recording subscription, whose messages do not expire.
pub(super) const MESSAGE_EXPIRY: Checker = Checker {
    number: 31,
    name: "MessageExpiry",
    statement: "an expired message whose delivery has not begun is dropped, and the forwarded interval is \
                reduced by the waiting time",
    clause: "MQTT-3.3.2-5, MQTT-3.3.2-6",
    check: |model| {
        Verdict::first(model.lifetimes.iter().find_map(|lifetime| message_expiry(model, lifetime)))
    },
};

/// Exemptions:
/// - The exemptions of `PubrelResent` and `ResendUnacked` (checkers 7 and 8).
pub(super) const NO_EXPIRY_INFLIGHT: Checker = Checker {
    number: 32,
    name: "NoExpiryInflight",
    statement: "a delivery that has begun is completed, even if its message expires meanwhile",
    clause: "MQTT-4.3.3-7, MQTT-4.3.3-13",
    check: |model| {
        let expires = |tag| model.published.get(&tag).is_some_and(|message| message.expiry_s.is_some());
        if_durable(model, || {
            super::qos2::unfinished(model, expires).or_else(|| super::resend::resend_unacked(model, expires))
        })
    },
};

/// The tolerance for scheduling jitter, and for the lag of a new leader's clock.
const MARGIN: Duration = Duration::from_secs(1);

/// A client that receives fewer bytes than this within [`MARGIN`] has no backlog in its connection.
const BACKLOG_BYTES: usize = 16 << 10;

fn message_expiry(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    for delivery in model.deliveries_of(lifetime.no) {
        let Some(message) = delivery.tag.and_then(|tag| model.published.get(&tag)) else { continue };
        let Some(expiry_s) = message.expiry_s else { continue };
        let conn = &model.conns[&delivery.conn];
        let violation = |what: String| {
            let sent = message.sent.iter().map(|sending| sending.index);
            let violation = Violation::at(model, delivery.index, what).about(message.tag);
            violation.after(sent).after(message.acknowledged).after(conn.accepted())
        };
        // MQTT 3.1.1 has no expiry interval.
        if conn.is_v5() {
            match delivery.publish.expiry_s {
                None => return Some(violation(format!("{} lost its expiry interval", message.tag))),
                Some(left_s) if left_s > expiry_s => {
                    return Some(violation(format!(
                        "{} had an expiry interval of {expiry_s} s and was delivered with {left_s} s",
                        message.tag
                    )));
                }
                Some(left_s) => {
                    let at = model.at(delivery.index);
                    if u64::from(expiry_s - left_s) > model.greatest_age(message, at).as_secs() {
                        let age_s = at.saturating_since(model.at(message.first().index)).as_secs_f64();
                        return Some(violation(format!(
                            "the Message Expiry Interval of {} shrank from {expiry_s} s to {left_s} s \
                             within {age_s:.1} s",
                            message.tag
                        )));
                    }
                }
            }
        }
        if delivery.publish.subscription_ids.contains(&RECORDING_ID) {
            continue;
        }
        let waited = waited(model, lifetime, message, delivery, conn);
        let (sent_at, delivered_at) = (model.at(message.first().index), model.at(delivery.index));
        // Expiry intervals count whole seconds, so a wait of less than a second has no visible effect.
        let may_have_waited = delivered_at >= sent_at + Duration::from_secs(1);
        is_judged!(model, "deliveries with an expiry",
            waited.is_none() && may_have_waited => "the message's time in the queue is unknown",
        );
        let Some(waited) = waited else { continue };
        let is_exact = model.faults.has_exact_timing() && !model.faults.disturbed(sent_at, delivered_at);
        let margin = if is_exact { model.faults.healthy_delay().min(MARGIN) } else { MARGIN };
        let slack = model.faults.clock_skew_between(sent_at, delivered_at) + margin;
        if waited > Duration::from_secs(expiry_s.into()) + slack {
            let waited_s = waited.as_secs_f64();
            return Some(violation(format!(
                "{} had an expiry interval of {expiry_s} s and was first delivered after {waited_s:.1} s",
                message.tag
            )));
        }
        let left_s = delivery.publish.expiry_s.unwrap_or(0);
        let whole_s = waited.saturating_sub(slack).as_secs();
        if conn.is_v5() && u64::from(left_s) + whole_s > u64::from(expiry_s) {
            let waited_s = waited.as_secs_f64();
            return Some(violation(format!(
                "{} waited {waited_s:.1} s of {expiry_s} s and was sent with {left_s} s left",
                message.tag
            )));
        }
    }
    None
}

/// How long a message surely waited in the broker before it was sent on the connection of
/// `delivery`. `None` if the message may have been sent on an earlier connection: after that it
/// does not expire.
fn waited(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    message: &Publication<'_>,
    delivery: &Delivery<'_>,
    conn: &Conn<'_>,
) -> Option<Duration> {
    let accepted_at = model.at(message.acknowledged?);
    let (asked, asked_at, _) = conn.connect?;
    // A message of a shared subscription may have been sent to another member before. A retained
    // message is judged like a queued one.
    let shared = model.subs_of(lifetime.no).iter().any(|sub| sub.is_shared() && sub.matches(&message.topic));
    // Include connections without a CONNACK: the broker may have accepted one and sent the message there.
    let list = model.conns_of(lifetime.client_id);
    let sent_at = model.at(message.first().index);
    let earlier_conn = list.filter(|other| other.id != conn.id).any(|other| {
        !ended_before(model, other, sent_at)
            && other.connect.is_some_and(|(index, _, _)| index < delivery.index)
    });
    if delivery.copy != DeliveryKind::First || shared || earlier_conn {
        return None;
    }
    let until_connect = (message.acknowledged? < asked).then(|| asked_at.saturating_since(accepted_at));
    until_connect.max(until_transmission(model, conn, delivery, accepted_at))
}

/// The minimum time from `from` until the broker sent `delivery`. `None` if a fault or a backlog may have
/// delayed the packet in transit.
fn until_transmission(
    model: &Model<'_>,
    conn: &Conn<'_>,
    delivery: &Delivery<'_>,
    from: Instant,
) -> Option<Duration> {
    let (faults, at) = (&model.faults, model.at(delivery.index));
    let waited = at.saturating_since(from).checked_sub(faults.healthy_delay())?;
    let is_faultless = faults.has_exact_timing() && faults.calm(from, at);
    let earlier = conn.indexes[..conn.indexes.partition_point(|index| *index <= delivery.index)].iter().rev();
    let recent = earlier.map(|index| model.record(*index)).take_while(|record| record.at + MARGIN >= at);
    let sizes = recent.map(|record| match &record.kind {
        EventKind::Received { packet: Packet::Publish(publish), .. } => {
            publish.topic.len() + publish.payload.len()
        }
        _ => 0,
    });
    (is_faultless && sizes.sum::<usize>() < BACKLOG_BYTES).then_some(waited)
}

/// Whether the broker had surely noticed the end of `conn` before `at`.
fn ended_before(model: &Model<'_>, conn: &Conn<'_>, at: Instant) -> bool {
    conn.settled_at(&model.faults).is_some_and(|settled_at| settled_at < at)
}
