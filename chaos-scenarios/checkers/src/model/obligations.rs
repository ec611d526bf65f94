//! Lists the acknowledged messages for each recipient, so that the no-loss checkers can count how many of
//! them they judge. A recipient is a session, or a shared subscription. A message counts once for each
//! recipient, however many subscriptions or members match it.

use super::{
    ExpectedDelivery, LifetimeId, Model, Publication, SessionLifetime, SubscribedFilter, expected_deliveries,
};
use broker_core::TopicFilter;
use sim::history::QoS;
use std::collections::BTreeMap;

/// An acknowledged message for a recipient whose QoS 1 or 2 subscription was in force.
pub(crate) struct DeliveryObligation<'m> {
    /// Whether the recipient is a durable session, or a group with a durable member.
    pub(crate) is_durable: bool,
    /// The required delivery, or the reason why none is required.
    pub(crate) expected: Result<&'m ExpectedDelivery, &'static str>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Recipient<'m> {
    Session(LifetimeId),
    Group(&'m TopicFilter),
}

impl Model<'_> {
    /// Calls `visit` for each acknowledged message and each of its recipients.
    pub(crate) fn for_each_claim(&self, mut visit: impl FnMut(DeliveryObligation<'_>)) {
        let durable: Vec<bool> = self.lifetimes.iter().map(|lifetime| self.is_durable(lifetime)).collect();
        let mut subscribers = BTreeMap::new();
        let mut all_expected = self.expected.iter().peekable();
        for message in self.published.values().filter(|message| expected_deliveries::is_accepted(message)) {
            let matching = subscribers.entry(&message.topic).or_insert_with(|| {
                let subs = self.sessions().flat_map(|(lifetime, subs, _)| {
                    subs.iter().enumerate().map(move |(nth, sub)| (lifetime, nth, sub))
                });
                let subs = subs.filter(|(.., sub)| !sub.carried && sub.matches(&message.topic));
                subs.map(|(lifetime, nth, sub)| (lifetime, nth, sub, self.replaced(lifetime.no, sub)))
                    .collect::<Vec<_>>()
            });
            let mut claims: BTreeMap<Recipient<'_>, DeliveryObligation<'_>> = BTreeMap::new();
            for &(lifetime, nth, sub, replaced) in &*matching {
                // `self.owed` is sorted in the order of these loops, so only its next element can match.
                let expected = all_expected
                    .next_if(|it| (it.tag, it.lifetime, it.sub) == (message.tag, lifetime.no, nth));
                let is_replaced = replaced.is_some_and(|index| index < message.first().index);
                if expected.is_none() && (is_replaced || !is_in_force(lifetime, sub, message)) {
                    continue;
                }
                let recipient = if sub.is_shared() {
                    Recipient::Group(&sub.filter)
                } else {
                    Recipient::Session(lifetime.no)
                };
                let claim = claims.entry(recipient).or_insert_with(|| DeliveryObligation {
                    is_durable: false,
                    expected: expected.ok_or_else(|| self.exemption(lifetime, sub, message)),
                });
                claim.is_durable |= durable[lifetime.no.0];
                claim.expected = expected.map_or(claim.expected, Ok);
            }
            claims.into_values().for_each(&mut visit);
        }
    }

    /// Why `message` need not reach `sub`, although that subscription was in force.
    fn exemption(
        &self,
        lifetime: &SessionLifetime<'_>,
        sub: &SubscribedFilter<'_>,
        message: &Publication<'_>,
    ) -> &'static str {
        let (sent, is_recorded) = (message.first().index, self.records_all_drops());
        let qos = message.acknowledged.and_then(|until| self.granted_between(lifetime.no, sub, sent, until));
        let has_queue = is_recorded && self.is_durable(lifetime);
        match () {
            () if qos == Some(QoS::AtMostOnce) => "a SUBSCRIBE may have lowered the QoS to 0",
            () if !is_recorded && !expected_deliveries::is_allowed(self, message) => {
                "the publish may be forbidden"
            }
            () if sub.is_shared() && expected_deliveries::has_qos0_member(self, sub, sent) => {
                "a group member has QoS 0"
            }
            () if sub.is_shared() => "the group may have ended, or may still hold the message",
            () if has_queue && !lifetime.at_rest => {
                "the session may have expired, or may still hold the message"
            }
            () if lifetime.may_end.is_some() => "the session may have ended later",
            () if sub.unsubscribing.is_some() && !has_queue => "the client unsubscribed later",
            () if !lifetime.at_rest => "the session is not connected and idle at the end",
            () => "No Local was requested at another time, or no bridge had to forward the message",
        }
    }
}

/// Whether `sub` was granted with QoS 1 or 2 before `message` was sent, and the client ended neither the
/// subscription nor its session before the acknowledgement.
fn is_in_force(
    lifetime: &SessionLifetime<'_>,
    sub: &SubscribedFilter<'_>,
    message: &Publication<'_>,
) -> bool {
    sub.granted().is_some_and(|(index, qos)| index < message.first().index && qos != QoS::AtMostOnce)
        && [lifetime.may_end, sub.unsubscribing]
            .into_iter()
            .flatten()
            .all(|end| message.acknowledged < Some(end))
        && !(sub.options.no_local && message.client_id == Some(lifetime.client_id))
}
