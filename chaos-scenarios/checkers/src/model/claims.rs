//! Lists the acknowledged messages for each recipient, so that the no-loss checkers can count how many of
//! them they judge. A recipient is a session, or a shared subscription. A message counts once for each
//! recipient, however many subscriptions or members match it.

use super::{LifetimeId, Model, Owed, Published, SessionLifetime, Sub, owed};
use broker_core::TopicFilter;
use sim::history::Qos;
use std::collections::BTreeMap;

/// An acknowledged message for a recipient whose QoS 1 or 2 subscription was in force.
pub(crate) struct Claim<'m> {
    /// Whether the recipient is a durable session, or a group with a durable member.
    pub(crate) is_durable: bool,
    /// The required delivery, or the reason why none is required.
    pub(crate) owed: Result<&'m Owed, &'static str>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Recipient<'m> {
    Session(LifetimeId),
    Group(&'m TopicFilter),
}

impl Model<'_> {
    /// Calls `visit` for each acknowledged message and each of its recipients.
    pub(crate) fn for_each_claim(&self, mut visit: impl FnMut(Claim<'_>)) {
        let durable: Vec<bool> = self.lives.iter().map(|life| self.is_durable(life)).collect();
        let mut subscribers = BTreeMap::new();
        let mut all_owed = self.owed.iter().peekable();
        for message in self.published.values().filter(|message| owed::is_accepted(message)) {
            let matching = subscribers.entry(&message.topic).or_insert_with(|| {
                let subs = self.sessions().flat_map(|(life, subs, _)| {
                    subs.iter().enumerate().map(move |(index, sub)| (life, index, sub))
                });
                let subs = subs.filter(|(.., sub)| !sub.carried && sub.matches(&message.topic));
                subs.map(|(life, index, sub)| (life, index, sub, self.replaced(life.no, sub)))
                    .collect::<Vec<_>>()
            });
            let mut claims: BTreeMap<Recipient<'_>, Claim<'_>> = BTreeMap::new();
            for &(life, index, sub, replaced) in &*matching {
                // `self.owed` is sorted in the order of these loops, so only its next element can match.
                let owed = all_owed.next_if(|it| (it.tag, it.life, it.sub) == (message.tag, life.no, index));
                let is_replaced = replaced.is_some_and(|place| place < message.first().place);
                if owed.is_none() && (is_replaced || !is_in_force(life, sub, message)) {
                    continue;
                }
                let recipient =
                    if sub.is_shared() { Recipient::Group(&sub.filter) } else { Recipient::Session(life.no) };
                let claim = claims.entry(recipient).or_insert_with(|| Claim {
                    is_durable: false,
                    owed: owed.ok_or_else(|| self.exemption(life, sub, message)),
                });
                claim.is_durable |= durable[life.no.0];
                claim.owed = owed.map_or(claim.owed, Ok);
            }
            claims.into_values().for_each(&mut visit);
        }
    }

    /// Why `message` need not reach `sub`, although that subscription was in force.
    fn exemption(&self, life: &SessionLifetime<'_>, sub: &Sub<'_>, message: &Published<'_>) -> &'static str {
        let (sent, is_recorded) = (message.first().place, self.records_all_drops());
        let qos = message.acknowledged.and_then(|until| self.granted_between(life.no, sub, sent, until));
        let has_queue = is_recorded && self.is_durable(life);
        match () {
            () if qos == Some(Qos::AtMostOnce) => "a SUBSCRIBE may have lowered the QoS to 0",
            () if !is_recorded && !owed::is_allowed(self, message) => "the publish may be forbidden",
            () if sub.is_shared() && owed::has_qos0_member(self, sub, sent) => "a group member has QoS 0",
            () if sub.is_shared() => "the group may have ended, or may still hold the message",
            () if has_queue && !life.at_rest => "the session may have expired, or may still hold the message",
            () if life.may_end.is_some() => "the session may have ended later",
            () if sub.unsubscribing.is_some() && !has_queue => "the client unsubscribed later",
            () if !life.at_rest => "the session is not connected and idle at the end",
            () => "No Local was requested at another time, or no bridge had to forward the message",
        }
    }
}

/// Whether `sub` was granted with QoS 1 or 2 before `message` was sent, and the client ended neither the
/// subscription nor its session before the acknowledgement.
fn is_in_force(life: &SessionLifetime<'_>, sub: &Sub<'_>, message: &Published<'_>) -> bool {
    sub.granted().is_some_and(|(place, qos)| place < message.first().place && qos != Qos::AtMostOnce)
        && [life.may_end, sub.unsubscribing].into_iter().flatten().all(|end| message.acknowledged < Some(end))
        && !(sub.options.no_local && message.client_id == Some(life.client_id))
}
