//! Applies publishes: matches subscriptions and queues the message for each recipient.

use super::deadlines::TOMBSTONE_TTL;
use super::{Publish, ShardState};
use crate::base::ids::{Incarnation, Offset};
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::message::{self, Message};
use crate::shard::entry::Attachment;
use crate::shard::participant::Participant;
use crate::shard::queue::Queued;
use crate::shard::request_id::UnloggedPublishId;
use crate::shard::session::Subscription;
use crate::shard::shared_groups::GroupMember;
use crate::shard::verdict::{Effect, Verdict};
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

/// A recipient session with its delivery options. Overlapping subscriptions are merged into the
/// highest QoS and all subscription identifiers. \[MQTT-3.3.4-2, -3\]
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) session: Incarnation,
    pub(super) qos: QoS,
    pub(super) retain: bool,
    pub(super) subscription_ids: Vec<u32>,
    pub(super) group: Option<Rc<TopicFilter>>,
}

impl Target {
    pub(super) fn of(message: &Message, session: Incarnation, subscription: &Subscription) -> Self {
        Target {
            session,
            qos: message.qos.min(subscription.options.qos),
            retain: message.retain && subscription.options.retain_as_published,
            subscription_ids: subscription.id.into_iter().collect(),
            group: None,
        }
    }

    pub(super) fn of_member(message: &Message, group: &TopicFilter, member: &GroupMember) -> Self {
        let target = Target::of(message, member.session, &member.subscription);
        Target { group: Some(Rc::new(group.clone())), ..target }
    }

    fn merge(&mut self, other: Target) {
        self.qos = self.qos.max(other.qos);
        self.retain |= other.retain;
        self.subscription_ids.extend(other.subscription_ids);
    }

    pub(super) fn volatile(self, message: &Rc<Message>) -> Effect {
        Effect::Volatile {
            session: self.session,
            message: message.clone(),
            retain: self.retain,
            subscription_ids: self.subscription_ids,
        }
    }
}

impl ShardState {
    /// Applies a client's publish. `passage` is set if it may already have been delivered through
    /// the unlogged path.
    pub(super) fn publish(
        &mut self,
        publish: &Publish,
        passage: Option<UnloggedPublishId>,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        if let Some(verdict) = self.refuse_publish(publish) {
            return verdict;
        }
        if let Some(verdict) = self.refuse_retained(&publish.message, effects) {
            return verdict;
        }
        if publish.inbound.is_some() {
            self.remember_publisher(publish);
        }
        Verdict::Accepted { matched: self.take_effect(&publish.message, passage, effects) }
    }

    /// Publishes a node's `$SYS` message. It has no session, so it is never fenced, and the node's
    /// request stream deduplicates it.
    pub(super) fn report(&mut self, message: &Rc<Message>, effects: &mut Vec<Effect>) -> Verdict {
        if let Some(verdict) = self.refuse_retained(message, effects) {
            return verdict;
        }
        Verdict::Accepted { matched: self.take_effect(message, None, effects) }
    }

    fn refuse_retained(&self, message: &Rc<Message>, effects: &mut Vec<Effect>) -> Option<Verdict> {
        if !message.retain || !self.retained_is_full(message) {
            return None;
        }
        let reason = DropReason::RetainedFull;
        effects.push(Effect::Dropped { client_id: None, message: message.clone(), reason });
        Some(Verdict::RetainedFull)
    }

    /// Rejects publishes from a fenced connection, and QoS 2 retransmissions. \[MQTT-4.3.3-10\]
    fn refuse_publish(&mut self, publish: &Publish) -> Option<Verdict> {
        let session = publish.session;
        if !self.admit(session) {
            return Some(Verdict::Fenced);
        }
        // The session's home shard knows the latest attachment, so only other shards need publisher
        // fencing.
        let elsewhere = session.incarnation.shard() != self.shard;
        let publisher = &publish.message.publisher;
        if elsewhere && !self.authors.admit(publisher, session, self.time, TOMBSTONE_TTL) {
            return Some(Verdict::Fenced);
        }
        let id = publish.inbound?;
        let held = self.participants.get(&session.incarnation)?;
        held.inbound.contains(&id).then_some(Verdict::Duplicate)
    }

    /// Stores the publisher's epoch, and the packet identifier until PUBREL. An earlier `Touch` has
    /// registered this shard with the session's home shard. If this is the home shard, it registers
    /// itself here.
    fn remember_publisher(&mut self, publish: &Publish) {
        let Attachment { incarnation, epoch } = publish.session;
        let new = || Participant::new(publish.message.publisher.clone(), epoch);
        self.participants.get_or_insert_with(incarnation, new).inbound.extend(publish.inbound);
        if let Some(record) = self.sessions.get_mut(&incarnation) {
            record.touched.insert(self.shard);
        }
    }

    /// Publishes a will. If the limit on retained messages is reached, the will is delivered
    /// without being retained.
    pub(super) fn publish_will(
        &mut self,
        will: &Rc<Message>,
        expiry_s: Option<u32>,
        effects: &mut Vec<Effect>,
    ) {
        let mut message = Message::clone(will);
        message.expires_at = message::expires_at(self.time, expiry_s);
        let is_full = message.retain && self.retained_is_full(&message);
        message.retain &= !is_full;
        let message = Rc::new(message);
        if is_full {
            let reason = DropReason::RetainedFull;
            effects.push(Effect::Dropped { client_id: None, message: message.clone(), reason });
        }
        self.take_effect(&message, None, effects);
    }

    /// Retains, queues and delivers a message. Returns whether it matched a session or was queued
    /// for a gateway.
    fn take_effect(
        &mut self,
        message: &Rc<Message>,
        passage: Option<UnloggedPublishId>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if message.retain {
            self.retain(message);
        }
        let (mut volatile, mut hearers) = (self.hearers(&message.topic), Vec::new());
        if message.qos > QoS::AtMostOnce {
            std::mem::swap(&mut volatile, &mut hearers);
        }
        effects.push(Effect::Live { message: message.clone(), hearers: volatile });
        let targets = self.targets(message);
        let matched = !targets.is_empty() || !hearers.is_empty();
        let mut offset = None;
        for target in targets {
            if target.qos == QoS::AtMostOnce {
                effects.push(target.volatile(message));
                continue;
            }
            let at = *offset.get_or_insert_with(|| self.log.append(message.clone()));
            self.enqueue(target, at, effects);
        }
        if !hearers.is_empty() {
            let at = *offset.get_or_insert_with(|| self.log.append(message.clone()));
            self.enqueue_for_hubs(&hearers, at, passage, effects);
        }
        if let Some(offset) = offset {
            self.log.release(offset);
        }
        matched
    }

    /// All recipient sessions on this shard, including one chosen member of each matching shared
    /// subscription.
    fn targets(&mut self, message: &Message) -> Vec<Target> {
        let mut targets = self.ordinary_targets(message);
        for filter in self.matching_groups(&message.topic) {
            if let Some(member) = self.pick_member(&filter, &message.topic) {
                targets.push(Target::of_member(message, &filter, &member));
            }
        }
        targets
    }

    pub(super) fn ordinary_targets(&self, message: &Message) -> Vec<Target> {
        let mut targets = Vec::new();
        self.routes.for_each_match(&message.topic, |session, subscription| {
            if !self.leaves_out(*session, subscription, message) {
                targets.push(Target::of(message, *session, subscription));
            }
        });
        targets.sort_by_key(|target| target.session);
        targets.dedup_by(|later, kept| {
            let same = later.session == kept.session;
            if same {
                kept.merge(later.clone());
            }
            same
        });
        targets
    }

    /// Whether a subscription excludes a message that its filter matches.
    pub(super) fn leaves_out(
        &self,
        session: Incarnation,
        subscription: &Subscription,
        message: &Message,
    ) -> bool {
        subscription.leaves_out(&self.participants[&session].client_id, message)
    }

    pub(super) fn matching_groups(&self, topic: &TopicName) -> Vec<TopicFilter> {
        let mut filters = Vec::new();
        self.group_routes.for_each_match(topic, |filter, ()| filters.push(filter.clone()));
        filters
    }

    /// Queues a message for a session. If the queue is full, the message is dropped with a recorded
    /// reason.
    pub(super) fn enqueue(&mut self, target: Target, offset: Offset, effects: &mut Vec<Effect>) -> bool {
        let message = self.log.get(offset).clone();
        let Some(held) = self.participants.get_mut(&target.session) else { return false };
        let (waiting, bytes) = held.queue.backlog();
        if waiting >= self.limits.queue_messages_max || bytes + message.size() > self.limits.queue_bytes_max {
            let client_id = Some(held.client_id.clone());
            effects.push(Effect::Dropped { client_id, message, reason: DropReason::QueueFull });
            return true;
        }
        let Target { session, qos, retain, subscription_ids, group } = target;
        held.queue.push(Queued { offset, qos, retain, subscription_ids, group }, message.size());
        self.log.retain(offset);
        effects.push(Effect::Ready(session));
        true
    }
}
