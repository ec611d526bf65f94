//! Sends messages to connected clients.

use super::delivery_cursor::Feed;
use super::delivery_queues::Delivery;
use super::queue_slice::QueueSlice;
use crate::auth::Action;
use crate::base::ids::{ConnId, Incarnation, PacketId, Position, ShardId};
use crate::base::limits::Limits;
use crate::base::time::WallTime;
use crate::codec::packet::{Ack, Packet, QoS, Version};
use crate::codec::{PublishHead, ReasonCode};
use crate::event::{DropReason, Event};
use crate::gateway::client::Client;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::hub::{DeliveryPath, Route};
use crate::gateway::intent::Intent;
use crate::gateway::state::Gateway;
use crate::gateway::topic_alias::TopicEncoding;
use crate::message::Message;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::session::Subscription;
use crate::shard::state::read::Pending;
use crate::shard::{DeliveryStep, Participant, ShardState};
use bytestring::ByteString;
use std::rc::Rc;

/// A PUBLISH with a payload up to this size never exceeds the protocol's packet size limit, even
/// with the largest header: 1,024 user properties of 128 KiB each.
const ANY_HEAD_FITS_BYTES: usize = 64 << 20;

/// A message during fan-out. Its strings and payload may borrow from the read buffer; the first
/// subscriber that must queue it makes one copy, which the others share.
pub(crate) struct Live<'m> {
    message: &'m Rc<Message>,
    kept: Option<Rc<Message>>,
}

impl<'m> Live<'m> {
    /// Wraps a message that may still borrow from the read buffer.
    fn passing(message: &'m Rc<Message>) -> Self {
        Live { message, kept: None }
    }

    /// Wraps a message that already owns its memory.
    pub(crate) fn kept(message: &'m Rc<Message>) -> Self {
        Live { message, kept: Some(message.clone()) }
    }

    pub(crate) fn message(&self) -> &'m Rc<Message> {
        self.message
    }

    fn keep(&mut self) -> Rc<Message> {
        self.kept.get_or_insert_with(|| Rc::new(Message::clone(self.message).owned())).clone()
    }

    /// Returns a queue entry for one subscriber, copying the message out of the read buffer if
    /// needed.
    pub(crate) fn delivery(&mut self, wish: DeliveryOptions<'_>) -> Delivery {
        let DeliveryOptions { qos, retain, ids } = wish;
        Delivery { message: self.keep(), qos, retain, subscription_ids: ids.to_vec() }
    }
}

/// A session's queue, read directly from the local shard state.
struct Applied<'m> {
    machine: &'m ShardState,
    held: &'m Participant,
}

impl QueueSlice for Applied<'_> {
    fn pending(&self, position: Position) -> Option<Pending<'_>> {
        self.machine.pending(self.held, position)
    }

    fn send_end(&self) -> Position {
        self.held.send_end()
    }
}

/// The delivery options of one message for one subscriber.
#[derive(Clone, Copy)]
pub(crate) struct DeliveryOptions<'a> {
    /// The QoS to deliver with.
    pub(crate) qos: QoS,
    /// The RETAIN flag to send.
    pub(crate) retain: bool,
    /// Subscription identifiers to send.
    pub(crate) ids: &'a [u32],
}

impl Gateway {
    /// Delivers an accepted message to all matching clean sessions on a single-shard node. Returns
    /// whether any matched. `kept` is true if the message owns its memory instead of borrowing from
    /// a read buffer.
    pub fn deliver_live(&mut self, message: &Rc<Message>, kept: bool) -> bool {
        self.deliver_heard(ShardId(0), DeliveryPath::Passing, message, kept)
    }

    /// Delivers a message that arrived from `shard` by `way` to all matching clean sessions.
    /// Returns whether any matched. `kept` is true if the message owns its memory.
    pub fn deliver_heard(
        &mut self,
        shard: ShardId,
        way: DeliveryPath,
        message: &Rc<Message>,
        kept: bool,
    ) -> bool {
        let mut routes = std::mem::take(&mut self.routes);
        let conns = &self.conns;
        let leaves_out = |id: ConnId, subscription: &Subscription| {
            let client_id = conns.get(&id).and_then(Conn::client_id);
            client_id.is_some_and(|client_id| subscription.excludes(client_id, message))
        };
        self.hub.routes_without(message, (shard, way), leaves_out, &mut routes);
        let matched = !routes.is_empty();
        let mut live = if kept { Live::kept(message) } else { Live::passing(message) };
        for Route { conn, qos, retain, subscription_ids } in routes.drain(..) {
            let Some(mut client) = self.client(conn) else { continue };
            let wish = DeliveryOptions { qos, retain, ids: &subscription_ids };
            // QoS 1 and 2 bypass the queue only after its contents, so holding them back would
            // reorder them.
            let may_be_early = way == DeliveryPath::Passing && message.qos == QoS::AtMostOnce;
            if may_be_early && client.conn.link().is_some_and(|link| link.rare.behind.holds(shard)) {
                client.buffer_behind_retained(shard, &mut live, wish);
            } else {
                client.deliver(&mut live, wish);
            }
        }
        self.routes = routes;
        matched
    }

    /// Sends a QoS 0 message to a durable session, if it is connected here.
    pub fn deliver_volatile(
        &mut self,
        session: Incarnation,
        message: &Rc<Message>,
        retain: bool,
        ids: &[u32],
    ) {
        let Some(conn) = self.attached.get(&session) else { return };
        if let Some(mut client) = self.client(*conn) {
            client
                .deliver(&mut Live::passing(message), DeliveryOptions { qos: QoS::AtMostOnce, retain, ids });
        }
    }

    /// Schedules delivery for a session whose queue in `shard` has new messages.
    pub fn set_ready(&mut self, session: Incarnation, shard: ShardId) {
        let Some(&id) = self.attached.get(&session) else { return };
        let parts = self.shared.parts;
        let Some(mut client) = self.client(id) else { return };
        if let Some(link) = client.conn.link_mut() {
            // A shard has a queue for a clean session only from its first shared subscription on.
            if link.feeds.get_mut(shard).is_none() {
                link.feeds.add(Feed::new(parts, shard, Position(0), Position(0)));
            }
            client.note_ready();
        }
    }

    /// Delivers queued messages to all ready connections, as far as flow control allows. A
    /// session's local queue and shard queue share one Receive Maximum, so both are checked.
    pub fn pump(&mut self, machine: &ShardState) {
        while let Some(id) = self.shared.ready.pop() {
            let Some(mut client) = self.client(id) else { continue };
            client.pump_qos0_backlog();
            client.pump_local();
            let has_feed = client.conn.link_mut().is_some_and(|link| !link.feeds.is_empty());
            let result = if has_feed { client.pump_machine(machine) } else { Ok(()) };
            // Clear the flag, so that the connection can be scheduled again.
            client.conn.ready = false;
            if let Err(refusal) = result {
                self.refuse(id, refusal);
            }
        }
    }
}

impl Client<'_> {
    /// Sends a message to a clean session, or a QoS 0 message to any session. Queues the message if
    /// the in-flight window or the send buffer is full.
    pub(crate) fn deliver(&mut self, live: &mut Live<'_>, wish: DeliveryOptions<'_>) {
        if wish.qos == QoS::AtMostOnce {
            return self.deliver_qos0(live, wish);
        }
        let ConnState::Open(link) = &self.conn.state else { return };
        let message = live.message;
        let waiting = self.conn.outbox.bytes();
        if link.local_queue.0.is_empty() && link.can_send_local() && waiting <= self.outbox_high_watermark() {
            self.send_local(message, wish);
        } else if has_room(link, message, self.limits) {
            let link = self.link();
            link.local_queue_bytes += message.size();
            link.local_queue.0.push_back(live.delivery(wish));
        } else {
            self.record_drop(message, DropReason::QueueFull);
        }
    }

    /// Buffers a QoS 0 message until the pending retained messages from `shard` have arrived.
    fn buffer_behind_retained(&mut self, shard: ShardId, live: &mut Live<'_>, wish: DeliveryOptions<'_>) {
        let message = live.message;
        let limits = self.limits;
        let Some(link) = self.conn.link_mut() else { return };
        if !has_room(link, message, limits) {
            self.record_drop(message, DropReason::QueueFull);
        } else if let Some(waiting) = link.rare.behind.of(shard) {
            waiting.push_back(live.delivery(wish));
            link.local_queue_bytes += message.size();
        }
    }

    /// Sends from a clean session's local queue, as far as flow control allows.
    pub(crate) fn pump_local(&mut self) {
        loop {
            let room = self.conn.outbox.bytes() <= self.outbox_high_watermark();
            let Some(link) = self.conn.link_mut().filter(|link| room && link.can_send_local()) else {
                return;
            };
            if link.local_queue.0.is_empty() {
                return;
            }
            let Some(delivery) = link.local_queue.0.pop_front() else { return };
            let Delivery { message, qos, retain, subscription_ids } = delivery;
            link.local_queue_bytes -= message.size();
            self.send_local(&message, DeliveryOptions { qos, retain, ids: &subscription_ids });
        }
    }

    /// Sends a QoS 1 or 2 message to a clean session. The in-flight window must have a free slot.
    fn send_local(&mut self, message: &Message, wish: DeliveryOptions<'_>) {
        let parts = self.shared.parts;
        let packet = self.link().local(parts).next_id();
        match self.write(message, wish, Some(packet), false) {
            Ok(()) => {
                self.link().local(parts).send_publish(wish.qos);
            }
            Err(reason) => self.record_drop(message, reason),
        }
    }

    /// Sends from the session's queue in the local shard state.
    fn pump_machine(&mut self, machine: &ShardState) -> Result<(), ConnRefusal> {
        let Some(link) = self.conn.link_mut() else { return Ok(()) };
        let Some(held) = machine.participant(link.session.incarnation) else { return Ok(()) };
        self.pump_feed(ShardId(0), &Applied { machine, held })?;
        self.write_progress(ShardId(0), held);
        Ok(())
    }

    /// Sends from the session's queue in `shard`, as far as flow control allows.
    pub(crate) fn pump_feed(&mut self, shard: ShardId, queue: &impl QueueSlice) -> Result<(), ConnRefusal> {
        loop {
            let waiting = self.conn.outbox.bytes();
            let room = waiting <= self.outbox_high_watermark();
            let link = self.link();
            let quota = link.quota();
            let Some(feed) = link.feeds.get_mut(shard) else { return Ok(()) };
            let position = feed.window.next();
            let pending = queue.pending(position);
            if position >= queue.send_end() && (pending.is_some() || queue.is_pushed()) {
                // For a local queue, `write_progress` proposes the progress instead.
                if queue.is_pushed() {
                    self.propose_progress();
                }
                return Ok(());
            }
            let Some(pending) = pending else { return Ok(()) };
            let held_back = quota == 0 || !room;
            match pending {
                // This message is being dropped; wait until the drop is durable.
                Pending::Message { .. } if position < feed.dropped => return Ok(()),
                Pending::Message { .. } | Pending::Release if held_back => return Ok(()),
                Pending::Done => feed.window.skip(),
                Pending::Release => {
                    let packet = feed.window.send_release();
                    self.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success)))?;
                }
                Pending::Message { queued, message, maybe_sent } => {
                    let packet = feed.window.next_id();
                    let wish = DeliveryOptions {
                        qos: queued.qos,
                        retain: queued.retain,
                        ids: &queued.subscription_ids,
                    };
                    if let Err(reason) = self.write(message, wish, Some(packet), maybe_sent) {
                        self.record_drop(message, reason);
                        let first = DeliveryStep::of_unsendable(queued, reason, maybe_sent);
                        self.drop_from(shard, position, first, queue);
                        return Ok(());
                    }
                    let feed = self.link().feeds.get_mut(shard).expect("it was just read from");
                    feed.window.send_publish(queued.qos);
                }
            }
        }
    }

    /// Proposes to drop the message at `position` and any undeliverable messages that directly
    /// follow it. No later message is sent until the drop is durable. After a crash, the dropped
    /// messages would otherwise count as sent, and be redelivered out of order.
    ///
    /// `first` is the step to record for the message at `position`. The others were never sent.
    fn drop_from(
        &mut self,
        shard: ShardId,
        position: Position,
        first: DeliveryStep,
        queue: &impl QueueSlice,
    ) {
        let (mut next, mut dropped) = (position.next(), vec![(position, first)]);
        while let Some(Pending::Message { queued, message, maybe_sent: false }) = queue.pending(next)
            && let Err(reason) = self.admit(message, false)
        {
            self.record_drop(message, reason);
            dropped.push((next, DeliveryStep::of_unsendable(queued, reason, false)));
            next = next.next();
        }
        let receipt = Some(Receipt::new(self.id, ResponseKind::Next(shard)));
        let link = self.link();
        let session = link.session;
        let feed = link.feeds.get_mut(shard).expect("it was just read from");
        feed.dropped = next;
        let mut steps = std::mem::take(&mut feed.progress);
        steps.append(&mut dropped);
        self.shared.intents.push_back(Intent::Progress { session, shard, receipt, steps });
    }

    /// Proposes delivery progress early in two cases: more messages are queued and delivery nears
    /// the span, the limit on sending ahead of committed progress; or the queue is half full, and
    /// delivered messages should stop counting against its limits.
    fn write_progress(&mut self, shard: ShardId, held: &Participant) {
        let (messages, bytes) = held.queue.backlog();
        let fills_up =
            messages >= self.limits.queue_messages_max / 2 || bytes >= self.limits.queue_bytes_max / 2;
        let link = self.link();
        let window = u64::from(link.limits.receive_max);
        let Some(feed) = link.feeds.get_mut(shard) else { return };
        let committed = held.queue.base();
        let ahead = feed.window.base().0.saturating_sub(committed.0);
        // A full window may be in flight. Keep half of the remaining span to cover the fsync
        // latency.
        let is_near_end = ahead > held.span.saturating_sub(window) / 2;
        if is_near_end && held.queue.tail() > feed.window.next() {
            // Allow one urgent write at a time. Later progress goes into the next write.
            if committed >= feed.hastened {
                self.propose_urgent_progress(shard);
            }
        } else if fills_up {
            self.propose_progress();
        }
    }

    /// Requests an immediate write of the delivery progress, including progress already proposed as
    /// non-urgent.
    fn propose_urgent_progress(&mut self, shard: ShardId) {
        let receipt = Some(Receipt::new(self.id, ResponseKind::Span(shard)));
        let link = self.link();
        let session = link.session;
        let Some(feed) = link.feeds.get_mut(shard) else { return };
        feed.hastened = feed.window.base();
        let steps = std::mem::take(&mut feed.progress);
        self.shared.intents.push_back(Intent::Progress { session, shard, receipt, steps });
    }

    /// Returns the outbox size in bytes above which QoS 1 and 2 messages stay queued.
    pub(crate) fn outbox_high_watermark(&self) -> usize {
        self.limits.outbox_bytes_max as usize / 2
    }

    pub(crate) fn record_drop(&mut self, message: &Message, reason: DropReason) {
        if let Some(limit) = limit_behind(reason) {
            self.limit_reached(limit);
        }
        let client_id = self.conn.client_id().cloned();
        self.event(drop_event(client_id, message, reason));
    }

    /// Checks a message's expiry and the client's read permission, but not the packet size.
    fn admit(&self, message: &Message, maybe_sent: bool) -> Result<(), DropReason> {
        let ConnState::Open(link) = &self.conn.state else { return Err(DropReason::SessionEnded) };
        // A message that may have been sent is retransmitted even if it has expired. [MQTT-4.3.3-7,
        // -13]
        if !maybe_sent && message.is_expired(self.shared.wall) {
            return Err(DropReason::Expired);
        }
        if !link.permissions.allows(Action::Subscribe, &message.topic) {
            return Err(DropReason::NotAuthorized);
        }
        Ok(())
    }

    /// Appends a PUBLISH to the outbox. If the message cannot be sent to this client, returns the
    /// drop reason and changes nothing.
    pub(crate) fn write(
        &mut self,
        message: &Message,
        wish: DeliveryOptions<'_>,
        id: Option<PacketId>,
        maybe_sent: bool,
    ) -> Result<(), DropReason> {
        self.admit(message, maybe_sent)?;
        let ConnState::Open(link) = &self.conn.state else { return Err(DropReason::SessionEnded) };
        let version = link.version;
        let naming = match version {
            Version::V3 => TopicEncoding::Plain,
            Version::V5 => link.rare.aliases_out.name(&message.topic),
        };
        let head = head(message, wish, id, maybe_sent, self.shared.wall);
        let max = self.conn.packet_bytes_max;
        let fits = |naming| head.named(naming).fits(version, max);
        let any_fits = max == u32::MAX && message.payload.len() <= ANY_HEAD_FITS_BYTES;
        // A new alias makes this packet longer. Without it the message may fit.
        let naming = match naming {
            _ if any_fits || fits(naming) => naming,
            TopicEncoding::Introduce(_) if fits(TopicEncoding::Plain) => TopicEncoding::Plain,
            _ => return Err(DropReason::PacketTooLarge), // [MQTT-3.1.2-25]
        };
        self.mark_dirty();
        if let TopicEncoding::Introduce(alias) = naming {
            self.link().rare.aliases_out.introduce(&message.topic, alias);
        }
        head.named(naming).encode(version, self.conn.outbox.packet());
        self.conn.outbox.payload(&message.payload);
        self.counts().publishes_sent += 1;
        self.conn.tally.messages_sent += 1;
        self.trace_sent(message, wish, id);
        // Do not sample retained or retransmitted messages: their latency includes waiting for the
        // subscriber.
        let is_at_once = !wish.retain && !maybe_sent && !self.conn.is_node;
        if is_at_once
            && let Some(took) = self.shared.sample.sent(message, self.conn.tally.since, self.shared.now)
        {
            self.shared.latency.delivered.add(took);
        }
        Ok(())
    }
}

/// Returns the name of the limit that causes a drop for this reason, if any.
pub fn limit_behind(reason: DropReason) -> Option<&'static str> {
    match reason {
        DropReason::QueueFull => Some("queue_messages_max or queue_bytes_max"),
        DropReason::SlowConsumer => Some("outbox_bytes_max"),
        DropReason::RetainedFull => Some("retained_messages_max or retained_bytes_max"),
        DropReason::Expired
        | DropReason::SessionEnded
        | DropReason::NotAuthorized
        | DropReason::PacketTooLarge
        | DropReason::NoRoom
        | DropReason::Apart => None,
    }
}

/// Builds the event that reports a dropped message.
pub fn drop_event(client_id: Option<ByteString>, message: &Message, reason: DropReason) -> Event {
    Event::Dropped {
        client_id,
        topic: message.topic.text().clone(),
        payload: message.payload.clone(),
        reason,
    }
}

pub(crate) fn has_room(link: &ConnectedClient, message: &Message, limits: &Limits) -> bool {
    let bytes = link.local_queue_bytes + message.size();
    let messages = link.local_queue.0.len() + link.rare.behind.len() + link.rare.paced.len();
    messages < limits.queue_messages_max as usize && bytes <= limits.queue_bytes_max
}

fn head<'a>(
    message: &'a Message,
    wish: DeliveryOptions<'a>,
    id: Option<PacketId>,
    dup: bool,
    wall: WallTime,
) -> PublishHead<'a> {
    PublishHead {
        dup,
        qos: wish.qos,
        retain: wish.retain,
        topic: message.topic.as_str(),
        id,
        properties: &message.properties,
        message_expiry_s: message.expiry_left_s(wall),
        topic_alias: None,
        subscription_ids: wish.ids,
        payload_bytes: message.payload.len(),
    }
}

/// Applies a topic alias decision to a PUBLISH header.
trait NamedTopic {
    fn named(self, naming: TopicEncoding) -> Self;
}

impl NamedTopic for PublishHead<'_> {
    fn named(self, naming: TopicEncoding) -> Self {
        match naming {
            TopicEncoding::Plain => self,
            TopicEncoding::Introduce(alias) => PublishHead { topic_alias: Some(alias), ..self },
            TopicEncoding::Alias(alias) => PublishHead { topic: "", topic_alias: Some(alias), ..self },
        }
    }
}
