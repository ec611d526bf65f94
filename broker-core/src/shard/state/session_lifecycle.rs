//! A shard's role as the home of sessions: creation, takeover, subscriptions, disconnect and
//! removal. The home shard decides on each change, and then sends it to the shards of the session's
//! topics.

use super::context::ShardContext;
use super::session_table::SessionTable;
use super::topics::TopicState;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{SessionId, ShardId, is_archive};
use crate::base::time::{Duration, WallTime};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::event::SessionEnd;
use crate::message::{Message, is_node};
use crate::shard::admin::AdminState;
use crate::shard::apply_result::{ApplyResult, SideEffect};
use crate::shard::cross_shard::{CrossShardOp, SendProgress};
use crate::shard::deadlines::ALIVE_INTERVAL;
use crate::shard::entry::{AttachOp, AttachPrecondition, DetachOp, FencingToken, TakeoverDeliveryState};
use crate::shard::outbox::ShardOutboxes;
use crate::shard::presence::{self, ConnectionInfo};
use crate::shard::request_id::GatewayId;
use crate::shard::session::migration::MigrationChunk;
use crate::shard::session::owner::{OwnerClaim, SessionOwner};
use crate::shard::session::read_rules::ReadRules;
use crate::shard::session::{SessionRecord, Subscription};
use crate::shard::shard_set::ShardSet;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::rc::Rc;

/// The time that the client of a migrated session has to attach to it, before the session expiry
/// starts.
const CONNECT_GRACE: Duration = Duration::from_secs(10);

/// Applies the session operations of one entry.
pub(super) struct SessionLifecycle<'a> {
    pub(super) sessions: &'a mut SessionTable,
    pub(super) admin: &'a mut AdminState,
    pub(super) router: CrossShardRouter<'a>,
}

impl SessionLifecycle<'_> {
    /// Attaches a connecting client to a new or resumed session.
    pub(super) fn attach(
        &mut self,
        attach: &AttachOp,
        claim: Option<&OwnerClaim>,
        gateway: GatewayId,
    ) -> ApplyResult {
        let last = self.sessions.find_record(&attach.client_id).map(SessionRecord::fencing_token);
        let existing = last.map(|last| last.session_id);
        match claim {
            Some(claim) => {
                if let Some(owner) = self.sessions.conflicting_owner(&attach.client_id, claim) {
                    return ApplyResult::NotOwner { owner: owner.clone() };
                }
            }
            // The session belongs to a user, but the request names no user: its gateway does not
            // know yet that the cluster has enabled session ownership. Make the gateway retry, so
            // that it sends the user.
            None if existing.is_some_and(|session| self.sessions.owner(session).is_some()) => {
                return ApplyResult::AttachedSince { last };
            }
            None => {}
        }
        if matches!(attach.expected, AttachPrecondition::Last(expected) if expected != last) {
            return ApplyResult::AttachedSince { last };
        }
        if existing.is_none()
            && self.sessions.records().len() >= self.router.context.limits.sessions_max as usize
        {
            return ApplyResult::SessionsFull;
        }
        // All refusals precede the takeover, so that a refused CONNECT closes no connection and sends no
        // will.
        let resumed = existing.filter(|session| self.take_over(*session, attach));
        let session = resumed.unwrap_or_else(|| self.sessions.create(&attach.client_id, attach.expiry_s));
        if let Some(claim) = claim {
            self.sessions.set_owner(session, &claim.user);
        }
        let record = self.sessions.get_mut(session).expect("the session was resumed or created above");
        record.cancel_timeouts(&mut self.router.context.deadlines);
        // The new epoch fences the requests that earlier connections still have in flight.
        record.epoch = record.epoch.next();
        record.gateway = Some(gateway);
        record.expiry_s = attach.expiry_s;
        record.window = attach.window;
        record.will = attach.will.clone().map(Box::new);
        let verdict = ApplyResult::Attached {
            session: record.fencing_token(),
            present: resumed.is_some(),
            durable: record.durable,
            consuming: record.consuming,
            touched: record.touched,
        };
        let (shards, bind, is_timed) = (record.involved_shards(), record.bind(), record.is_timed());
        let has_retained_will = record.has_retained_will();
        self.sessions.set_timed(session, is_timed);
        self.sessions.set_retained_will(session, has_retained_will);
        self.sessions.will_times.ends.remove(&session);
        for shard in shards.iter() {
            self.router.send(shard, bind.clone());
        }
        verdict
    }

    /// Detaches a closed connection from its session.
    pub(super) fn detach(&mut self, detach: &DetachOp) -> ApplyResult {
        let Some(record) = self.sessions.current(detach.session) else { return ApplyResult::Fenced };
        // The connection is already closed. Closing it again would restart the session expiry and the will
        // delay.
        if record.gateway.is_none() {
            return ApplyResult::Fenced;
        }
        if let Some(expiry_s) = detach.expiry_s {
            record.expiry_s = expiry_s;
        }
        if detach.discard_will {
            record.will = None;
            self.sessions.will_times.ends.remove(&detach.session.session_id);
        }
        self.announce_close(detach.session.session_id, presence::SOCKET_CLOSED);
        let connection = TakeoverDeliveryState::Sent(detach.session, detach.sent.clone());
        let closed_at = self.router.context.time + Duration::from_millis(detach.grace_ms.into());
        self.close(detach.session.session_id, closed_at, &connection);
        ApplyResult::Applied
    }

    /// Publishes the presence event of a connection, unless it has already ended. If the gateway has
    /// published that event with the time `announced_at`, only the event for the end is owed.
    pub(super) fn announce_connect(
        &mut self,
        session: FencingToken,
        info: &ConnectionInfo,
        details: &str,
        announced_at: Option<u64>,
    ) {
        let is_open = self.sessions.current(session).is_some_and(|record| record.gateway.is_some());
        let (announcements, now_ms) = (&mut self.sessions.announcements, self.router.context.unix_ms());
        let event = match (announced_at, is_open) {
            (None, true) => announcements.on_connected(session.session_id, info, details, now_ms),
            (None, false) => None,
            (Some(at), true) => {
                announcements.open.insert(session.session_id, (info.clone(), at));
                None
            }
            (Some(at), false) => info.disconnected(presence::TAKEN_OVER, at, now_ms),
        };
        event.into_iter().for_each(|event| self.router.publish(event));
    }

    /// Publishes the presence event for the end of a connection, if that is still due.
    pub(super) fn announce_close(&mut self, session: SessionId, reason: &str) {
        if !self.sessions.announcements.open.is_empty() {
            let event = self.sessions.announcements.on_closed(session, reason, self.router.context.unix_ms());
            event.into_iter().for_each(|event| self.router.publish(event));
        }
    }

    /// Disconnects the sessions of the gateways that satisfy `is_lost`, as of the latest time at
    /// which they could still have been connected.
    pub(super) fn close_all(&mut self, last_entry_at: WallTime, is_lost: impl Fn(GatewayId) -> bool) {
        let closed_at = self.router.context.time.min(last_entry_at + ALIVE_INTERVAL);
        let lost = self.sessions.records().values().filter(|record| record.gateway.is_some_and(&is_lost));
        let lost: Vec<(SessionId, Option<GatewayId>)> = lost
            .map(|record| (record.session_id, record.gateway.filter(|_| record.has_retained_will())))
            .collect();
        for (session, will_gateway) in lost {
            marker!(SessionOrphaned);
            self.announce_close(session, presence::NODE_DOWN);
            if let Some(gateway) = will_gateway {
                self.sessions.will_times.on_orphaned(session, gateway);
            }
            self.close(session, closed_at, &TakeoverDeliveryState::Unknown);
        }
    }

    /// Removes a session from this shard and from all shards that may hold state for it. Publishes
    /// its will if that is still pending. \[MQTT-3.1.3.2\]
    pub(super) fn end(&mut self, session: SessionId, reason: SessionEnd) {
        if let Some(record) = self.sessions.get_mut(session) {
            record.cancel_timeouts(&mut self.router.context.deadlines);
        }
        if !self.admin.exchanges.is_empty() {
            self.admin.exchanges.remove(&session);
        }
        self.send_will(session);
        let Some(record) = self.sessions.remove(session) else { return };
        marker!(SessionEnded);
        self.router.topics.shared.set_read_rules(session, None);
        for shard in record.involved_shards().iter() {
            self.router.send(shard, CrossShardOp::Retire { session_id: session });
        }
        self.router.effects.push(SideEffect::Ended { session, client_id: record.client_id, why: reason });
    }

    /// Ends a session on an administrator's request, and closes its connection.
    pub(super) fn delete(&mut self, session: SessionId) {
        let Some(record) = self.sessions.get_mut(session) else { return };
        if let Some(gateway) = record.gateway.take() {
            let fencing_token = record.fencing_token();
            self.date_eviction(session, gateway);
            self.announce_close(session, presence::KICKED);
            self.unbind_all(fencing_token, &TakeoverDeliveryState::Unknown);
            self.router.effects.push(SideEffect::Evicted { session: fencing_token, gateway });
        }
        self.end(session, SessionEnd::Deleted);
    }

    /// Removes the will and sends it to its topic's shard in the same entry, so that it is
    /// published exactly once. \[MQTT-3.1.2-8, -10\]
    pub(super) fn send_will(&mut self, session: SessionId) {
        let Some(record) = self.sessions.get_mut(session) else { return };
        record.will_due = None;
        let Some(will) = record.will.take() else {
            self.sessions.will_times.ends.remove(&session);
            return;
        };
        marker!(WillSent);
        self.router.effects.push(SideEffect::WillSent { client_id: record.client_id.clone() });
        let shard = self.router.context.placement.topic_shard(&will.message.topic);
        let delay = Duration::from_secs(will.delay_s.min(record.expiry_s).into());
        let (message, expiry_s) = (Rc::new(will.message), will.expiry_s);
        let op = match self.sessions.will_times.take_due(session, delay, self.router.context.time) {
            Some(due) => CrossShardOp::PublishDue { message, expiry_s, due },
            None => CrossShardOp::Publish { message, expiry_s },
        };
        self.router.send(shard, op);
    }

    /// Adds subscriptions of a durable session, or shared subscriptions of any session.
    pub(super) fn subscribe(
        &mut self,
        session: FencingToken,
        id: Option<u32>,
        filters: &[(TopicFilter, SubscriptionOptions)],
    ) -> ApplyResult {
        if !self.sessions.is_current(session) {
            return ApplyResult::Fenced;
        }
        let results = filters.iter().map(|(filter, options)| {
            if !self.has_room_for(session.session_id, filter) {
                return Err(ReasonCode::QuotaExceeded);
            }
            self.add_subscription(session.session_id, filter, Subscription { options: *options, id });
            Ok(options.qos)
        });
        ApplyResult::Subscribed(results.collect())
    }

    pub(super) fn unsubscribe(
        &mut self,
        fencing_token: FencingToken,
        filters: &[TopicFilter],
    ) -> ApplyResult {
        let Some(record) = self.sessions.current(fencing_token) else { return ApplyResult::Fenced };
        let mut results = Vec::with_capacity(filters.len());
        for filter in filters {
            let existed = record.subscriptions.remove(filter).is_some();
            if existed {
                for shard in self.router.context.shards_of(filter).iter() {
                    self.router.send(shard, CrossShardOp::Unroute { fencing_token, filter: filter.clone() });
                }
            }
            results.push(existed);
        }
        ApplyResult::Unsubscribed(results)
    }

    /// Records a session's read rules, and forwards any change to the shards of its topics.
    pub(super) fn set_read_rules(
        &mut self,
        session: FencingToken,
        rules: Option<&Rc<ReadRules>>,
        is_joining: bool,
    ) -> ApplyResult {
        let Some(record) = self.sessions.current(session) else { return ApplyResult::Fenced };
        let session_id = session.session_id;
        let level = self.router.context.level;
        let rules = rules
            .filter(|_| is_joining || record.has_shared_subscription() || record.needs_read_rules(level));
        if rules != self.router.topics.shared.read_rules().get(&session_id) {
            // A shard with a queue compares the new rules with the old ones when it applies the operation below.
            if !record.consuming.contains(self.router.context.shard) {
                self.router.topics.shared.set_read_rules(session_id, rules);
            }
            for shard in record.consuming.iter() {
                self.router.send(shard, CrossShardOp::ReadRules { session_id, rules: rules.cloned() });
            }
        }
        ApplyResult::Applied
    }

    /// Imports one chunk of a session that is migrating from another node, creating the session if
    /// necessary. Its subscriptions were granted by the other node, and its client is told that the
    /// session is present, so the subscription limit does not apply to them.
    pub(super) fn import(
        &mut self,
        client_id: &ByteString,
        user: &SessionOwner,
        expiry_s: u32,
        chunk: &MigrationChunk,
        level: FeatureLevel,
    ) -> ApplyResult {
        let existing = self.sessions.find(client_id);
        let session = existing.unwrap_or_else(|| self.create_disconnected(client_id, user, expiry_s));
        let Some(record) = self.sessions.get_mut(session) else { return ApplyResult::Fenced };
        // A clean start has overtaken the chunk, and has discarded its session.
        if !record.durable && level >= FeatureLevel::CLEAN_START_ENDS_MIGRATION {
            return ApplyResult::Fenced;
        }
        // The session may remain from an interrupted migration, with an expiry time computed before the
        // client's last connection. Extend it.
        if level >= FeatureLevel::LOSSLESS_MIGRATION {
            let context = &mut *self.router.context;
            record.extend_expiry(context.time + CONNECT_GRACE, expiry_s, &mut context.deadlines);
        }
        let shard = self.router.context.shard;
        if record.consuming.insert(shard) {
            self.router.send(shard, record.bind());
        }
        let topics = &mut *self.router.topics;
        if !topics.session_states.import(session, chunk, &mut topics.messages) {
            return ApplyResult::Fenced;
        }
        for (queued, message) in chunk.deliveries() {
            topics.on_imported(session, message, (queued.qos, queued.retain), level);
        }
        topics.announce_retained(session, self.router.effects);
        for (filter, subscription) in &chunk.subscriptions {
            let is_new =
                self.sessions.get(session).is_some_and(|record| !record.subscriptions.contains_key(filter));
            // Below feature level 3 the subscription limit applied, and an old log must replay to the same
            // state.
            if is_new && (level >= FeatureLevel::LOSSLESS_MIGRATION || self.has_room_for(session, filter)) {
                self.add_subscription(session, filter, *subscription);
            }
        }
        self.router.effects.push(SideEffect::Ready(session));
        ApplyResult::Applied
    }

    /// Creates a disconnected session for a client that is about to connect. The session limit is
    /// not checked here, only when clients attach.
    fn create_disconnected(
        &mut self,
        client_id: &ByteString,
        user: &SessionOwner,
        expiry_s: u32,
    ) -> SessionId {
        let session = self.sessions.create(client_id, expiry_s);
        self.sessions.set_owner(session, user);
        let record = self.sessions.get_mut(session).expect("the session was created above");
        record.detach(self.router.context.time + CONNECT_GRACE);
        record.schedule_timeouts(&mut self.router.context.deadlines);
        session
    }

    /// Closes the session's current connection, if any, and returns whether the session is resumed.
    /// The old connection's will is published, unless the session is resumed and the will has a
    /// delay. \[MQTT-3.1.4-3, 3.1.3-9\]
    fn take_over(&mut self, session: SessionId, attach: &AttachOp) -> bool {
        let record = self.sessions.get_mut(session).expect("an indexed session has a record");
        let is_resumed =
            !attach.clean_start && record.durable && !(record.gateway.is_some() && record.expiry_s == 0);
        if let Some(gateway) = record.gateway.take() {
            let fencing_token = record.fencing_token();
            let is_delayed = record.will.as_ref().is_some_and(|will| will.delay_s > 0);
            self.date_eviction(session, gateway);
            marker!(SessionTakenOver);
            self.announce_close(session, presence::TAKEN_OVER);
            self.unbind_all(fencing_token, &attach.old);
            self.router.effects.push(SideEffect::Evicted { session: fencing_token, gateway });
            if !(is_resumed && is_delayed) {
                self.send_will(session);
            }
        }
        if !is_resumed {
            let reason =
                if attach.clean_start { SessionEnd::CleanStart } else { SessionEnd::ConnectionClosed };
            self.end(session, reason);
        }
        is_resumed
    }

    /// Dates the retained will of a connection that a takeover or an administrator ends. If its gateway is
    /// suspected, the connection may have been lost long before, so the will is as late as after a lease.
    /// No gateway is suspected below [`FeatureLevel::SUSPENSIONS`].
    fn date_eviction(&mut self, session: SessionId, gateway: GatewayId) {
        if self.router.topics.session_states.suspensions.suspects(gateway)
            && self.sessions.get(session).is_some_and(SessionRecord::has_retained_will)
        {
            self.sessions.will_times.on_orphaned(session, gateway);
        }
    }

    /// Handles the end of a session's connection. The session expiry and the will delay start at
    /// `closed_at`.
    fn close(&mut self, session: SessionId, closed_at: WallTime, connection: &TakeoverDeliveryState) {
        let record = self.sessions.get_mut(session).expect("a connected session has a record");
        let fencing_token = record.fencing_token();
        record.detach(closed_at);
        marker!(SessionDetached);
        let has_immediate_will = record.will.as_ref().is_some_and(|will| will.delay_s == 0);
        self.sessions.set_timed(session, false);
        self.sessions.set_retained_will(session, false);
        self.unbind_all(fencing_token, connection);
        if has_immediate_will {
            self.send_will(session);
        }
        let record = self.sessions.get(session).expect("sending a will does not remove a session");
        if record.expiry_s == 0 {
            self.end(session, SessionEnd::ConnectionClosed);
        } else {
            record.schedule_timeouts(&mut self.router.context.deadlines);
            if record.expires_at.is_none() {
                self.sessions.set_closed_at(session, closed_at);
            }
        }
    }

    /// Notifies every shard that holds state for the session that a connection has closed. Each
    /// `Unbind` operation reports how much of the receiving shard's queue was sent to the client.
    fn unbind_all(&mut self, fencing_token: FencingToken, connection: &TakeoverDeliveryState) {
        for shard in self.sessions.records()[&fencing_token.session_id].involved_shards().iter() {
            let sent = match connection {
                TakeoverDeliveryState::Silent => SendProgress::Nothing,
                TakeoverDeliveryState::Sent(sender, upto) if *sender == fencing_token => {
                    let upto = upto.iter().find(|(queue_shard, _)| *queue_shard == shard);
                    upto.map_or(SendProgress::Nothing, |(_, position)| SendProgress::Below(*position))
                }
                TakeoverDeliveryState::Sent(..) | TakeoverDeliveryState::Unknown => SendProgress::Unknown,
            };
            self.router.send(shard, CrossShardOp::Unbind { fencing_token, sent });
        }
    }

    /// Whether the subscription limit lets the session add or replace `filter`. Sessions of peer
    /// nodes are exempt, because a node subscribes on behalf of all its clients.
    fn has_room_for(&self, session: SessionId, filter: &TopicFilter) -> bool {
        let record = self.sessions.get(session).expect("the caller checked that the session exists");
        record.subscriptions.len() < self.router.context.limits.subscriptions_max as usize
            || record.subscriptions.contains_key(filter)
            || is_node(&record.client_id)
            || (is_archive(&record.client_id) && self.router.context.level >= FeatureLevel::ARCHIVE)
    }

    fn add_subscription(&mut self, session: SessionId, filter: &TopicFilter, subscription: Subscription) {
        let shards = self.router.context.shards_of(filter);
        let record = self.sessions.get_mut(session).expect("the caller checked that the session exists");
        let existed = record.subscriptions.contains_key(filter);
        record.subscriptions.insert(filter.clone(), subscription);
        let already_bound = record.consuming;
        marker!(SubscriptionAdded);
        record.consuming = already_bound.union(shards);
        let (fencing_token, bind) = (record.fencing_token(), record.bind());
        let is_clean = !record.durable && self.router.context.level >= FeatureLevel::LOSSLESS_QUEUES;
        for shard in shards.iter() {
            // Send `Bind` and `ReadRules` before `Route`: a shard ignores the route of an unknown session,
            // and lets a group member without rules read every topic.
            if !already_bound.contains(shard) {
                self.router.send(shard, bind.clone());
                if is_clean {
                    self.router.send(shard, CrossShardOp::CleanMember { session_id: session });
                }
                if let Some(rules) = self.router.topics.shared.read_rules().get(&session).cloned() {
                    self.router
                        .send(shard, CrossShardOp::ReadRules { session_id: session, rules: Some(rules) });
                }
            }
            let filter = filter.clone();
            self.router.send(shard, CrossShardOp::Route { fencing_token, filter, subscription, existed });
        }
    }
}

/// Sends the operations of a session's home shard to the shards of its topics. Borrows the parts of
/// the shard state that this changes while an entry is applied.
pub(super) struct CrossShardRouter<'a> {
    pub(super) context: &'a mut ShardContext,
    pub(super) topics: &'a mut TopicState,
    pub(super) outboxes: &'a mut ShardOutboxes,
    pub(super) dirty_outboxes: &'a mut ShardSet,
    pub(super) effects: &'a mut Vec<SideEffect>,
}

impl CrossShardRouter<'_> {
    /// Publishes a message of the broker exactly once, like a will.
    fn publish(&mut self, message: Message) {
        let shard = self.context.placement.topic_shard(&message.topic);
        self.send(shard, CrossShardOp::Publish { message: Rc::new(message), expiry_s: None });
    }

    /// Sends an operation to shard `to` through the outbox, or applies it immediately if `to` is
    /// this shard.
    fn send(&mut self, to: ShardId, op: CrossShardOp) {
        if to == self.context.shard {
            self.topics.apply_peer_op(&op, self.context, self.effects);
        } else {
            self.outboxes.push(to, op);
            self.dirty_outboxes.insert(to);
        }
    }
}
