//! Messages to clients: subscriptions of clean sessions, delivery queues, in-flight windows and send
//! buffers.

pub(super) mod barrier_state;
pub mod deliver;
pub mod delivery_cursor;
pub(super) mod delivery_queues;
pub(super) mod fan_out;
pub(super) mod isolation;
mod locks;
pub(super) mod progress_schedule;
pub(super) mod qos0_backlog;
pub mod queue_cache;
mod response_barrier;
pub(crate) mod retained_barrier;
mod retained_pacing;
pub mod send_buffer;
mod suback_barrier;
pub mod window;

use self::delivery_cursor::DeliveryCursor;
use self::delivery_queues::{DeliveryOptions, LiveMessage};
use self::fan_out::DeliveryRoute;
use self::queue_cache::PushedItem;
use crate::api::TimerKind;
use crate::auth::Action;
use crate::base::ids::{ConnId, QueuePos, SessionId, ShardId};
use crate::base::time::Duration;
use crate::codec::ReasonCode;
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::clean_subscriptions::DeliveryPath;
use crate::gateway::client::ClientHandle;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connected_client::ConnectedClient;
use crate::message::{Message, is_node, withholds_retained};
use crate::probe::ProbeEvent;
use crate::shard::session::Subscription;
use crate::shard::{FencingToken, ShardState};
use crate::topic::TopicFilter;
use std::rc::Rc;

/// The longest time that a barrier delays a packet to reproduce the packet order of a standalone broker.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

impl Gateway {
    /// Adds a clean session's subscription on a single-shard node, effective immediately. Returns
    /// the granted QoS and whether the subscription is new.
    pub(crate) fn subscribe_clean(
        &mut self,
        id: ConnId,
        filter: &TopicFilter,
        options: SubscriptionOptions,
        subscription_id: Option<u32>,
    ) -> Result<(QoS, bool), ReasonCode> {
        let new = self.prepare_clean(id, filter, options, subscription_id)?;
        self.activate_clean(id, filter, ShardId(0), DeliveryPath::Unlogged);
        Ok((options.qos, new))
    }

    /// Adds a clean session's subscription or updates its options. Returns whether it is new. A new
    /// subscription matches no messages until [`Gateway::activate_clean`] activates it.
    pub(crate) fn prepare_clean(
        &mut self,
        id: ConnId,
        filter: &TopicFilter,
        options: SubscriptionOptions,
        subscription_id: Option<u32>,
    ) -> Result<bool, ReasonCode> {
        let subscriptions_max = self.limits.subscriptions_max as usize;
        let Some(connected) = self.conns.connected_mut(id) else {
            return Err(ReasonCode::UnspecifiedError);
        };
        let new = !connected.subscriptions.contains_key(filter);
        if new && connected.clean_subscriptions() >= subscriptions_max && !is_node(&connected.client_id) {
            let client_id = Some(connected.client_id.clone());
            self.event(Event::LimitReached { limit: "subscriptions_max", client_id });
            return Err(ReasonCode::QuotaExceeded);
        }
        self.fan_out.subscribe(id, connected, filter, Subscription { options, id: subscription_id });
        Ok(new)
    }

    /// Activates a clean session's subscription for messages from `shard` that arrive by `path`.
    pub(crate) fn activate_clean(
        &mut self,
        id: ConnId,
        filter: &TopicFilter,
        shard: ShardId,
        path: DeliveryPath,
    ) {
        if let Some(entry) =
            self.conns.connected(id).and_then(|connected| connected.subscriptions.get(filter))
        {
            entry.update(|entry| entry.activated(shard, path));
        }
    }

    /// Removes a subscription of a clean session. Returns whether it existed.
    pub(crate) fn unsubscribe_clean(&mut self, id: ConnId, filter: &TopicFilter) -> bool {
        let Some(connected) = self.conns.connected_mut(id) else { return false };
        self.shared.intents.extend(connected.cold.retained_barrier.close_requests(id, Some(filter)));
        self.fan_out.unsubscribe(id, connected, filter)
    }

    /// Delivers a retained message for a clean session's new subscription. \[MQTT-3.3.1-8\]
    pub(crate) fn deliver_retained(
        &mut self,
        id: ConnId,
        message: &Rc<Message>,
        qos: QoS,
        subscription_id: Option<u32>,
    ) {
        let Some(mut client) = self.client(id) else { return };
        let client_id = client.conn.client_id();
        if client_id.is_some_and(|client_id| withholds_retained(client_id, message)) {
            return;
        }
        let options =
            DeliveryOptions { qos: message.qos.min(qos), retain: true, ids: subscription_id.as_slice() };
        if let Some(connected) = client.conn.connected_mut() {
            connected.grant_retained_credit(message, client.limits);
        }
        // This retained message is only for the new subscription, so it waits for the SUBACK without a
        // timeout.
        if client.awaits_suback(message) {
            return client.hold_for_suback(&mut LiveMessage::owned(message), options);
        }
        client.deliver(&mut LiveMessage::owned(message), options);
    }

    /// Records that all retained messages of one subscription have arrived from `shard`. After the
    /// last pending subscription, delivers the buffered messages.
    pub(crate) fn lower_retained_barrier(&mut self, id: ConnId, shard: ShardId) {
        if let Some(mut client) = self.client(id) {
            client.lower_retained_barrier(shard);
            if client.response_barrier().is_some() {
                client.schedule_delivery();
            }
        }
    }

    /// Ends the SUBACK barriers and response barriers that have timed out.
    pub(crate) fn expire_barriers(&mut self) {
        let now = self.shared.turn.now;
        while let Some((_, id)) = self.shared.barrier_deadlines.pop_front_if(|(at, _)| *at <= now) {
            if let Some(mut client) = self.client(id) {
                client.expire_suback_barrier();
                client.expire_response_barrier();
            }
        }
    }

    /// Delivers an accepted message to all matching clean sessions on a single-shard node. Returns
    /// whether any matched. `is_owned` is true if the message owns its memory instead of borrowing from
    /// a read buffer.
    pub(crate) fn deliver_live(&mut self, message: &Rc<Message>, is_owned: bool) -> bool {
        self.deliver_from_shard(ShardId(0), DeliveryPath::Unlogged, message, is_owned)
    }

    /// Whether a clean session would receive `message` from `shard`.
    pub(crate) fn has_clean_subscriber(&mut self, shard: ShardId, message: &Message) -> bool {
        self.fan_out.routes(&self.conns, message, (shard, DeliveryPath::Unlogged)).next().is_some()
    }

    /// Like [`Gateway::has_clean_subscriber`], but only for a session that may read `message`, and has space for it.
    pub(crate) fn has_clean_taker(&mut self, shard: ShardId, message: &Message) -> bool {
        let routes = self.fan_out.routes(&self.conns, message, (shard, DeliveryPath::Unlogged));
        routes.filter_map(|route| self.conns.connected(route.conn)).any(|connected| {
            connected.permissions.allows(Action::Subscribe, &message.topic)
                && connected.can_queue(message, &self.limits)
        })
    }

    /// Delivers a message that arrived from `shard` by `path` to all matching clean sessions.
    /// Returns whether any matched. `is_owned` is true if the message owns its memory.
    pub(crate) fn deliver_from_shard(
        &mut self,
        shard: ShardId,
        path: DeliveryPath,
        message: &Rc<Message>,
        is_owned: bool,
    ) -> bool {
        let routes = self.fan_out.routes(&self.conns, message, (shard, path));
        let matched = routes.len() > 0;
        probe!(ProbeEvent::Matched {
            payload: message.payload.clone(),
            conns: routes.as_slice().iter().map(|route| route.conn).collect()
        });
        let mut live = if is_owned { LiveMessage::owned(message) } else { LiveMessage::borrowed(message) };
        for DeliveryRoute { conn: id, qos, retain, subscription_ids } in routes {
            let Some(conn) = self.conns.get_mut(id) else { continue };
            let mut client = ClientHandle { id, conn, limits: &self.limits, shared: &mut self.shared };
            let options = DeliveryOptions { qos, retain, ids: &subscription_ids };
            // Only QoS 0 messages wait for a new subscription's retained messages. A QoS 1 or 2
            // message bypasses the shard's queue only after the earlier items of that queue,
            // including the retained messages, are delivered. If it waited here, the publisher's
            // next message could overtake it through the queue.
            let may_overtake_retained = path == DeliveryPath::Unlogged && message.qos == QoS::AtMostOnce;
            let must_wait = |connected: &ConnectedClient| {
                let barrier = &connected.cold.retained_barrier;
                barrier.holds(shard)
                    && (may_overtake_retained || (qos == QoS::AtMostOnce && barrier.holds_downgraded(shard)))
            };
            if client.conn.connected().is_some_and(must_wait) {
                client.buffer_behind_retained(shard, &mut live, options);
            } else {
                client.deliver(&mut live, options);
            }
        }

        matched
    }

    /// Sends a QoS 0 message to a durable session of a single-shard node, if it is connected.
    pub(crate) fn deliver_qos0(
        &mut self,
        session: SessionId,
        message: &Rc<Message>,
        retain: bool,
        ids: &[u32],
    ) {
        self.deliver_qos0_from(ShardId(0), session, message, retain, ids);
    }

    /// Sends a QoS 0 message from `shard` to a durable session, if it is connected here.
    pub(crate) fn deliver_qos0_from(
        &mut self,
        shard: ShardId,
        session: SessionId,
        message: &Rc<Message>,
        retain: bool,
        ids: &[u32],
    ) {
        let Some(conn) = self.conns.of_session(session) else { return };
        if let Some(mut client) = self.client(conn) {
            // Any message with RETAIN set raises the queue limits, even a live one with Retain As Published.
            // The QoS 0 backlog of a stalled client is still dropped.
            if retain && let Some(connected) = client.conn.connected_mut() {
                connected.grant_retained_credit(message, client.limits);
            }
            let mut live = LiveMessage::borrowed(message);
            let options = DeliveryOptions { qos: QoS::AtMostOnce, retain, ids };
            if client.conn.connected().is_some_and(|it| it.durable && it.cold.retained_barrier.holds(shard)) {
                client.buffer_behind_retained(shard, &mut live, options);
            } else {
                client.deliver(&mut live, options);
            }
        }
    }

    /// Schedules delivery for a session whose queue in `shard` has new messages.
    pub(crate) fn set_ready(&mut self, session: SessionId, shard: ShardId) {
        let Some(id) = self.conns.of_session(session) else { return };
        let id_ranges = self.shared.id_ranges;
        let Some(mut client) = self.client(id) else { return };
        if let Some(connected) = client.conn.connected_mut() {
            // Create the cursor on first use. A shard queues messages for a clean session only for
            // its shared subscriptions, so such a session has no cursor until the first of those
            // messages arrives.
            if connected.cursors.get_mut(shard).is_none() {
                connected.cursors.add(DeliveryCursor::new(id_ranges, shard, QueuePos(0), QueuePos(0)));
            }
            client.schedule_delivery();
        }
    }

    /// Starts delivery from a session's queue at the position that the shard leader has reported.
    pub(crate) fn open_shard_queue(
        &mut self,
        session: FencingToken,
        shard: ShardId,
        base: QueuePos,
        sent: QueuePos,
    ) {
        let id_ranges = self.shared.id_ranges;
        let Some(connected) = self.conns.connected_of_mut(session) else { return };
        if connected.cursors.get_mut(shard).is_none() {
            connected.cursors.add(DeliveryCursor::cached(id_ranges, shard, base, sent));
        }
        if connected.cold.retransmits_first {
            self.set_ready(session.session_id, shard);
        }
    }

    /// Caches queue items that a shard leader has pushed, starting at position `first`. `end` is
    /// the exclusive upper bound on the positions that may be sent; the leader raises it as the
    /// client's acknowledgements are committed.
    pub(crate) fn cache_queue_items(
        &mut self,
        session: FencingToken,
        shard: ShardId,
        first: QueuePos,
        end: QueuePos,
        items: Vec<PushedItem>,
    ) {
        let Some(mut client) = self.client_of(session) else { return };
        let cursor = client.connected().cursors.get_mut(shard);
        if let Some(cache) = cursor.and_then(|cursor| cursor.cache.as_mut()) {
            cache.push(first, end, items);
            client.schedule_delivery();
        }
    }

    /// Whether all messages below position `upto` in the session's shard queues have been sent on
    /// connection `id`. Also true if that connection is not open.
    pub(crate) fn has_sent(&self, id: ConnId, upto: QueuePos) -> bool {
        let connected = self.conns.connected(id);
        connected.is_none_or(|connected| connected.cursors.iter().all(|cursor| cursor.window.next() >= upto))
    }

    /// Delivers queued messages to all ready connections, as far as flow control allows. Shard queues
    /// are read from `state`.
    pub(crate) fn pump(&mut self, state: &ShardState) {
        self.pump_ready(|client| {
            let has_cursor = client.conn.connected().is_some_and(|connected| !connected.cursors.is_empty());
            if has_cursor { client.pump_local_shard(state) } else { Ok(()) }
        });
    }

    /// Like [`Gateway::pump`], for queues that shard leaders push to this gateway.
    pub(crate) fn pump_queue_caches(&mut self) {
        self.pump_ready(|client| {
            // Make two passes: the first skips shards that must wait for another shard's retransmissions.
            if client.conn.connected().is_some_and(|connected| connected.cold.retransmits_first) {
                client.pump_queue_caches()?;
            }
            client.pump_queue_caches()
        });
    }

    /// Delivers to each ready connection, first from the queues that the gateway holds and then
    /// from its shard queues. All queues count against the client's one Receive Maximum, so an
    /// acknowledgement for any of them may unblock the others.
    fn pump_ready(&mut self, pump_shards: impl Fn(&mut ClientHandle<'_>) -> Result<(), ConnRefusal>) {
        while let Some(id) = self.shared.ready.pop() {
            let Some(mut client) = self.client(id) else { continue };
            client.pump_qos0_backlog();
            client.pump_local();
            client.conn.connected_mut().into_iter().for_each(ConnectedClient::trim_retained_credit);
            let result = pump_shards(&mut client);
            client.pace_retained();
            // Clear the flag, so that the connection can be scheduled again.
            client.conn.ready = false;
            if let Err(refusal) = result {
                self.refuse(id, refusal);
            } else if client.lower_response_barrier() && client.connected().uncommitted == 0 {
                client.requeue_held();
            }
        }
    }

    /// Allows progress reports to be [postponed](progress_schedule).
    pub(crate) fn enable_progress_postponement(&mut self) {
        self.shared.progress_schedule = progress_schedule::ProgressSchedule::postponing(&self.limits);
    }

    pub(super) fn on_progress_timer(&mut self) {
        match self.shared.progress_schedule.postponed_until(self.shared.turn.now) {
            Some(until) => self.shared.turn.timers.set(TimerKind::Progress, until),
            None => self.propose_all_progress(),
        }
    }

    /// Proposes the delivery progress that connections have accumulated since the last call.
    fn propose_all_progress(&mut self) {
        for id in std::mem::take(&mut self.shared.progressed) {
            if let Some(mut client) = self.client(id) {
                client.propose_progress();
            }
        }
    }

    /// Records that `bytes` were written to the socket, and resumes delivery if it was blocked.
    pub(crate) fn on_sent(&mut self, id: ConnId, bytes: usize) {
        let Some(mut client) = self.client(id) else { return };
        client.conn.send_buffer.sent(bytes);
        let now = client.shared.turn.now;
        if let Some(connected) =
            client.conn.connected_mut().filter(|connected| !connected.cold.qos0_backlog.is_empty())
        {
            connected.cold.qos0_backlog.restart_stall_timeout(now);
        }
        // The freed buffer space matters only if messages may be queued.
        if client.conn.connected_mut().is_some_and(ConnectedClient::has_queue) {
            client.schedule_delivery();
        }
        client.pause_if_send_buffer_full();
    }
}

#[cfg(test)]
mod tests;
