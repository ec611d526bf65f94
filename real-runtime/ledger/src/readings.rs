//! The account of readings: which consumer is owed which reading, and whether the reading has arrived.

use crate::consumer::{FinalSessionState, SubscriberLog, Subscription};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// All published messages and all consumers of a run.
#[derive(Clone, Debug, Default)]
pub struct DeliveryLedger {
    /// The messages, in any order. Consumers refer to them by index.
    pub published: Vec<Reading>,
    /// The sessions with subscriptions.
    pub consumers: Vec<SubscriberLog>,
    /// The size at which a queue may be full. `None` if every queue has room.
    pub queue_limits: Option<QueueLimits>,
}

/// A published message.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// The name of the publisher, which No Local compares with [`SubscriberLog::name`].
    pub publisher: String,
    /// Each site at which the reading is due, with its topic there: the publisher's site, and those to which
    /// a bridge must forward the reading.
    pub topics: Vec<(usize, String)>,
    /// The QoS of the PUBLISH.
    pub qos: u8,
    /// Whether the configuration queues this topic for QoS 0 deliveries too.
    pub queues_qos0: bool,
    /// An upper bound on the size of the PUBLISH that delivers the reading.
    pub bytes: u64,
    /// The time of the first transmission.
    pub sent_at: Duration,
    /// Whether the publisher has received a positive PUBACK or PUBREC. QoS 0 has neither, and counts as
    /// acknowledged once any consumer has received the reading.
    pub is_acknowledged: bool,
    /// An exception that follows from the configuration or the faults, and applies to all consumers.
    pub exception: Option<LossExemption>,
}

/// The limits of one queue.
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// `limits.queue_messages_max`.
    pub messages: u64,
    /// `limits.queue_bytes_max`.
    pub bytes: u64,
}

/// The reasons for which an acknowledged reading need not arrive. The README lists each, or MQTT requires it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossExemption {
    /// The session or group has ended, has unsubscribed, or may still hold the reading.
    NoReceiver,
    /// The delivery has QoS 0, and QoS 0 is not queued. \[MQTT-4.3.1\]
    AtMostOnce,
    /// The reading may have been in flight on a connection that broke. MQTT then forbids a second delivery
    /// with QoS 0, or with QoS 2 to another member, and lets QoS 1 wait for an absent member. \[MQTT-4.8.2\]
    InFlight,
    /// The reading's expiry interval may have passed. \[MQTT-3.3.2-5\]
    Expired,
    /// The access rules deny the topic to the publisher or the subscriber.
    Forbidden,
    /// The reading may exceed the subscriber's Maximum Packet Size. \[MQTT-3.1.2-25\]
    TooLarge,
    /// The queue may have been full.
    QueueFull,
    /// The reading is retained, and may exceed the retained limits.
    RetainedFull,
}

/// The result of [`DeliveryLedger::balance`]. A reading counts once for each session or group that matches
/// it.
#[derive(Clone, Debug, Default)]
pub struct DeliveryTotals {
    /// The deliveries that were owed, including the lost ones.
    pub owed: usize,
    /// The deliveries that were not owed, whether or not they happened.
    pub excepted: BTreeMap<LossExemption, usize>,
    /// The owed deliveries that are missing.
    pub losses: Vec<MissingDelivery>,
}

/// An owed delivery that is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingDelivery {
    /// The index of the reading.
    pub reading: usize,
    /// The index of the consumer. For a group, that is a connected member.
    pub consumer: usize,
    /// The filter of the group, if the subscription is shared.
    pub group: Option<String>,
}

/// A session or a group, with its subscriptions that match one topic.
#[derive(Default)]
struct Recipient<'a> {
    group: Option<&'a str>,
    subscriptions: Vec<(usize, &'a SubscriberLog, &'a Subscription)>,
    may_be_full: bool,
}

impl DeliveryLedger {
    /// Compares the owed deliveries with those that happened.
    pub fn balance(&self) -> DeliveryTotals {
        let delivered: BTreeSet<usize> = self.consumers.iter().flat_map(|it| &it.received).copied().collect();
        let mut by_topic: BTreeMap<(usize, &str), Vec<usize>> = BTreeMap::new();
        for (index, reading) in self.published.iter().enumerate() {
            for (site, topic) in &reading.topics {
                by_topic.entry((*site, topic)).or_default().push(index);
            }
        }
        let full = self.consumers_with_full_queues(&by_topic);
        let mut balance = DeliveryTotals::default();
        for ((site, topic), indexes) in &by_topic {
            for account in self.accounts(*site, topic, &full) {
                for &index in indexes {
                    let reading = &self.published[index];
                    if reading.is_acknowledged || (reading.qos == 0 && delivered.contains(&index)) {
                        account.settle(index, reading, topic, &mut balance);
                    }
                }
            }
        }
        balance.losses.sort_by_key(|loss| self.published[loss.reading].sent_at);
        balance
    }

    /// Describes `loss` in one sentence.
    pub fn describe(&self, loss: &MissingDelivery) -> String {
        let (reading, consumer) = (&self.published[loss.reading], &self.consumers[loss.consumer]);
        let receiver =
            loss.group.as_ref().map_or(format!("'{}'", consumer.name), |it| format!("group '{it}'"));
        let topic = reading.topics.first().map_or("", |(_, topic)| topic);
        format!(
            "{receiver} never received the QoS {} reading on '{topic}' that '{}' published at {:.3} s",
            reading.qos,
            reading.publisher,
            reading.sent_at.as_secs_f64()
        )
    }

    /// The consumers for which enough was published to fill a queue. Each subscription counts separately,
    /// because each can queue a retained message again.
    fn consumers_with_full_queues(&self, by_topic: &BTreeMap<(usize, &str), Vec<usize>>) -> BTreeSet<usize> {
        let Some(limits) = self.queue_limits else { return BTreeSet::new() };
        let may_be_full = |consumer: &SubscriberLog| {
            let (mut messages, mut bytes) = (0, 0);
            for ((_, topic), indexes) in by_topic.iter().filter(|((site, _), _)| *site == consumer.site) {
                let copies = consumer.subscriptions.iter().filter(|it| it.matches(topic)).count() as u64;
                messages += copies * indexes.len() as u64;
                bytes += copies * indexes.iter().map(|index| self.published[*index].bytes).sum::<u64>();
            }
            messages > limits.messages || bytes > limits.bytes
        };
        (0..self.consumers.len()).filter(|index| may_be_full(&self.consumers[*index])).collect()
    }

    fn accounts(&self, site: usize, topic: &str, full: &BTreeSet<usize>) -> Vec<Recipient<'_>> {
        let mut accounts: BTreeMap<(Option<&str>, usize), Recipient<'_>> = BTreeMap::new();
        for (index, consumer) in self.consumers.iter().enumerate().filter(|(_, it)| it.site == site) {
            for subscription in consumer.subscriptions.iter().filter(|it| it.matches(topic)) {
                let group = subscription.is_shared().then_some(subscription.filter.as_str());
                let account = accounts.entry((group, if group.is_some() { 0 } else { index })).or_default();
                account.group = group;
                account.subscriptions.push((index, consumer, subscription));
                account.may_be_full |= full.contains(&index);
            }
        }
        accounts.into_values().collect()
    }
}

impl<'a> Recipient<'a> {
    fn settle(&self, index: usize, reading: &Reading, topic: &str, balance: &mut DeliveryTotals) {
        let is_own = |(_, consumer, subscription): &(usize, &SubscriberLog, &Subscription)| {
            subscription.no_local && consumer.name == reading.publisher
        };
        if self.granted_before(reading).next().is_none() || self.subscriptions.iter().any(is_own) {
            return;
        }
        match self.creditor(reading, topic) {
            Err(exception) => *balance.excepted.entry(exception).or_default() += 1,
            Ok(consumer) => {
                balance.owed += 1;
                if !self.subscriptions.iter().any(|(_, consumer, _)| consumer.received.contains(&index)) {
                    let group = self.group.map(str::to_owned);
                    balance.losses.push(MissingDelivery { reading: index, consumer, group });
                }
            }
        }
    }

    fn granted_before(
        &self,
        reading: &Reading,
    ) -> impl Iterator<Item = &(usize, &'a SubscriberLog, &'a Subscription)> + Clone {
        let sent_at = reading.sent_at;
        self.subscriptions.iter().filter(move |(.., it)| it.granted_at.is_some_and(|at| at <= sent_at))
    }

    /// The index of a consumer that is owed `reading`, for itself or for its group.
    fn creditor(&self, reading: &Reading, topic: &str) -> Result<usize, LossExemption> {
        let mut receivers = self.granted_before(reading).filter(|(_, consumer, subscription)| {
            consumer.fate == FinalSessionState::Connected && !subscription.is_withdrawn
        });
        receivers.clone().next().ok_or(LossExemption::NoReceiver)?;
        let (creditor, ..) =
            receivers.find(|(_, it, _)| !it.forbidden.contains(topic)).ok_or(LossExemption::Forbidden)?;
        let mut exceptions = self.subscriptions.iter().filter_map(|(_, consumer, subscription)| {
            self.exception_of(consumer, subscription, reading, topic)
        });
        let full = self.may_be_full.then_some(LossExemption::QueueFull);
        reading.exception.or_else(|| exceptions.next()).or(full).map_or(Ok(*creditor), Err)
    }

    /// The exception that applies if `reading` goes to `consumer` through `subscription`.
    fn exception_of(
        &self,
        consumer: &SubscriberLog,
        subscription: &Subscription,
        reading: &Reading,
        topic: &str,
    ) -> Option<LossExemption> {
        let qos = reading.qos.min(subscription.qos);
        // A group's queue serves a member with QoS 0 only if all members have QoS 0.
        let is_bypassed = self.group.is_some()
            && subscription.qos == 0
            && self.subscriptions.iter().any(|(.., it)| it.qos > 0);
        if qos == 0 && (is_bypassed || !reading.queues_qos0 || !consumer.is_durable) {
            return Some(LossExemption::AtMostOnce);
        }
        if consumer.packet_bytes_max.is_some_and(|max| reading.bytes > max) {
            return Some(LossExemption::TooLarge);
        }
        let is_repeated = match (qos, consumer.fate) {
            (0, _) => false,
            _ if self.group.is_none() => true,
            (_, FinalSessionState::Pending) => false,
            (1, _) => true,
            (_, fate) => fate == FinalSessionState::Connected && !consumer.forbidden.contains(topic),
        };
        let may_be_in_flight = consumer.last_break.is_some_and(|at| reading.sent_at <= at);
        (may_be_in_flight && !is_repeated).then_some(LossExemption::InFlight)
    }
}

impl LossExemption {
    /// The exception as a clause.
    pub const fn text(self) -> &'static str {
        match self {
            LossExemption::NoReceiver => "no subscribed session is connected and idle at the end",
            LossExemption::AtMostOnce => "the delivery has QoS 0, which is not queued",
            LossExemption::InFlight => "the message may have been in flight on a connection that broke",
            LossExemption::Expired => "the message may have expired",
            LossExemption::Forbidden => "the access rules may deny the message",
            LossExemption::TooLarge => "the message may exceed the Maximum Packet Size",
            LossExemption::QueueFull => "the queue may have been full",
            LossExemption::RetainedFull => "the message may exceed the retained limits",
        }
    }
}
