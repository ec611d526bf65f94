//! Loads a backup into the shard state. See [`RestoreOp`] for the protocol.
//!
//! The limits on sessions, queues and retained messages do not apply, so that nothing is dropped.

use super::ShardState;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{COUNTER_MAX, QueuePos, SessionEpoch, SessionId, is_archive};
use crate::base::time::Duration;
use crate::codec::packet::QoS;
use crate::message::{Message, is_node};
use crate::shard::admin::record::{DeliveryBackup, SessionBackup, WillBackup};
use crate::shard::admin::restore::{RestoreItem, RestoreOp, RestoreProgress, RestoreStatus};
use crate::shard::apply_result::SideEffect;
use crate::shard::cross_shard::CrossShardOp;
use crate::shard::entry::{FencingToken, QueueLimits, StoredWill};
use crate::shard::queue::{Queue, QueuedMessage};
use crate::shard::session::Subscription;
use crate::shard::session::read_rules::ReadRules;
use crate::shard::shard_set::ShardSet;
use crate::shard::shared_subscriptions::GroupMember;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::rc::Rc;

/// The largest run of completed positions within a queue. Deliveries complete out of order only
/// within a window of packet identifiers.
const POSITION_GAP_MAX: u64 = 1 << 16;

/// The longest timer, in milliseconds: the largest interval that MQTT can express.
const TIMER_MS_MAX: u64 = u32::MAX as u64 * 1_000;

impl ShardState {
    /// Whether a backup is being loaded, during which the shard refuses clients.
    pub(crate) fn is_restoring(&self) -> bool {
        self.admin.restore.is_some_and(|progress| !progress.is_finished)
    }

    pub(super) fn apply_restore(&mut self, op: &RestoreOp, effects: &mut Vec<SideEffect>) -> RestoreStatus {
        let loading = self.admin.restore.filter(|progress| !progress.is_finished);
        let loading_of = |backup: &u64| loading.filter(|progress| progress.backup == *backup);
        let (mut sessions, mut retained) = (0, 0);
        if matches!(op, RestoreOp::Query | RestoreOp::Begin { .. }) {
            sessions = self.sessions().filter(|it| it.durable && !is_archive(&it.client_id)).count() as u64;
            retained = self.client_retained_count() as u64;
        }
        match op {
            RestoreOp::Query => {}
            RestoreOp::Begin { backup } => {
                // A delayed repetition must not restart a restore that has finished.
                let is_new = self.admin.restore.is_none_or(|progress| progress.backup != *backup);
                if is_new && sessions + retained == 0 && loading.is_none_or(|progress| progress.items == 0) {
                    self.begin_restore(*backup, effects);
                }
            }
            RestoreOp::Abort { backup } => {
                if loading_of(backup).is_some_and(|progress| progress.items == 0) {
                    self.admin.restore = None;
                }
            }
            RestoreOp::Load { backup, first, items } => {
                if let Some(mut progress) = loading_of(backup).filter(|progress| progress.items >= *first) {
                    let applied = usize::try_from(progress.items - first).unwrap_or(usize::MAX);
                    let valid = items.iter().skip(applied).take_while(|item| self.load(item, effects));
                    progress.items += valid.count() as u64;
                    self.admin.restore = Some(progress);
                }
            }
            RestoreOp::Finish { backup } => {
                if let Some(progress) = loading_of(backup) {
                    self.admin.restore = Some(RestoreProgress { is_finished: true, ..progress });
                }
            }
        }
        RestoreStatus { progress: self.admin.restore, sessions, retained }
    }

    fn begin_restore(&mut self, backup: u64, effects: &mut Vec<SideEffect>) {
        let clean: Vec<SessionId> = self.sessions().map(|record| record.session_id).collect();
        for session in clean {
            // Discard the will message. If retained, it could make another shard non-empty before that shard
            // begins its restore, which it would then refuse.
            self.sessions.get_mut(session).into_iter().for_each(|record| record.will = None);
            self.lifecycle(effects).delete(session);
        }
        let first_session = self.sessions.next_session_id();
        self.admin.restore = Some(RestoreProgress { backup, first_session, items: 0, is_finished: false });
    }

    /// Applies one item. Returns false, and changes nothing, if it contradicts the state.
    fn load(&mut self, item: &RestoreItem, effects: &mut Vec<SideEffect>) -> bool {
        match item {
            RestoreItem::Session { session, consuming } => return self.load_session(session, *consuming),
            RestoreItem::SessionState { session, client_id, routes, read_rules } => {
                let session_states = &self.topics.session_states;
                let is_known = session_states.get(*session).is_some()
                    || session_states.tombstones().contains_key(session);
                let is_foreign =
                    !self.context.is_home_of(*session) && session.shard().0 < self.context.placement.shards();
                if is_known || !is_foreign {
                    return false;
                }
                self.load_session_state(*session, client_id, routes, read_rules.as_ref());
            }
            RestoreItem::Queued { message, deliveries, keeps_positions } => {
                return self.load_queued(message, deliveries, *keeps_positions, effects);
            }
            RestoreItem::Release { session, position } => {
                let Some(session_state) = self.topics.session_states.get_mut(*session) else { return false };
                pad_to(&mut session_state.queue, *position);
                session_state.queue.push_without_message(true);
                session_state.queue.mark_sent(session_state.queue.tail());
            }
            RestoreItem::Retained(message) => {
                let message = self.with_shard_expiry(message);
                self.topics.retained.set(&message, &mut self.topics.messages, &mut self.context.deadlines);
            }
            RestoreItem::Reassigned { message, group } => {
                let queues = self.topics.shared.queues_for(message);
                let offset = self.topics.messages.append_as(self.with_shard_expiry(message), !queues);
                let limits = QueueLimits {
                    queue_messages_max: u32::MAX,
                    queue_bytes_max: u64::MAX,
                    ..self.context.limits
                };
                // The result is ignored: if the group has no durable members, nobody needs the message.
                if queues {
                    self.topics.dispatcher(&limits, effects).publish(group, offset, false);
                } else {
                    self.topics.reassign(group, offset, None, &limits, effects);
                }
                self.topics.messages.release(offset);
            }
            RestoreItem::Timers { session, expires_in_ms, will } => {
                return self.start_timers(*session, *expires_in_ms, will.as_ref());
            }
            RestoreItem::Will(WillBackup { message, expiry_s }) => {
                let op = CrossShardOp::Publish { message: message.clone(), expiry_s: *expiry_s };
                self.topics.apply_peer_op(&op, &mut self.context, effects);
            }
        }
        true
    }

    fn load_session(&mut self, backup: &SessionBackup, consuming: ShardSet) -> bool {
        let SessionBackup { key: session, client_id, subscriptions, read_rules, .. } = backup;
        let is_valid = *session == self.sessions.next_session_id()
            && backup.expiry_s > 0
            && !is_node(client_id)
            && self.sessions.find(client_id).is_none()
            && self.context.placement.session_shard(client_id) == self.context.shard
            && consuming.iter().all(|shard| shard.0 < self.context.placement.shards())
            && consuming.union(self.context.shards_of_all(subscriptions.iter().map(|(filter, _)| filter)))
                == consuming;
        if !is_valid {
            return false;
        }
        self.sessions.create(client_id, backup.expiry_s);
        backup.owner.iter().for_each(|owner| self.sessions.set_owner(*session, owner));
        let record = self.sessions.get_mut(*session).expect("the session was created above");
        record.consuming = consuming;
        for (filter, subscription) in subscriptions {
            record.subscriptions.insert(filter.clone(), *subscription);
        }
        self.topics.shared.set_read_rules(*session, read_rules.as_ref());
        if consuming.contains(self.context.shard) {
            self.load_session_state(*session, client_id, subscriptions, read_rules.as_ref());
        }
        if !backup.exchanges.is_empty() {
            self.admin.exchanges.insert(*session, Rc::new(backup.exchanges.clone()));
        }
        true
    }

    /// Creates a session's queue, and the routes of those subscriptions that can match here. Unlike
    /// a SUBSCRIBE, this queues no retained messages, whatever the Retain Handling option.
    fn load_session_state(
        &mut self,
        session: SessionId,
        client_id: &ByteString,
        subscriptions: &[(TopicFilter, Subscription)],
        read_rules: Option<&Rc<ReadRules>>,
    ) {
        let fencing_token = FencingToken { session_id: session, epoch: SessionEpoch(0) };
        self.topics.session_states.bind(fencing_token, client_id, 0, None, &mut Vec::new());
        self.topics.shared.set_read_rules(session, read_rules);
        for (filter, subscription) in subscriptions {
            if !self.context.shards_of(filter).contains(self.context.shard) {
                continue;
            }
            let session_state =
                self.topics.session_states.get_mut(session).expect("the participant was bound above");
            let is_replaced = session_state.routes.insert(filter.clone(), *subscription).is_some();
            if filter.share().is_some() {
                self.topics.shared.subscribe(
                    filter,
                    GroupMember { session, subscription: *subscription },
                    is_replaced,
                    false,
                );
            } else {
                self.topics.session_states.add_route(filter, session, *subscription);
            }
        }
    }

    fn load_queued(
        &mut self,
        message: &Rc<Message>,
        deliveries: &[DeliveryBackup],
        keeps_positions: bool,
        effects: &mut Vec<SideEffect>,
    ) -> bool {
        let is_valid = |delivery: &DeliveryBackup| {
            (delivery.qos > QoS::AtMostOnce || self.context.level >= FeatureLevel::ANNOTATIONS)
                && self.topics.session_states.get(delivery.session).is_some()
        };
        if !deliveries.iter().all(is_valid) {
            return false;
        }
        let queues = self.topics.shared.queues_for(message);
        // All members are disconnected after a restore, so unsent messages return to their group's queue.
        let returns = |delivery: &DeliveryBackup| queues && !delivery.maybe_sent;
        let is_shared = deliveries.iter().any(|delivery| delivery.group.is_some() && !returns(delivery));
        let offset = self.topics.messages.append_as(self.with_shard_expiry(message), is_shared);
        for delivery in deliveries {
            let DeliveryBackup { session, position, maybe_sent, qos, retain, subscription_ids, group } =
                delivery;
            if *maybe_sent && *qos == QoS::AtMostOnce {
                continue;
            }
            if let Some(group) = group.as_ref().filter(|_| returns(delivery))
                && self.topics.dispatcher(&self.context.limits, effects).publish(group, offset, false)
            {
                continue;
            }
            let queue =
                &mut self.topics.session_states.get_mut(*session).expect("the delivery was validated").queue;
            if keeps_positions {
                pad_to(queue, *position);
            }
            let (subscription_ids, group) = (subscription_ids.clone(), group.clone());
            queue.push(
                QueuedMessage { offset, qos: *qos, retain: *retain, subscription_ids, group },
                message.size(),
            );
            if keeps_positions && *maybe_sent {
                queue.mark_sent(queue.tail());
            }
            self.topics.messages.retain(offset);
            self.topics.on_imported(*session, message, (*qos, *retain), self.context.level);
        }
        self.topics.messages.release(offset);
        true
    }

    fn start_timers(
        &mut self,
        session: SessionId,
        expires_in_ms: Option<u64>,
        will: Option<&(WillBackup, u64)>,
    ) -> bool {
        let now = self.context.time;
        // Deadlines are processed before an entry's operation, so a new one must lie in the future.
        let after = |ms: u64| now + Duration::from_millis(ms.clamp(1, TIMER_MS_MAX));
        // An administrator may have deleted the session since it was loaded.
        let Some(record) = self.sessions.get_mut(session) else {
            return session < self.sessions.next_session_id();
        };
        record.cancel_timeouts(&mut self.context.deadlines);
        record.expires_at = expires_in_ms.map(after);
        record.will = will.map(|(will, delay_ms)| {
            let delay_s = u32::try_from(delay_ms / 1_000).unwrap_or(u32::MAX);
            Box::new(StoredWill { delay_s, expiry_s: will.expiry_s, message: Message::clone(&will.message) })
        });
        record.will_due = will.map(|(_, delay_ms)| after(expires_in_ms.unwrap_or(u64::MAX).min(*delay_ms)));
        record.schedule_timeouts(&mut self.context.deadlines);
        true
    }

    /// Converts a restored message's remaining lifetime to shard time.
    fn with_shard_expiry(&self, message: &Rc<Message>) -> Rc<Message> {
        let Some(left) = message.expires_at else { return message.clone() };
        let expires_at = self.context.time + Duration::from_millis(left.as_millis().min(TIMER_MS_MAX));
        Rc::new(Message { expires_at: Some(expires_at), ..Message::clone(message) })
    }
}

/// Makes `position` the next position of `queue`, by marking the positions before it as complete.
/// A position that no queue can have produced is ignored.
fn pad_to(queue: &mut Queue, position: QueuePos) {
    if position.0 > COUNTER_MAX || queue.try_continue_at(position) {
        return;
    }
    let gap = position.0.checked_sub(queue.tail().0).filter(|gap| *gap <= POSITION_GAP_MAX);
    (0..gap.unwrap_or(0)).for_each(|_| queue.push_without_message(false));
}
