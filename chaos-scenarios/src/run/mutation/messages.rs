//! Mutations that lose, repeat or reorder deliveries.

use super::edit::HistoryEdit;
use super::{Mutant, TOLERANCE, WRONG_CLOCKS, allowance, may_misjudge_outage, pick};
use broker_core::TopicName;
use broker_core::event::{DropReason, Event};
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use chaos_checkers::model::{
    Conn, Delivery, DeliveryKind, Model, Publication, SessionLifetime, SubscribedFilter,
};
use sim::history::{Ack, EventKind, Packet, Publish, QoS};
use std::collections::BTreeSet;
use std::fmt;

/// The bytes that the disk budget adds to the size of each message.
const BUDGET_OVERHEAD_BYTES: u64 = 64;

pub(super) const SLOW_QUEUE: &str = "a slower broker's queue would be full";

/// One session never receives a message.
pub(super) fn lose(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    Some(pick(rng, live_arrivals(model))?.loss())
}

/// One session never receives a message, and the broker records a reason that did not apply.
pub(super) fn lose_with_reason(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    use DropReason::{Expired, NotAuthorized, PacketTooLarge, QueueFull, SessionEnded, SlowConsumer};
    let arrival = pick(rng, live_arrivals(model))?;
    let reason = *rng.pick(&[Expired, NotAuthorized, PacketTooLarge, QueueFull, SessionEnded, SlowConsumer]);
    let Publish { topic, payload, .. } = arrival.delivery.publish.clone();
    let event = Event::Dropped { client_id: Some(arrival.session.client_id.into()), topic, payload, reason };
    let mut mutant = arrival.loss();
    let node = model.conns[&arrival.delivery.conn].node;
    mutant.edit.insert(arrival.delivery.index, EventKind::Broker { node, event });
    let mut drops = model
        .drops
        .iter()
        .filter(|((client_id, _), _)| *client_id == Some(arrival.session.client_id))
        .flat_map(|(_, drops)| drops);
    let is_at_limit = [QueueFull, SlowConsumer].contains(&reason)
        && drops.any(|(index, real)| {
            let at = model.at(*index);
            *real == reason
                && model.at(arrival.message.first().index) <= at + TOLERANCE
                && at <= arrival.at() + TOLERANCE
        });
    mutant.allowance = mutant.allowance.or(allowance(&[
        (is_at_limit, "the queue was full"),
        (reason == QueueFull && arrival.is_behind_full_queue(), SLOW_QUEUE),
    ]));
    mutant.description += &format!(", as {}", reason.name());
    Some(mutant)
}

/// Whether a slower broker would find a durable subscriber's queue full when `message` arrives.
pub(super) fn meets_full_durable_queue(model: &Model<'_>, message: &Publication<'_>) -> bool {
    let site = |conn| model.scenario.site_of(model.conns[&conn].node);
    live_arrivals(model).any(|it| {
        it.message.tag == message.tag
            && site(it.delivery.conn) == site(message.first().conn)
            && model.conns[&it.delivery.conn].expiry_s().0 > 0
            && it.is_behind_full_queue()
    })
}

/// The broker never publishes a will message.
pub(super) fn lose_will(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let will = pick(rng, live_arrivals(model).filter(|it| it.message.will_of.is_some()))?.message;
    let copies = || live_arrivals(model).filter(|it| it.message.tag == will.tag);
    let mut mutant = copies().min_by_key(|it| it.allowance_of_loss().is_some())?.loss();
    for session in &model.lifetimes {
        mutant.edit.remove_deliveries(model, session, |delivery| delivery.tag == Some(will.tag));
    }
    let first = copies().map(|it| it.delivery.index).min()?;
    let report = (will.first().index..first).rfind(|index| {
        matches!(&model.record(*index).kind, EventKind::Broker { event: Event::WillSent { client_id }, .. }
            if Some(&**client_id) == will.client_id)
    });
    report.into_iter().for_each(|index| mutant.edit.remove(index));
    mutant.allowance = mutant.allowance.or_else(|| allowance_of_unsent(model, will, model.at(first)));
    Some(mutant)
}

/// The reason why the broker need not have published `will`, which first arrived at the time `at`.
fn allowance_of_unsent(model: &Model<'_>, will: &Publication<'_>, at: Instant) -> Option<&'static str> {
    let conn = &model.conns[&will.will_of?];
    let is_delayed = conn.connect?.2.will.as_ref()?.delay_s > 0;
    let mut attempts = model.conns.values().filter(|it| it.client_id() == will.client_id);
    let returns = attempts.any(|it| {
        it.opened > conn.opened
            && it.connect.is_some_and(|(_, sent_at, it)| !it.clean_start && sent_at <= at + TOLERANCE)
    });
    allowance(&[
        (conn.accepted().is_none(), "the CONNECT with the will was not acknowledged"),
        (conn.left.is_some_and(|(_, left)| left.reason == 0), "the client sent DISCONNECT"),
        (conn.dismissed.is_some_and(|(_, it)| it.reason == 0x87), "a ban discards the will"),
        (is_delayed && returns, "a reconnect can cancel a delayed will"),
    ])
}

/// A new subscription does not get a retained message.
pub(super) fn lose_retained(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let arrival = pick(rng, arrivals(model).filter(|it| it.delivery.retained && it.request().is_some()))?;
    let FirstDelivery { session, delivery, message, .. } = arrival;
    let (request, mut edit) = (arrival.request()?, HistoryEdit::default());
    edit.remove_deliveries(model, session, |it| it.tag == delivery.tag && it.retained);
    let is_stored = message.acknowledged.is_some_and(|index| index < request.requested);
    let is_contested = model.writes.get(message.topic.as_str()).into_iter().flatten().any(|write| {
        write.tag != delivery.tag
            && !write.surely_done(message.first().index)
            && model.at(write.first()) <= arrival.at() + TOLERANCE
    });
    let allowance = allowance(&[
        (!is_stored, "the message was not acknowledged before the SUBSCRIBE"),
        (is_contested, "another publish can have replaced the message"),
    ]);
    let allowance = allowance.or_else(|| arrival.allowance_of_delay(request));
    Some(Mutant { edit, description: arrival.to_string(), allowance })
}

/// A session receives a QoS 2 message in two separate exchanges.
pub(super) fn repeat(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let arrival = pick(rng, live_arrivals(model).filter(|it| it.delivery.publish.qos == QoS::ExactlyOnce))?;
    let &Delivery { index, conn, client, publish, .. } = arrival.delivery;
    let used: BTreeSet<u16> =
        model.deliveries_of(arrival.session.no).iter().map(|it| it.publish.id).collect();
    let id = (1..=u16::MAX).rfind(|id| !used.contains(id))?;
    let copy = Packet::Publish(Publish { id, dup: false, ..publish.clone() });
    let (ack, mut edit) = (Ack::ok(id), HistoryEdit::default());
    for (received, sent) in [(copy, Packet::PubRec(ack)), (Packet::PubRel(ack), Packet::PubComp(ack))] {
        edit.insert(index, EventKind::Received { client, conn, packet: received });
        edit.insert(index, EventKind::Sent { client, conn, packet: sent });
    }
    let is_new_message = arrival.message.was_resent() && !model.sent_in_one_session(arrival.message);
    let allowance = allowance(&[(is_new_message, "the publisher sent the message in two sessions")]);
    Some(Mutant { edit, description: arrival.to_string(), allowance })
}

/// A session receives two messages of one publisher, topic and QoS in the wrong order.
pub(super) fn reorder(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let first = pick(rng, live_arrivals(model).filter(|it| it.message.will_of.is_none()))?;
    let second = first.successor()?;
    let mut edit = HistoryEdit::default();
    for (old, new) in [(first.delivery, second.delivery), (second.delivery, first.delivery)] {
        for copy in model.deliveries_of(first.session.no).iter().filter(|it| it.tag == old.tag) {
            let packet =
                Packet::Publish(Publish { payload: new.publish.payload.clone(), ..copy.publish.clone() });
            edit.replace(copy.index, EventKind::Received { client: copy.client, conn: copy.conn, packet });
        }
    }
    let is_ordered = first.message.first().conn == second.message.first().conn
        || first.message.acknowledged.is_some_and(|index| index < second.message.first().index);
    let allowance = allowance(&[
        (second.subscriptions().any(SubscribedFilter::is_shared), "a shared subscription has no order"),
        (
            first.message.was_resent() && first.allowance_of_loss().is_some(),
            "only a retransmission may have been routed",
        ),
        (!is_ordered, "the messages were in flight on two connections"),
    ]);
    Some(Mutant { edit, description: format!("{first}, and {}", second.message.tag), allowance })
}

/// The first delivery of a message to a session, with QoS 1 or 2.
#[derive(Clone, Copy)]
struct FirstDelivery<'m, 'a> {
    model: &'m Model<'a>,
    session: &'m SessionLifetime<'a>,
    delivery: &'m Delivery<'a>,
    message: &'m Publication<'a>,
}

fn arrivals<'m, 'a>(model: &'m Model<'a>) -> impl Iterator<Item = FirstDelivery<'m, 'a>> {
    model.lifetimes.iter().flat_map(|session| arrivals_at(model, session))
}

fn arrivals_at<'m, 'a>(
    model: &'m Model<'a>,
    session: &'m SessionLifetime<'a>,
) -> impl Iterator<Item = FirstDelivery<'m, 'a>> {
    let deliveries = model.deliveries_of(session.no).iter();
    deliveries.filter(|it| it.copy == DeliveryKind::First && it.publish.qos != QoS::AtMostOnce).filter_map(
        move |delivery| {
            Some(FirstDelivery { model, session, delivery, message: model.published.get(&delivery.tag?)? })
        },
    )
}

/// The arrivals that are not retained messages.
fn live_arrivals<'m, 'a>(model: &'m Model<'a>) -> impl Iterator<Item = FirstDelivery<'m, 'a>> {
    arrivals(model).filter(|it| !it.delivery.retained)
}

impl<'m, 'a> FirstDelivery<'m, 'a> {
    fn at(self) -> Instant {
        self.model.at(self.delivery.index)
    }

    /// The subscriptions that can have caused the delivery.
    fn subscriptions(self) -> impl Iterator<Item = &'m SubscribedFilter<'a>> {
        let topic = TopicName::parse(self.delivery.publish.topic.clone()).expect("the run has passed");
        let subs = self.model.subs_of(self.session.no).iter();
        subs.filter(move |it| {
            it.perhaps(self.message.first().index, self.delivery.index) && it.matches(&topic)
        })
    }

    /// The last SUBSCRIBE that asked for the message as a retained one.
    fn request(self) -> Option<&'m SubscribedFilter<'a>> {
        let later = self.subscriptions().filter(|it| it.requested > self.message.first().index);
        later.filter(|it| it.granted().is_some() && it.options.retain_handling != 2 && !it.is_shared()).last()
    }

    /// The session's next message with the same publisher, topic and QoS.
    fn successor(self) -> Option<Self> {
        let stream = |it: &Self| (it.message.tag.publisher, it.message.qos, it.delivery.publish.qos);
        arrivals_at(self.model, self.session).find(|it| {
            it.delivery.index > self.delivery.index
                && it.message.tag > self.message.tag
                && stream(it) == stream(&self)
                && it.message.topic == self.message.topic
                && it.message.will_of.is_none()
                && !it.delivery.retained
        })
    }

    /// Whether the session's queue would exceed a limit with this message, if every delivery were late by
    /// [`TOLERANCE`].
    fn is_behind_full_queue(self) -> bool {
        let (model, sent) = (self.model, self.message.first().index);
        let queued = arrivals_at(model, self.session)
            .filter(|it| it.message.first().index <= sent && model.at(sent) <= it.at() + TOLERANCE);
        let sizes: Vec<u64> = queued
            .map(|it| (it.delivery.publish.topic.len() + it.delivery.publish.payload.len()) as u64)
            .collect();
        model.scenario.topology.nodes.iter().any(|spec| {
            let budget = model.scenario.backlog_options(spec);
            let overhead = u64::from(budget.policy.is_unlimited) * BUDGET_OVERHEAD_BYTES;
            // Under the disk budget, the limit falls with the square of the free part of the margin.
            let free = model.history.records[..sent].iter().rev().find_map(|record| match record.kind {
                EventKind::DiskSpace { node, bytes } if node == spec.node && overhead > 0 => Some(bytes),
                _ => None,
            });
            let share = free.map_or(1.0, |free| (free as f64 / budget.margin_bytes as f64).min(1.0));
            let bytes: u64 = sizes.iter().map(|size| size + overhead).sum();
            sizes.len() > spec.limits.queue_messages_max as usize
                || bytes as f64 > spec.limits.queue_bytes_max as f64 * share * share
        })
    }

    fn precedes_bridge(self) -> bool {
        let site = |conn| self.model.scenario.site_of(self.model.conns[&conn].node);
        let earlier = self.model.history.records[..self.message.first().index].iter();
        let bridges = earlier.filter_map(|record| match &record.kind {
            EventKind::Broker { event: Event::BridgeConnected { bridge, .. }, .. } => Some(bridge),
            _ => None,
        });
        site(self.message.first().conn) != site(self.delivery.conn)
            && bridges.collect::<BTreeSet<_>>().len() < self.model.scenario.bridge_count()
    }

    /// Whether the group of `sub` could have chosen another member, whose connection breaks at that time. If
    /// that member has QoS 0 or never returns, MQTT needs no second delivery. \[MQTT-4.8.2\]
    fn may_be_lost_by_member(self, sub: &SubscribedFilter<'_>) -> bool {
        let (model, sent) = (self.model, self.message.first().index);
        let mut others = model.sessions().filter(|(it, ..)| sub.is_shared() && it.no != self.session.no);
        others.any(|(session, subs, _)| {
            let breaks = |conn| {
                let conn: &Conn<'_> = &model.conns[conn];
                conn.closed.is_some()
                    && conn.kept_until <= self.at() + TOLERANCE
                    && model.at(sent) <= conn.kept_until + TOLERANCE
            };
            let mut memberships =
                subs.iter().filter(|it| it.filter == sub.filter && it.perhaps(sent, self.delivery.index));
            memberships.any(|it| match it.options.qos {
                QoS::AtMostOnce => session.conns.iter().any(breaks),
                _ => session.conns.last().is_some_and(breaks),
            })
        })
    }

    fn loss(self) -> Mutant {
        let mut edit = HistoryEdit::default();
        // Another member of a shared subscription may have received the message too.
        let is_shared = self.subscriptions().any(SubscribedFilter::is_shared);
        for session in
            self.model.lifetimes.iter().filter(|it| is_shared || it.client_id == self.session.client_id)
        {
            let mut subs = self.model.subs_of(session.no).iter();
            if session.client_id == self.session.client_id || subs.any(SubscribedFilter::is_shared) {
                edit.remove_deliveries(self.model, session, |it| it.tag == self.delivery.tag);
            }
        }
        Mutant { edit, description: self.to_string(), allowance: self.allowance_of_loss() }
    }

    fn allowance_of_loss(self) -> Option<&'static str> {
        let FirstDelivery { model, message, .. } = self;
        if message.acknowledged.is_none() && message.will_of.is_none() {
            return Some("the message was not acknowledged");
        }
        let mut others = model.sessions().filter(|(it, ..)| it.client_id != self.session.client_id);
        if let Some(allowance) = allowance_of_unsent(model, message, self.at())
            && !others.any(|(.., deliveries)| deliveries.iter().any(|it| it.tag == Some(message.tag)))
        {
            return Some(allowance);
        }
        if self.precedes_bridge() {
            return Some("the bridge had never connected before the publish");
        }
        if self.subscriptions().all(|sub| self.may_be_lost_by_member(sub)) {
            return Some("another member of the group can lose the message");
        }
        let published_at = match message.will_of {
            Some(conn) => {
                let conn = &model.conns[&conn];
                let ended_at = conn.kept_until.min(self.at()).saturating_since(Instant::ZERO + TOLERANCE);
                conn.alive_at.max(Instant::ZERO + ended_at)
            }
            None => model.at(message.first().index),
        };
        let earlier = self.subscriptions().filter(|sub| {
            sub.granted().is_some_and(|(index, qos)| model.at(index) < published_at && qos != QoS::AtMostOnce)
        });
        let allowances = earlier.map(|sub| self.allowance_of_delay(sub));
        allowances.min().unwrap_or(Some("the SUBACK did not precede the publish"))
    }

    /// The reason why a slightly slower broker would not have delivered the message for `sub`, if any.
    fn allowance_of_delay(self, sub: &SubscribedFilter<'_>) -> Option<&'static str> {
        let FirstDelivery { model, session, message, .. } = self;
        let receives_until = session.conns.iter().map(|conn| &model.conns[conn]).find_map(|conn| {
            let until = self.at().max(conn.opened_at) + TOLERANCE;
            (until.min(model.faults.last_at) <= conn.kept_until).then_some(until)
        });
        let Some(until) = receives_until.filter(|_| !sub.carried) else {
            return Some("the session can end before the delivery");
        };
        let sent_at = model.at(message.first().index);
        let expires_at = message.expiry_s.map(|seconds| sent_at + Duration::from_secs(seconds.into()));
        let mut drops = model.reasons(session.client_id, message.tag);
        allowance(&[
            (drops.any(|(_, reason)| reason == DropReason::QueueFull), "the queue was full"),
            (sub.unsubscribing.is_some_and(|it| model.at(it) <= until), "the client can unsubscribe first"),
            (expires_at.is_some_and(|at| at <= until), "the message can expire first"),
            (expires_at.is_some() && may_misjudge_outage(model, self.at()), WRONG_CLOCKS),
        ])
    }
}

impl fmt::Display for FirstDelivery<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FirstDelivery { message, session, .. } = self;
        write!(f, "{} for '{}' at {} ms", message.tag, session.client_id, self.at().as_millis())
    }
}
