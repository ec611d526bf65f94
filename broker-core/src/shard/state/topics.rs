//! A shard's role as the owner of topics: matches published messages against subscriptions and
//! queues them for sessions and gateways.

use super::context::ShardContext;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::base::shared_map::SharedMap;
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::message::annotation::ArrivalStamp;
use crate::message::audience::{MessageAudience, SharedGroupRoute};
use crate::message::{self, Message, bridged_expiry};
use crate::shard::apply_result::{ApplyResult, SideEffect};
use crate::shard::clean_batch::CleanSubscribed;
use crate::shard::clean_queue::{CleanQueueEntry, CleanSessionQueues};
use crate::shard::cross_shard::CrossShardOp;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::entry::{DeliveryStep, PublishOp, QueueLimits};
use crate::shard::message_store::MessageStore;
use crate::shard::publisher_fencing::PublisherFencing;
use crate::shard::queue::QueuedMessage;
use crate::shard::request_id::{GatewayId, UnloggedPublishId};
use crate::shard::retained::RetainedMessages;
use crate::shard::retained_cursors::{DestinationQueue, RetainedCursors};
use crate::shard::session::Subscription;
use crate::shard::session_state::overflow;
use crate::shard::session_state::retired::RetiredQueues;
use crate::shard::session_state::{Recipient, SessionShardStates, send_span};
use crate::shard::shared_subscriptions::dispatch::GroupDispatcher;
use crate::shard::shared_subscriptions::peers::TargetGroup;
use crate::shard::shared_subscriptions::{GroupMember, SharedGroups, SharedSubscriptions, may_reassign};
use crate::shard::stuck_messages::StuckMessageRecord;
use crate::topic::{TopicFilter, TopicName};
use std::collections::BTreeMap;
use std::rc::Rc;

const RECIPIENT_BUFFER_CAPACITY_MAX: usize = 64;

/// The state that a shard holds for its topics.
#[derive(Clone, Debug)]
pub(super) struct TopicState {
    pub(super) messages: MessageStore,
    pub(super) session_states: SessionShardStates,
    pub(super) publishers: PublisherFencing,
    /// The connection of each client and topic whose publish a full queue has refused lately.
    pub(super) refused: PublisherFencing,
    pub(super) shared: SharedSubscriptions,
    pub(super) clean_queues: CleanSessionQueues,
    pub(super) retained: RetainedMessages,
    pub(super) cursors: RetainedCursors,
    pub(super) retired: RetiredQueues,
    pub(super) stuck: SharedMap<SessionId, StuckMessageRecord>,
    /// Empty between entries.
    pub(super) recipient_buffer: Vec<Recipient>,
}

impl TopicState {
    pub(super) fn new() -> Self {
        TopicState {
            messages: MessageStore::default(),
            session_states: SessionShardStates::new(),
            publishers: PublisherFencing::default(),
            refused: PublisherFencing::default(),
            shared: SharedSubscriptions::new(SharedGroups::default(), SharedMap::new()),
            clean_queues: CleanSessionQueues::new(BTreeMap::new(), SharedMap::new()),
            retained: RetainedMessages::new(),
            cursors: RetainedCursors::default(),
            retired: RetiredQueues::default(),
            stuck: SharedMap::new(),
            recipient_buffer: Vec::new(),
        }
    }

    /// Applies a publish from a connection that the caller has checked is not fenced. `unlogged_id`
    /// is set if the message may already have been delivered without a log entry.
    pub(super) fn publish(
        &mut self,
        publish: &PublishOp,
        unlogged_id: Option<UnloggedPublishId>,
        context: &mut ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        let PublishOp { session, inbound, message } = publish;
        // Reject a publish from a superseded connection of the client. The session's home shard
        // already knows the latest connection, so only other shards need this check.
        if !context.is_home_of(session.session_id)
            && !self.publishers.admit(&message.publisher, *session, context.time, TOMBSTONE_TTL)
        {
            return ApplyResult::Fenced;
        }
        // A QoS 2 retransmission has no effect. [MQTT-4.3.3-10]
        // This check precedes the limits: a refusal would free the identifier of an accepted message.
        if inbound.is_some_and(|id| self.session_states.has_inbound(session.session_id, id)) {
            return ApplyResult::Duplicate;
        }
        if context.is_copy(message) && self.retained.is_outdated_echo(message, context.time, &self.messages) {
            inbound.iter().for_each(|id| self.session_states.add_inbound(*session, &message.publisher, *id));
            return ApplyResult::Accepted { matched: true };
        }
        // A publisher that cannot be told of the limit would lose its message, so that is delivered without
        // being retained. A bridge's copy of an old retained message is no new message.
        let is_retained_full = self.is_retained_full(message, &context.limits);
        if is_retained_full
            && (context.level < FeatureLevel::LOSSLESS_QUEUES
                || message.gets_reason_code()
                || message.is_copy())
        {
            effects.push(not_retained(message));
            return ApplyResult::RetainedFull;
        }
        if let Some(refusal) = self.refuse_publish(*session, message, context, effects) {
            return refusal;
        }
        let unretained =
            is_retained_full.then(|| Rc::new(Message { retain: false, ..Message::clone(message) }));
        effects.extend(unretained.iter().map(not_retained));
        let message = unretained.as_ref().unwrap_or(message);
        // Only an accepted message takes its identifier, because the client reuses a refused one at once.
        if let Some(id) = inbound {
            self.session_states.add_inbound(*session, &message.publisher, *id);
        }
        ApplyResult::Accepted { matched: self.fan_out(message, unlogged_id, context, effects) }
    }

    /// Publishes a node's `$SYS` message, a dead letter or an administrator's message. It has no session, so it
    /// is never fenced, and the node's request stream deduplicates it.
    pub(super) fn publish_sys(
        &mut self,
        message: &Rc<Message>,
        context: &mut ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        let earlier = effects.len();
        if self.is_retained_full(message, &context.limits) {
            // A refused dead letter is not lost: its message stays in the bridge's queue.
            effects.extend((!message.topic.is_dead_letter()).then(|| not_retained(message)));
            return ApplyResult::RetainedFull;
        }
        if context.level >= FeatureLevel::LOSSLESS_QUEUES
            && !message.topic.is_reserved()
            && let Some(queue) = self.refusing_queue(message, context)
        {
            effects.push(SideEffect::Refused { queue });
            return ApplyResult::QueueFull;
        }
        let matched = self.fan_out(message, None, context, effects);
        // Report a dropped dead letter as unmatched. After a match its stored copy is deleted, which would
        // lose it.
        let is_lost = message.topic.is_dead_letter()
            && effects[earlier..].iter().any(|effect| matches!(effect, SideEffect::Dropped { .. }));
        ApplyResult::Accepted { matched: matched && !is_lost }
    }

    /// Delivers an unlogged message to the matching sessions, and returns whether any matched.
    /// `rotation` selects the members of shared subscriptions.
    pub(super) fn route_qos0(
        &self,
        message: &Rc<Message>,
        rotation: u64,
        mut deliver: impl FnMut(SideEffect),
    ) -> bool {
        let mut matched = false;
        if self.session_states.has_routes() {
            for recipient in self.session_states.recipients(message) {
                matched |= !self.session_states.is_archive(&recipient);
                deliver(recipient.volatile(message));
            }
        }
        if !self.shared.is_empty() {
            for target in self.shared.targets(message) {
                if let Some(recipient) =
                    self.shared.pick_unlogged(&target, message, rotation, &self.session_states)
                {
                    matched = true;
                    deliver(recipient.volatile(message));
                }
            }
        }
        matched
    }

    /// Whether a shared subscription matches `topic`, or a QoS 1 or 2 subscription that satisfies
    /// `predicate` does.
    pub(super) fn has_queueing_subscriber(
        &self,
        topic: &TopicName,
        predicate: impl Fn(SessionId, &Subscription) -> bool,
    ) -> bool {
        let queues = |session, subscription: &Subscription| {
            subscription.options.qos > QoS::AtMostOnce && predicate(session, subscription)
        };
        self.session_states.any_route(topic, queues) || self.shared.matches(topic)
    }

    /// Subscribes a gateway to a filter. If `retained_tag` is set, the matching retained messages
    /// are queued with that tag in the same entry, so that there is no gap or overlap between them
    /// and later messages. Those beyond one batch follow through a cursor.
    pub(super) fn subscribe_gateway(
        &mut self,
        gateway: GatewayId,
        filter: &TopicFilter,
        retained_tag: Option<u64>,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> CleanSubscribed {
        self.clean_queues.subscribe(gateway, filter);
        if let Some(tag) = retained_tag {
            let offsets = self.retained_for_clean_queue(gateway, tag, filter, context, effects);
            let clean_queue = &self.clean_queues.by_gateway()[&gateway];
            let Some(offsets) = offsets else {
                return CleanSubscribed::CursorOpened { from: clean_queue.tail() };
            };
            let retained = offsets.len() as u64;
            if context.level >= FeatureLevel::LOSSLESS_CLEAN_QUEUES && !clean_queue.admits_retained(retained)
            {
                marker!(SubscriptionDeferred);
                return CleanSubscribed::Busy { tail: clean_queue.tail(), retained };
            }
            for offset in offsets {
                let entry = CleanQueueEntry { offset, tag: retained_tag };
                self.clean_queues.enqueue(
                    gateway,
                    entry,
                    None,
                    &mut self.messages,
                    context.clean_limits(),
                    effects,
                );
            }
        }
        CleanSubscribed::Started { from: self.clean_queues.by_gateway()[&gateway].tail() }
    }

    /// Records the delivery outcomes of positions in a session's queue.
    pub(super) fn record_progress(
        &mut self,
        session: SessionId,
        steps: &[(QueuePos, DeliveryStep)],
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) {
        self.apply_lock_steps(session, steps, limits, effects);
        let Some(session_state) = self.session_states.get_mut(session) else { return };
        let mut shared = Vec::new();
        for &(position, step) in steps.iter().filter(|(_, step)| !step.is_lock_step()) {
            // A message of a shared subscription is released later, because another member may get it.
            let release = |queued: &QueuedMessage| match queued.group {
                Some(_) => self.messages.size_of(queued.offset),
                None => self.messages.release_sized(queued.offset),
            };
            let Some(queued) = session_state.queue.finish(position, step == DeliveryStep::Received, release)
            else {
                continue;
            };
            if queued.group.is_some() {
                shared.push((position, queued, step == DeliveryStep::Declined));
            }
        }
        self.finish_shared(session, shared, limits, effects);
        self.report_gap_if_reached(session, effects);
        self.forget_spent_lock(session);
    }

    /// Applies an operation from a session's home shard, which may be this shard.
    pub(super) fn apply_peer_op(
        &mut self,
        op: &CrossShardOp,
        context: &mut ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        match op {
            CrossShardOp::Bind { fencing_token, client_id, window, gateway } => {
                let span = send_span(*window, context.placement.shards());
                self.session_states.bind(*fencing_token, client_id, span, *gateway, effects);
                self.announce_retained(fencing_token.session_id, effects);
                self.report_gap(fencing_token.session_id, effects);
                self.dispatcher(&context.limits, effects).refill(fencing_token.session_id);
            }
            CrossShardOp::Unbind { fencing_token, sent } => {
                self.session_states.unbind(*fencing_token, *sent, effects);
                self.settle_stuck(fencing_token.session_id, &context.limits, effects);
                self.dispatcher(&context.limits, effects).take_back_unsent(fencing_token.session_id);
                self.unlock_if_unbound(fencing_token.session_id);
            }
            // A member's share of its window depends on all of its subscriptions.
            CrossShardOp::Route { fencing_token, filter, subscription, existed } => {
                self.route(fencing_token.session_id, filter, *subscription, *existed, context, effects);
                self.dispatcher(&context.limits, effects).refill(fencing_token.session_id);
            }
            CrossShardOp::Unroute { fencing_token, filter } => {
                self.unroute(fencing_token.session_id, filter);
                let mut dispatcher = self.dispatcher(&context.limits, effects);
                dispatcher.on_member_change(filter);
                dispatcher.refill(fencing_token.session_id);
            }
            CrossShardOp::Retire { session_id } => self.retire(*session_id, context, effects),
            CrossShardOp::Publish { message, expiry_s } => {
                self.publish_will(message, *expiry_s, context, effects);
            }
            CrossShardOp::PublishDue { message, expiry_s, due } => {
                let due_at = due.superseded_after(context.time);
                if due_at.is_some_and(|due_at| self.retained.supersedes(message, due_at, &self.messages)) {
                    effects.push(SideEffect::WillSuperseded(message.clone()));
                } else {
                    self.publish_will(message, *expiry_s, context, effects);
                }
            }
            // These rules cannot leak: the home shard has registered this shard with a `Bind`
            // first, so it sends a `Retire` that removes them when the session ends.
            CrossShardOp::ReadRules { session_id, rules } => {
                self.change_read_rules(*session_id, rules.as_ref(), context.level);
                self.dispatcher(&context.limits, effects).on_read_rules(*session_id);
            }
            CrossShardOp::CleanMember { session_id } => _ = self.shared.clean_members.insert(*session_id, ()),
        }
    }

    /// Adds a session's subscription to this shard and queues the matching retained messages
    /// atomically. The session's home shard has already accepted the subscription, so the
    /// connection's epoch is not checked. \[MQTT-3.8.4-3, -4\]
    fn route(
        &mut self,
        session: SessionId,
        filter: &TopicFilter,
        subscription: Subscription,
        existed: bool,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        // The home shard sends a `Bind` before any subscription, and the `Bind` creates this
        // shard's state for the session.
        let Some(session_state) = self.session_states.get_mut(session) else { return };
        let is_replaced = session_state.routes.insert(filter.clone(), subscription).is_some();
        if filter.share().is_some() {
            let is_peer = message::is_node(&session_state.client_id);
            self.shared.subscribe(filter, GroupMember { session, subscription }, is_replaced, is_peer);
            return self.dispatcher(&context.limits, effects).on_member_change(filter);
        }
        self.session_states.add_route(filter, session, subscription);
        if !subscription.options.retain_handling.sends_retained(!existed) {
            return;
        }
        // Raise the queue limits to fit all retained messages. They are already stored, so queueing adds only
        // references.
        let is_paced = context.level >= FeatureLevel::PACED_RETAINED;
        let limits = if is_paced { self.retained.with_room_for_all(&context.limits) } else { context.limits };
        let mut has_qos0_backlog = None;
        let mut offsets = self.retained_for_session(session, filter, subscription, context, effects);
        let session_state = &self.session_states.by_session()[&session];
        // A federated peer publishes each message that it gets, so its clients would get both copies.
        if context.level >= FeatureLevel::RETAINED_ONCE_PER_PEER && message::is_node(&session_state.client_id)
        {
            RetainedMessages::exclude_queued(&mut offsets, &session_state.queue, &self.messages);
        }
        for offset in offsets {
            let message = self.messages.get(offset).clone();
            if message::withholds_retained(&self.session_states.by_session()[&session].client_id, &message) {
                continue;
            }
            // No Local. Below feature level 3 it did not apply to retained messages, and an old log must
            // replay to the same state. [MQTT-3.8.3-3]
            if context.level >= FeatureLevel::RETAINED_NO_LOCAL
                && self.session_states.excludes(session, &subscription, &message)
            {
                continue;
            }
            // A retained message that is sent for a new subscription has the RETAIN flag set.
            // [MQTT-3.3.1-8]
            let recipient = Recipient { retain: true, ..Recipient::new(&message, session, &subscription) };
            // The topic may no longer be queued, so that newer messages would overtake a queued one. Thus
            // QoS 0 is queued only if it could otherwise overtake older messages.
            let scan = || self.session_states.by_session()[&session].queue.has_qos0();
            if self.bypasses_queue(&recipient, &message, context)
                || (recipient.qos == QoS::AtMostOnce && !*has_qos0_backlog.get_or_insert_with(scan))
            {
                effects.push(recipient.volatile(&message));
            } else {
                let recipient = self.mark_if_denied(recipient, offset);
                self.session_states.enqueue(recipient, offset, &mut self.messages, &limits, effects);
            }
        }
    }

    /// Removes a session's subscription from this shard. Messages that are already queued are still
    /// delivered. \[MQTT-3.10.4-2, -3\]
    fn unroute(&mut self, session: SessionId, filter: &TopicFilter) {
        let Some(session_state) = self.session_states.get_mut(session) else { return };
        if session_state.routes.remove(filter).is_some() {
            self.remove_route(filter, session);
        }
    }

    fn remove_route(&mut self, filter: &TopicFilter, session: SessionId) {
        if filter.share().is_none() {
            self.session_states.remove_route(filter, session);
            self.cursors.unsubscribe(session, filter);
        } else {
            self.shared.unsubscribe(filter, session);
        }
    }

    /// Removes an ended session. Its messages from shared subscriptions are reassigned to other
    /// members where possible, and the rest are dropped with a recorded reason.
    fn retire(&mut self, session: SessionId, context: &mut ShardContext, effects: &mut Vec<SideEffect>) {
        if !context.is_home_of(session) {
            // Delayed requests of the ended session reach this shard directly, and only the tombstone fences
            // them.
            self.session_states.add_tombstone(session, context.time, &mut context.deadlines);
        }
        self.shared.set_read_rules(session, None);
        self.shared.clean_members.remove(&session);
        let Some(mut session_state) = self.session_states.remove(session) else { return };
        self.stuck.remove(&session);
        self.cursors.remove(DestinationQueue::Session(session));
        for filter in session_state.routes.keys() {
            self.remove_route(filter, session);
        }
        let has_queues = self.shared.has_queues();
        if has_queues {
            self.dispatcher(&context.limits, effects).on_session_end(session, &mut session_state);
        }
        let must_reassign = !has_queues && session_state.queue.slots().has_shared();
        if context.level >= FeatureLevel::RETIRED_QUEUES
            && RetiredQueues::accepts(&session_state.queue)
            && !must_reassign
        {
            return self.retired.insert(session, session_state);
        }
        for (queued, maybe_sent) in session_state.queue.drain() {
            let group =
                queued.group.clone().filter(|_| must_reassign && may_reassign(queued.qos, maybe_sent));
            if !group
                .is_some_and(|group| self.reassign(&group, queued.offset, None, &context.limits, effects))
            {
                overflow::record_drop(
                    &session_state.client_id,
                    &queued,
                    DropReason::SessionEnded,
                    &self.messages,
                    effects,
                );
            }
            self.messages.release(queued.offset);
        }
    }

    /// Publishes a will. If the limit on retained messages is reached, the will is delivered
    /// without being retained.
    fn publish_will(
        &mut self,
        will: &Rc<Message>,
        expiry_s: Option<u32>,
        context: &mut ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        let mut message = Message::clone(will);
        message.expires_at = message::expires_at(context.time, expiry_s);
        if context.level >= FeatureLevel::ANNOTATIONS && will.is_annotated() {
            let arrived_at = Some(context.clock.wall(context.time));
            message.annotate(ArrivalStamp { arrived_at, queues_qos0: will.queues_qos0() });
        }
        let is_full =
            message.retain && self.retained.would_overflow(&message, &self.messages, &context.limits);
        message.retain &= !is_full;
        let message = Rc::new(message);
        effects.extend(is_full.then(|| not_retained(&message)));
        if message.retain && message.payload.is_empty() && context.level >= FeatureLevel::MESSAGE_MARKS {
            self.retained.date_deletion_by_will(&message, context.time, &self.messages);
        }
        self.fan_out(&message, None, context, effects);
    }

    /// Whether `message` is to be retained, and exceeds the limits.
    fn is_retained_full(&self, message: &Message, limits: &QueueLimits) -> bool {
        is_to_be_retained(message) && self.retained.would_overflow(message, &self.messages, limits)
    }

    /// Retains, queues and delivers a message. Returns whether it matched a session or was queued
    /// for a gateway.
    fn fan_out(
        &mut self,
        message: &Rc<Message>,
        unlogged_id: Option<UnloggedPublishId>,
        context: &mut ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> bool {
        self.queue_retained_early(&message.topic, context, effects);
        let is_duplicate = context.level >= FeatureLevel::UNRECORDED_COPIES
            && self.retained.has_original_of(message, &self.messages);
        let mut shortens_lifetime = false;
        if is_to_be_retained(message) {
            let previous = self.retained_of(&message.topic, context.level);
            match context.is_copy(message) {
                true => self.retained.set_copy(message, &mut self.messages, &mut context.deadlines),
                false if context.level >= FeatureLevel::MESSAGE_MARKS => {
                    self.retained.replace(message, &mut self.messages, &mut context.deadlines);
                }
                false => self.retained.set(message, &mut self.messages, &mut context.deadlines),
            }
            shortens_lifetime = previous.as_ref().is_some_and(|(offset, replaced)| {
                context.level >= FeatureLevel::BRIDGED_EXPIRY
                    && bridged_expiry::outlives(replaced, message)
                    && self.retained.by_topic().get(&message.topic) != Some(offset)
            });
            self.on_retained_changed(previous, effects);
        }
        let gateways = self.clean_queues.subscribers(&message.topic);
        let (qos0_gateways, queueing_gateways) =
            if message.qos == QoS::AtMostOnce { (gateways, Vec::new()) } else { (Vec::new(), gateways) };
        effects.push(SideEffect::Live { message: message.clone(), subscriber_gateways: qos0_gateways });
        let mut recipients = self.recipients(message);
        let groups = if self.shared.queues_for(message) { self.shared.targets(message) } else { Vec::new() };
        let mut matched =
            recipients.iter().any(|it| !self.session_states.is_archive(it)) || !queueing_gateways.is_empty();
        if is_duplicate {
            // A recording would show the copy as a new reading.
            recipients.retain(|it| !it.is_recording || it.group.is_some());
        }
        // Store up to two copies: one pinned in memory, and one that may move to disk with session queues.
        let (mut stored, mut sealable, mut timestamped) = (None, None, None);
        for mut recipient in recipients.drain(..) {
            let is_marked =
                shortens_lifetime && recipient.group.is_none() && self.is_bridge(recipient.session);
            if is_marked {
                recipient.subscription_ids.push(bridged_expiry::MARK);
            }
            if recipient.is_recording && recipient.group.is_none() && context.level >= FeatureLevel::RECORDING
            {
                recipient.qos = recipient.qos.max(QoS::AtLeastOnce);
            }
            if recipient.qos == QoS::AtMostOnce {
                if self.bypasses_queue(&recipient, message, context) {
                    effects.push(recipient.volatile(message));
                    continue;
                }
                recipient.qos = self.qos_of_queued_qos0(recipient.session);
            }
            if is_marked {
                let offset = self.messages.append_as(bridged_expiry::extended(message), false);
                self.session_states.enqueue(recipient, offset, &mut self.messages, &context.limits, effects);
                self.messages.release(offset);
                continue;
            }
            if self.session_states.is_archive(&recipient) && message.arrived_at().is_none() {
                let offset = *timestamped.get_or_insert_with(|| self.append_timestamped(message, context));
                self.enqueue(recipient, offset, context, effects);
                continue;
            }
            let is_pinned = recipient.group.is_some() || !self.messages.seals();
            let copy = if is_pinned { &mut stored } else { &mut sealable };
            let offset = *copy.get_or_insert_with(|| self.messages.append_as(message.clone(), is_pinned));
            self.enqueue(recipient, offset, context, effects);
        }
        if recipients.capacity() <= RECIPIENT_BUFFER_CAPACITY_MAX {
            self.recipient_buffer = recipients;
        }
        for TargetGroup { group, .. } in &groups {
            let copy = if self.messages.seals() { &mut sealable } else { &mut stored };
            let offset = *copy.get_or_insert_with(|| self.messages.append_as(message.clone(), false));
            matched |= self.dispatcher(&context.limits, effects).publish(group, offset, true);
        }
        for &gateway in &queueing_gateways {
            let offset = *stored.get_or_insert_with(|| self.messages.append(message.clone()));
            let entry = CleanQueueEntry { offset, tag: None };
            self.clean_queues.enqueue(
                gateway,
                entry,
                unlogged_id,
                &mut self.messages,
                context.clean_limits(),
                effects,
            );
        }
        for offset in stored.into_iter().chain(sealable).chain(timestamped) {
            self.messages.release(offset);
        }
        matched
    }

    /// Whether `recipient` gets `message` at once or never. If QoS 0 is queued, it is also queued for a
    /// connected session, so that it cannot overtake the backlog. \[MQTT-4.6.0-6\]
    ///
    /// Federated peers rely on acknowledgements to drain a backlog without loss, so they are excluded.
    fn bypasses_queue(&self, recipient: &Recipient, message: &Message, context: &ShardContext) -> bool {
        let has_queue = || {
            let client_id = &self.session_states.by_session()[&recipient.session].client_id;
            !message::is_node(client_id)
                && (context.level >= FeatureLevel::QOS0_FOR_ALL_QUEUES
                    || !client_id.starts_with(message::BRIDGE_ID_PREFIX))
        };
        recipient.qos == QoS::AtMostOnce
            && !(message.queues_qos0() && context.level >= FeatureLevel::ANNOTATIONS && has_queue())
    }

    /// The QoS with which a QoS 0 message is queued. A bridge acknowledges it, so that neither a dead
    /// connection to the remote broker nor a crash of the waiting bridge's node loses it.
    fn qos_of_queued_qos0(&self, session: SessionId) -> QoS {
        if self.is_bridge(session) { QoS::AtLeastOnce } else { QoS::AtMostOnce }
    }

    fn is_bridge(&self, session: SessionId) -> bool {
        self.session_states.by_session()[&session].client_id.starts_with(message::BRIDGE_ID_PREFIX)
    }

    /// All recipient sessions on this shard, including one chosen member of each matching shared
    /// subscription that cannot queue the message.
    fn recipients(&mut self, message: &Message) -> Vec<Recipient> {
        let mut recipients =
            self.session_states.recipients_in(std::mem::take(&mut self.recipient_buffer), message);
        if (self.shared.is_empty() && MessageAudience::of(message) != MessageAudience::Group)
            || self.shared.queues_for(message)
        {
            return recipients;
        }
        for target in self.shared.targets(message) {
            let group = &target.group;
            if let Some(peer) = self.shared.pick_peer(&target, message, &self.session_states) {
                recipients.push(peer);
            } else if let Some(member) = self.shared.pick_member(group, &message.topic, &self.session_states)
            {
                recipients.push(member.recipient(message, group));
            }
        }
        recipients
    }

    pub(super) fn dispatcher<'a>(
        &'a mut self,
        limits: &'a QueueLimits,
        effects: &'a mut Vec<SideEffect>,
    ) -> GroupDispatcher<'a> {
        let TopicState { shared, session_states, messages, retired, .. } = self;
        GroupDispatcher { shared, session_states, messages, retired, limits, effects }
    }

    /// Handles the shared messages that have left a session's queue, each with whether it was declined, and
    /// refills that queue. The gateway has already recorded the drop of a declined message that nobody takes.
    pub(super) fn finish_shared(
        &mut self,
        session: SessionId,
        finished: Vec<(QueuePos, QueuedMessage, bool)>,
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) {
        for (position, queued, is_declined) in finished {
            if self.shared.has_queues() {
                self.dispatcher(limits, effects).finish((session, position), &queued, is_declined);
                continue;
            }
            if let Some(group) = queued.group.filter(|_| is_declined) {
                self.reassign(&group, queued.offset, Some(session), limits, effects);
            }
            self.messages.release(queued.offset);
        }
        self.dispatcher(limits, effects).refill(session);
    }

    /// Reassigns a message to another member, in a shard without group queues. Returns false if no member
    /// takes it. `declined_by` is the member that was not authorized to read it.
    pub(super) fn reassign(
        &mut self,
        group: &TopicFilter,
        offset: Offset,
        declined_by: Option<SessionId>,
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) -> bool {
        let message = self.messages.get(offset).clone();
        // A declined message keeps its list of visited nodes, so that it cannot be forwarded in a loop.
        let path = declined_by.and_then(|_| SharedGroupRoute::of(&message)).map(|copy| copy.path);
        let target = TargetGroup { group: group.clone(), path: Some(path.unwrap_or_default()) };
        if let Some(peer) = self.shared.pick_peer(&target, &message, &self.session_states) {
            // A link never sends QoS 0 from its queue, so the message would block all later ones.
            if message.qos == QoS::AtMostOnce {
                effects.push(peer.volatile(&message));
                return true;
            }
            return self.session_states.enqueue(peer, offset, &mut self.messages, limits, effects);
        }
        let member = match declined_by {
            // The message was declined for lack of read permission. Choose only among authorized
            // members, or the message could be declined and reassigned forever.
            Some(_) => self.shared.pick_reader(group, &message.topic, declined_by, &self.session_states),
            None => self.shared.pick_member(group, &message.topic, &self.session_states),
        };
        let Some(member) = member else { return false };
        let recipient = member.recipient(&message, group);
        // A QoS 0 message that was queued stays queued.
        if recipient.qos == QoS::AtMostOnce && message.qos > QoS::AtMostOnce {
            effects.push(recipient.volatile(&message));
            return true;
        }
        self.session_states.enqueue(recipient, offset, &mut self.messages, limits, effects)
    }
}

/// Whether to store `message` as retained. A peer's copy for a shared subscription never is: its RETAIN flag
/// only serves members with Retain As Published.
fn is_to_be_retained(message: &Message) -> bool {
    message.retain && MessageAudience::of(message) != MessageAudience::Group
}

/// Reports that the limits have kept `message` out of the retained messages.
fn not_retained(message: &Rc<Message>) -> SideEffect {
    SideEffect::Dropped { client_id: None, message: message.clone(), reason: DropReason::RetainedFull }
}
