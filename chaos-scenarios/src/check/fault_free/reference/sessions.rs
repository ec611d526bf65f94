//! The model of the broker's durable state: sessions, wills, retained messages and routing.

mod groups;

use super::choices::ChoicePath;
use super::journal::{JournalEntry, ModelJournal};
use super::queue::{DeliveryQueue, DeliveryStage, ModelDelivery, ModelMessage, TOLERANCE_MS};
use super::quota::{self, QuotaKind};
use broker_core::codec::packet::{
    Connect, Publish, PublishExtras, PublishProperties, QoS, RetainHandling, SubscriptionOptions, Will,
};
use broker_core::ids::PacketId;
use bytestring::ByteString;
use groups::{PendingGroupMessage, SPAN_MIN};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) options: SubscriptionOptions,
    pub(super) id: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ModelSession {
    pub(super) subscriptions: BTreeMap<ByteString, Subscription>,
    pub(super) queue: DeliveryQueue,
    /// The identifiers of the client's QoS 2 publishes that await PUBREL.
    pub(super) unreleased: BTreeSet<PacketId>,
    pub(super) will: Option<Rc<Will>>,
    pub(super) expiry_s: u32,
    /// The time at which the last connection ended; `None` while the client is connected.
    offline_since_ms: Option<u64>,
    /// The node of the last connection in a federation, and otherwise 0.
    scope: usize,
    /// The number of QoS 1 and 2 messages that were ever queued, up to [`SPAN_MIN`].
    queued: usize,
    /// The fewest shared messages that a shard assigns to the session's connection.
    share: usize,
}

impl ModelSession {
    fn expires_ms(&self) -> Option<u64> {
        let since_ms = self.offline_since_ms.filter(|_| self.expiry_s != u32::MAX)?;
        Some(since_ms + u64::from(self.expiry_s) * 1_000)
    }

    /// The time at which the will is due or the session expires, whichever is earlier.
    fn deadline_ms(&self) -> Option<u64> {
        let delay_ms = self.will.as_ref().map(|will| u64::from(will.properties.delay_s.unwrap_or(0)) * 1_000);
        let will_ms = self.offline_since_ms.zip(delay_ms).map(|(since_ms, delay_ms)| since_ms + delay_ms);
        will_ms.into_iter().chain(self.expires_ms()).min()
    }

    /// Queues a copy, and returns whether the broker must keep it. Section 3.1.2.4 leaves it to the
    /// broker whether an offline session gets QoS 0.
    fn push(&mut self, mut delivery: ModelDelivery) -> bool {
        delivery.optional |= self.offline_since_ms.is_some() && delivery.qos == QoS::AtMostOnce;
        let is_kept = !delivery.optional;
        self.queued = SPAN_MIN.min(self.queued + usize::from(delivery.qos != QoS::AtMostOnce));
        self.queue.deliveries.push(delivery);
        is_kept
    }
}

/// The documented differences of an architecture from a single broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ArchitectureDifferences {
    /// A node may answer 0x10 if only other nodes have subscribers.
    pub(super) separate_nodes: bool,
    /// Each node gives a message to one of its own members of a shared subscription.
    pub(super) local_groups: bool,
    /// A message whose topic starts with `$` stays at the node of its publisher.
    pub(super) local_dollar_topics: bool,
    /// The number of shards that divide the window of a group's member.
    pub(super) shards: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ModelSessions {
    pub(super) now_ms: u64,
    differences: ArchitectureDifferences,
    quota: Option<QuotaKind>,
    by_client: BTreeMap<ByteString, ModelSession>,
    retained: BTreeMap<ByteString, Rc<ModelMessage>>,
    /// The queues of all groups.
    waiting: Vec<PendingGroupMessage>,
    pub(super) journal: ModelJournal,
}

impl ModelSessions {
    pub(super) fn new(now_ms: u64, differences: ArchitectureDifferences, quota: Option<QuotaKind>) -> Self {
        let (by_client, retained) = (BTreeMap::new(), BTreeMap::new());
        ModelSessions {
            now_ms,
            differences,
            quota,
            by_client,
            retained,
            waiting: Vec::new(),
            journal: ModelJournal::default(),
        }
    }

    pub(super) fn note(&mut self, note: impl FnOnce() -> JournalEntry) {
        self.journal.note(self.now_ms, note);
    }

    /// All sessions, by their client identifiers.
    pub(super) fn all(&self) -> &BTreeMap<ByteString, ModelSession> {
        &self.by_client
    }

    pub(super) fn get(&mut self, client_id: &ByteString) -> &mut ModelSession {
        self.by_client.get_mut(client_id).expect("a connected client has a session")
    }

    /// The number of sessions of other clients.
    pub(super) fn count_except(&self, client_id: &ByteString) -> usize {
        self.by_client.len() - usize::from(self.by_client.contains_key(client_id))
    }

    /// The bytes that the quota leaves for `publish`: in the retained store, or in the fullest queue.
    pub(super) fn free_bytes(&self, publish: &Publish) -> Option<u64> {
        match self.quota? {
            QuotaKind::RetainedBytes(max) if publish.retain => {
                max.checked_sub(self.retained_except(&publish.topic).1)
            }
            QuotaKind::QueueBytes(max) => {
                max.checked_sub(self.by_client.values().map(|session| session.queue.backlog().1).max()?)
            }
            _ => None,
        }
    }

    /// The number and the total size of the retained messages of other topics.
    fn retained_except(&self, topic: &str) -> (usize, u64) {
        let others = self.retained.values().filter(|message| message.packet.topic != topic);
        (others.clone().count(), others.map(|message| quota::size(&message.packet)).sum())
    }

    /// Whether the retained store has room for `publish`. A replacement reuses the room of its
    /// predecessor, a deletion needs none, and an expired message frees its room.
    pub(super) fn may_retain(&mut self, publish: &Publish, choices: &mut ChoicePath) -> bool {
        let needs_room = publish.retain && !publish.payload.is_empty();
        let Some(quota) = self.quota.filter(|quota| needs_room && quota.limits_retained()) else {
            return true;
        };
        let fits = |sessions: &ModelSessions| {
            let (messages, bytes) = sessions.retained_except(&publish.topic);
            !quota.is_exceeded_by(messages + 1, bytes + quota::size(publish))
        };
        if !fits(self) {
            let (now_ms, tolerance_ms) = (self.now_ms, TOLERANCE_MS as i64);
            self.retained.retain(|_, message| match message.remaining_ms(now_ms) {
                Some(left_ms) if left_ms <= -tolerance_ms => false,
                Some(left_ms) if left_ms < tolerance_ms => choices.pick(&[true, false]) == Some(&true),
                _ => true,
            });
        }
        fits(self)
    }

    /// All times at which a will may be published or a session expires.
    pub(super) fn deadlines_ms(&self) -> impl Iterator<Item = u64> {
        self.by_client.values().flat_map(|session| [session.deadline_ms(), session.expires_ms()]).flatten()
    }

    pub(super) fn has_shared_subscription(&self) -> bool {
        let mut filters = self.by_client.values().flat_map(|session| session.subscriptions.keys());
        filters.any(|filter| shared_filter(filter).is_some())
    }

    pub(super) fn is_subscribed(&self, client_id: &ByteString, filter: &ByteString) -> bool {
        self.by_client.get(client_id).is_some_and(|session| session.subscriptions.contains_key(filter))
    }

    /// Whether a client subscribes to the topic of its own will.
    pub(super) fn receives_own_will(&self, client_id: &ByteString) -> bool {
        let Some(ModelSession { will: Some(will), subscriptions, .. }) = self.by_client.get(client_id) else {
            return false;
        };
        subscriptions
            .keys()
            .any(|filter| matches(shared_filter(filter).unwrap_or(filter), will.topic.as_str()))
    }

    /// Attaches a connection to a session without one. Returns Session Present.
    pub(super) fn attach(
        &mut self,
        client_id: &ByteString,
        node: usize,
        connect: &Connect,
        expiry_s: u32,
        choices: &mut ChoicePath,
    ) -> bool {
        // [MQTT-3.1.2-4]
        if connect.clean_start {
            self.end(client_id, choices);
        }
        let present = self.by_client.contains_key(client_id);
        let session = self.by_client.entry(client_id.clone()).or_default();
        // A delayed will of the previous connection is cancelled. [MQTT-3.1.3-9]
        if let Some(will) = std::mem::replace(&mut session.will, connect.will.clone().map(Rc::new)) {
            let kind = if connect.will.is_some() { "with another will" } else { "without a will" };
            let rule = "which cancels the previous connection's delayed will [MQTT-3.1.3-9]";
            let note =
                || JournalEntry::will_removed(&will, format!("a CONNECT {kind} resumed the session, {rule}"));
            self.journal.note(self.now_ms, note);
        }
        (session.expiry_s, session.offline_since_ms) = (expiry_s, None);
        session.scope = if self.differences.separate_nodes { node } else { 0 };
        present
    }

    /// Ends the connection of a session.
    pub(super) fn detach(&mut self, client_id: &ByteString, is_takeover: bool, choices: &mut ChoicePath) {
        let now_ms = self.now_ms;
        let session = self.get(client_id);
        session.offline_since_ms = Some(now_ms);
        session.queue.rewind();
        // After a takeover the client is still a connected member of its shared subscriptions. It may keep
        // their messages, with the options that its subscription had when they were assigned.
        let may_keep = is_takeover && session.queue.deliveries.iter().any(|it| it.group.is_some());
        if !may_keep || choices.pick(&[false, true]) == Some(&false) {
            self.take_back_unsent(client_id, choices);
        }
        self.advance_to(now_ms, choices);
    }

    /// Publishes the wills and ends the sessions that are due by `end_ms`. [MQTT-3.1.2-8, MQTT-4.1.0-2]
    pub(super) fn advance_to(&mut self, end_ms: u64, choices: &mut ChoicePath) {
        loop {
            let deadlines =
                self.by_client.iter().filter_map(|(id, session)| Some((session.deadline_ms()?, id)));
            let Some((at_ms, first)) = deadlines.clone().min().filter(|(at_ms, _)| *at_ms <= end_ms) else {
                break;
            };
            // Will messages that are due at the same time may use up a quota in any order.
            let is_limited = self.quota.is_some_and(|quota| quota.limits_retained() || quota.limits_queues());
            let rivals = deadlines.filter(|(due_ms, _)| is_limited && *due_ms == at_ms);
            let rivals: Vec<&ByteString> = rivals.map(|(_, client_id)| client_id).collect();
            let client_id = choices.pick(&rivals).copied().unwrap_or(first).clone();
            self.now_ms = at_ms;
            let session = self.get(&client_id);
            if session.expires_ms() == Some(at_ms) {
                self.end(&client_id, choices);
            } else if let Some(will) = session.will.take() {
                self.publish_will(&client_id, &will, choices);
            }
        }
        self.now_ms = end_ms;
    }

    fn end(&mut self, client_id: &ByteString, choices: &mut ChoicePath) {
        if let Some(will) = self.by_client.get_mut(client_id).and_then(|session| session.will.take()) {
            self.publish_will(client_id, &will, choices);
        }
        let Some(session) = self.by_client.remove(client_id) else { return };
        for delivery in session.queue.deliveries {
            self.note(|| {
                JournalEntry::copy(&delivery.message.packet, client_id, "the session ended with its queue")
            });
            // Another member gets an unacknowledged message, except for QoS 2 that was sent.
            // [MQTT-4.8.2-4, -5]
            let may_move = match delivery.qos {
                QoS::AtMostOnce => false,
                QoS::AtLeastOnce => true,
                QoS::ExactlyOnce => delivery.id.is_none(),
            };
            if let Some(expected) = PendingGroupMessage::returned(&delivery).filter(|_| may_move) {
                self.dispatch(expected, session.scope, choices);
            }
        }
        self.refill(choices);
    }

    fn publish_will(&mut self, client_id: &ByteString, will: &Will, choices: &mut ChoicePath) {
        self.note(|| JournalEntry::will_removed(will, "the will became due for publication [MQTT-3.1.2-8]"));
        let source = will.properties.clone();
        let extras = PublishExtras {
            response_topic: source.response_topic,
            correlation_data: source.correlation_data,
            content_type: source.content_type,
        };
        let properties = PublishProperties {
            payload_format: source.payload_format,
            message_expiry_s: source.message_expiry_s,
            user: source.user,
            extras: extras.boxed(),
            ..PublishProperties::default()
        };
        let plain = Publish::new(will.topic.as_str(), will.payload.clone());
        let mut packet = Publish { qos: will.qos, retain: will.retain, properties, ..plain };
        // A will message that does not fit into the retained store is still delivered, but not retained.
        packet.retain &= self.may_retain(&packet, choices);
        let message = ModelMessage { publisher: client_id.clone(), published_ms: self.now_ms, packet };
        self.publish(&Rc::new(message), choices);
    }

    /// Adds or replaces a subscription, and queues its retained messages. [MQTT-3.3.1-9, -10, -11]
    pub(super) fn subscribe(&mut self, client_id: &ByteString, filter: &ByteString, new: Subscription) {
        let is_new = self.get(client_id).subscriptions.insert(filter.clone(), new).is_none();
        let sends_retained = match new.options.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => is_new,
            RetainHandling::Never => false,
        };
        let inner = shared_filter(filter);
        let retained = self.retained.values().filter(|it| matches(inner.unwrap_or(filter), &it.packet.topic));
        for message in retained.clone() {
            let outcome = match new.options.retain_handling {
                _ if inner.is_some() => "skipped it, because it is shared",
                RetainHandling::Never => "skipped it, because of Retain Handling 2",
                RetainHandling::IfNew if !is_new => {
                    "skipped it, because it existed and has Retain Handling 1"
                }
                _ if new.options.no_local && message.publisher == *client_id => "has No Local",
                _ => "queued it as a retained message",
            };
            let text = || format!("the subscription to '{filter}' {outcome}");
            self.journal.note(self.now_ms, || JournalEntry::copy(&message.packet, client_id, text()));
        }
        if !sends_retained || inner.is_some() {
            return;
        }
        let copies: Vec<_> = retained.filter_map(|message| copy_for(message, &[new])).collect();
        for copy in copies {
            // [MQTT-3.8.3-3] In a federation, only the node that took the publish knows the publisher.
            let is_local = new.options.no_local && copy.message.publisher == *client_id;
            if !is_local || self.differences.separate_nodes {
                self.get(client_id).push(ModelDelivery { retain: true, optional: is_local, ..copy });
            }
        }
    }

    /// Retains and routes a message. Returns whether a subscription wants it.
    pub(super) fn publish(&mut self, message: &Rc<ModelMessage>, choices: &mut ChoicePath) -> bool {
        let Publish { topic, retain, payload, .. } = &message.packet;
        // [MQTT-3.3.1-5, -6, -7]
        if *retain && let Some(old) = self.retained.remove(topic) {
            let verb = if payload.is_empty() { "deleted" } else { "replaced" };
            self.note(|| JournalEntry::message(&old.packet, format!("a later retained message {verb} it")));
        }
        if *retain && !payload.is_empty() {
            self.retained.insert(topic.clone(), Rc::clone(message));
            self.note(|| JournalEntry::message(&message.packet, "it became the topic's retained message"));
        }
        let older_retained = self.retained.get(topic).filter(|_| message.packet.qos == QoS::AtMostOnce);
        let older_retained = older_retained.cloned();
        let origin = self.get(&message.publisher).scope;
        let is_confined = self.differences.local_dollar_topics && topic.starts_with('$');
        let mut groups = BTreeSet::new();
        let mut is_wanted = false;
        let queue_quota = self.quota.filter(|quota| quota.limits_queues());
        for (client_id, session) in
            self.by_client.iter_mut().filter(|(_, it)| !is_confined || it.scope == origin)
        {
            let mut matching = Vec::new();
            for (filter, subscription) in &session.subscriptions {
                // [MQTT-3.8.3-3]
                let is_local = subscription.options.no_local && message.publisher == *client_id;
                match shared_filter(filter) {
                    Some(inner) => {
                        let scope = if self.differences.local_groups { session.scope } else { origin };
                        groups.extend(matches(inner, topic).then(|| (filter.clone(), scope)));
                    }
                    None => matching.extend((matches(filter, topic) && !is_local).then_some(*subscription)),
                }
            }
            if let Some(mut copy) = copy_for(message, &matching) {
                copy.older_retained.clone_from(&older_retained);
                let overflows = queue_quota.is_some_and(|quota| {
                    let (messages, bytes) = session.queue.backlog();
                    copy.qos != QoS::AtMostOnce
                        && quota.is_exceeded_by(messages + 1, bytes + quota::size(&message.packet))
                });
                is_wanted |= (overflows || session.push(copy)) && session.scope == origin;
                let text = if overflows { "the session's full queue dropped it" } else { "it was queued" };
                self.journal.note(self.now_ms, || JournalEntry::copy(&message.packet, client_id, text));
            } else {
                let text = || unrouted(session, topic);
                self.journal.note(self.now_ms, || JournalEntry::copy(&message.packet, client_id, text()));
            }
        }
        for (group, scope) in &groups {
            let is_kept = self.dispatch(PendingGroupMessage::published(group, message), *scope, choices);
            is_wanted |= is_kept == Some(true) && *scope == origin;
        }
        is_wanted
    }
}

/// The reason why the non-shared subscriptions of `session` select no message of `topic`.
fn unrouted(session: &ModelSession, topic: &str) -> String {
    let filters = session.subscriptions.keys().filter(|filter| shared_filter(filter).is_none());
    match filters.clone().find(|filter| matches(filter, topic)) {
        Some(filter) => format!("No Local excluded it from the subscription to '{filter}' [MQTT-3.8.3-3]"),
        None => {
            let filters: Vec<&str> = filters.map(|filter| &**filter).collect();
            format!("none of the session's non-shared subscriptions {filters:?} selected it")
        }
    }
}

/// The single copy for overlapping subscriptions, with their highest QoS and all their identifiers.
/// [MQTT-3.3.4-2, -4, MQTT-3.3.1-12, -13, MQTT-3.8.4-8]
fn copy_for(message: &Rc<ModelMessage>, subscriptions: &[Subscription]) -> Option<ModelDelivery> {
    let granted = subscriptions.iter().map(|subscription| subscription.options.qos).max()?;
    let mut subscription_ids: Vec<u32> =
        subscriptions.iter().filter_map(|subscription| subscription.id).collect();
    subscription_ids.sort_unstable();
    Some(ModelDelivery {
        message: Rc::clone(message),
        qos: granted.min(message.packet.qos),
        retain: message.packet.retain && subscriptions.iter().any(|it| it.options.retain_as_published),
        subscription_ids,
        group: None,
        ordered: true,
        older_retained: None,
        optional: false,
        stage: DeliveryStage::Queued,
        id: None,
        ended_later: 0,
    })
}

/// The topic filter within a shared subscription's filter.
pub(super) fn shared_filter(filter: &str) -> Option<&str> {
    filter.strip_prefix("$queue/").or_else(|| Some(filter.strip_prefix("$share/")?.split_once('/')?.1))
}

/// Topic matching, as in section 4.7.
fn matches(filter: &str, topic: &str) -> bool {
    // [MQTT-4.7.2-1]
    if topic.starts_with('$') && filter.starts_with(['#', '+']) {
        return false;
    }
    let mut levels = topic.split('/');
    for pattern in filter.split('/') {
        if pattern == "#" {
            return true;
        } else if !levels.next().is_some_and(|level| pattern == "+" || pattern == level) {
            return false;
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::super::queue::ReceiverLimits;
    use super::*;
    use broker_core::codec::packet::Version;

    #[test]
    fn a_retained_copy_may_pass_only_a_later_qos_0_publish() {
        let may_arrive_first = |qos, payloads: [&'static str; 2]| {
            let (client, choices) = (ByteString::from("c"), &mut ChoicePath::default());
            let subscription = Subscription { options: SubscriptionOptions::default(), id: None };
            let mut sessions = ModelSessions::new(0, ArchitectureDifferences::default(), None);
            sessions.by_client.insert(client.clone(), ModelSession::default());
            sessions.subscribe(&client, &"#".into(), subscription);
            for payload in payloads {
                let packet = Publish { qos, retain: payload == "retained", ..Publish::new("a", payload) };
                let message = ModelMessage { publisher: client.clone(), published_ms: 0, packet };
                sessions.publish(&Rc::new(message), choices);
            }
            sessions.subscribe(&client, &"+".into(), subscription);
            let receiver = ReceiverLimits { version: Version::V3, window: 1, packet_bytes_max: usize::MAX };
            let copy = Publish { retain: true, ..Publish::new("a", "retained") };
            sessions.get(&client).queue.on_publish(&copy, receiver, 0, choices).is_ok()
        };
        assert!(may_arrive_first(QoS::AtMostOnce, ["retained", "live"]));
        assert!(!may_arrive_first(QoS::AtMostOnce, ["live", "retained"]));
        assert!(!may_arrive_first(QoS::AtLeastOnce, ["retained", "live"]));
    }

    #[test]
    fn the_examples_of_the_specification_match() {
        for (filter, topic) in
            [("sport/#", "sport"), ("sport/+", "sport/"), ("+/+", "/finance"), ("$SYS/#", "$SYS/a")]
        {
            assert!(matches(filter, topic), "{filter} {topic}");
        }
        for (filter, topic) in
            [("sport/+", "sport"), ("+", "/finance"), ("#", "$SYS/a"), ("ACCOUNTS", "Accounts")]
        {
            assert!(!matches(filter, topic), "{filter} {topic}");
        }
    }
}
