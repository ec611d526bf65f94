//! Sends messages to connected clients.

use super::alias::Naming;
use super::client::Client;
use super::conn::{Conn, ConnState};
use super::feed::Feed;
use super::gateway::Gateway;
use super::hub::{Route, Way};
use super::intent::Intent;
use super::link::Link;
use super::refusal::ConnRefusal;
use super::stretch::Stretch;
use super::waiting::Delivery;
use crate::auth::Action;
use crate::base::ids::{ConnId, Incarnation, PacketId, Position, ShardId};
use crate::base::limits::Limits;
use crate::base::time::WallTime;
use crate::codec::packet::{Ack, Packet, QoS, Version};
use crate::codec::{PublishHead, ReasonCode};
use crate::event::{DropReason, Event};
use crate::message::Message;
use crate::replication::{Owed, Receipt};
use crate::shard::machine::read::Pending;
use crate::shard::session::Subscription;
use crate::shard::{Machine, Participant, Step};
use bytestring::ByteString;
use std::rc::Rc;

/// A PUBLISH with a payload of at most so many bytes can always be encoded. The longest head has
/// 1,024 user properties of 128 KiB each.
const ANY_HEAD_FITS_BYTES: usize = 64 << 20;

/// A message on its way to all its subscribers. Its texts and payload may be slices of the bytes
/// that were read. The first client that must keep it makes one copy for all.
pub(super) struct Live<'m> {
    message: &'m Rc<Message>,
    kept: Option<Rc<Message>>,
}

impl<'m> Live<'m> {
    /// A message that has just been read.
    fn passing(message: &'m Rc<Message>) -> Self {
        Live { message, kept: None }
    }

    /// A message that has memory of its own.
    pub(super) fn kept(message: &'m Rc<Message>) -> Self {
        Live { message, kept: Some(message.clone()) }
    }

    pub(super) fn message(&self) -> &'m Rc<Message> {
        self.message
    }

    fn keep(&mut self) -> Rc<Message> {
        self.kept.get_or_insert_with(|| Rc::new(Message::clone(self.message).owned())).clone()
    }

    /// The message as it waits for one client.
    pub(super) fn delivery(&mut self, wish: Wish<'_>) -> Delivery {
        let Wish { qos, retain, ids } = wish;
        Delivery { message: self.keep(), qos, retain, subscription_ids: ids.to_vec() }
    }
}

/// The queue in the state of this node.
struct Applied<'m> {
    machine: &'m Machine,
    held: &'m Participant,
}

impl Stretch for Applied<'_> {
    fn pending(&self, position: Position) -> Option<Pending<'_>> {
        self.machine.pending(self.held, position)
    }

    fn send_end(&self) -> Position {
        self.held.send_end()
    }
}

/// The options of a subscription for one message.
#[derive(Clone, Copy)]
pub(super) struct Wish<'a> {
    /// The QoS to deliver with.
    pub(super) qos: QoS,
    /// The RETAIN flag to send.
    pub(super) retain: bool,
    /// Subscription identifiers to send.
    pub(super) ids: &'a [u32],
}

impl Gateway {
    /// Sends a message that has taken effect to all connected clean sessions that match. True if
    /// there is one. `kept` says that the message has memory of its own.
    pub fn deliver_live(&mut self, message: &Rc<Message>, kept: bool) -> bool {
        self.deliver_heard(ShardId(0), Way::Passing, message, kept)
    }

    /// The same for a message of one of several shards.
    pub fn deliver_heard(&mut self, shard: ShardId, way: Way, message: &Rc<Message>, kept: bool) -> bool {
        let mut routes = std::mem::take(&mut self.routes);
        let conns = &self.conns;
        let leaves_out = |id: ConnId, subscription: &Subscription| {
            let client_id = conns.get(&id).and_then(Conn::client_id);
            client_id.is_some_and(|client_id| subscription.leaves_out(client_id, message))
        };
        self.hub.routes_without(message, (shard, way), leaves_out, &mut routes);
        let matched = !routes.is_empty();
        let mut live = if kept { Live::kept(message) } else { Live::passing(message) };
        for Route { conn, qos, retain, subscription_ids } in routes.drain(..) {
            let Some(mut client) = self.client(conn) else { continue };
            let wish = Wish { qos, retain, ids: &subscription_ids };
            // Messages of QoS 1 and 2 pass only behind what is queued. They would be late if they waited.
            let may_be_early = way == Way::Passing && message.qos == QoS::AtMostOnce;
            if may_be_early && client.conn.link().is_some_and(|link| link.rare.behind.holds(shard)) {
                client.hold_behind(shard, &mut live, wish);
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
            client.deliver(&mut Live::passing(message), Wish { qos: QoS::AtMostOnce, retain, ids });
        }
    }

    /// A durable session has something new in its queue.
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

    /// Sends as much as the windows allow. Both queues of a session share one window, so both are
    /// checked.
    pub fn pump(&mut self, machine: &Machine) {
        while let Some(id) = self.shared.ready.pop() {
            let Some(mut client) = self.client(id) else { continue };
            client.pump_paced();
            client.pump_local();
            let has_feed = client.conn.link_mut().is_some_and(|link| !link.feeds.is_empty());
            let result = if has_feed { client.pump_machine(machine) } else { Ok(()) };
            // Reset it first: a message that is dropped (expired, too large) sets it again.
            client.conn.ready = false;
            if let Err(refusal) = result {
                self.refuse(id, refusal);
            }
        }
    }
}

impl Client<'_> {
    /// Sends a message to a clean session (or QoS 0 to any session), or queues it until window and
    /// socket have room.
    pub(super) fn deliver(&mut self, live: &mut Live<'_>, wish: Wish<'_>) {
        if wish.qos == QoS::AtMostOnce {
            return self.deliver_once(live, wish);
        }
        let ConnState::Open(link) = &self.conn.state else { return };
        let message = live.message;
        let waiting = self.conn.outbox.bytes();
        if link.local_queue.0.is_empty() && link.local_may_go() && waiting <= self.outbox_room() {
            self.send_local(message, wish);
        } else if has_room(link, message, self.limits) {
            let link = self.link();
            link.local_queue_bytes += message.size();
            link.local_queue.0.push_back(live.delivery(wish));
        } else {
            self.record_drop(message, DropReason::QueueFull);
        }
    }

    /// Keeps a message until earlier retained messages of `shard` have come.
    fn hold_behind(&mut self, shard: ShardId, live: &mut Live<'_>, wish: Wish<'_>) {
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

    /// Sends as much of a clean session's queue as the window allows.
    pub(super) fn pump_local(&mut self) {
        loop {
            let room = self.conn.outbox.bytes() <= self.outbox_room();
            let Some(link) = self.conn.link_mut().filter(|link| room && link.local_may_go()) else { return };
            if link.local_queue.0.is_empty() {
                return;
            }
            let Some(delivery) = link.local_queue.0.pop_front() else { return };
            let Delivery { message, qos, retain, subscription_ids } = delivery;
            link.local_queue_bytes -= message.size();
            self.send_local(&message, Wish { qos, retain, ids: &subscription_ids });
        }
    }

    /// Sends the next message of a clean session. The window has room for it.
    fn send_local(&mut self, message: &Message, wish: Wish<'_>) {
        let parts = self.shared.parts;
        let packet = self.link().local(parts).next_id();
        match self.write(message, wish, Some(packet), false) {
            Ok(()) => {
                self.link().local(parts).send_publish(wish.qos);
            }
            Err(reason) => self.record_drop(message, reason),
        }
    }

    /// Sends from the queue that this node's state has for the session.
    fn pump_machine(&mut self, machine: &Machine) -> Result<(), ConnRefusal> {
        let Some(link) = self.conn.link_mut() else { return Ok(()) };
        let Some(held) = machine.participant(link.session.incarnation) else { return Ok(()) };
        self.pump_feed(ShardId(0), &Applied { machine, held })?;
        self.write_progress(ShardId(0), held);
        Ok(())
    }

    /// Sends as much of a shard's queue as the window allows.
    pub(super) fn pump_feed(&mut self, shard: ShardId, queue: &impl Stretch) -> Result<(), ConnRefusal> {
        loop {
            let waiting = self.conn.outbox.bytes();
            let room = waiting <= self.outbox_room();
            let link = self.link();
            let quota = link.quota();
            let Some(feed) = link.feeds.get_mut(shard) else { return Ok(()) };
            let position = feed.window.next();
            let pending = queue.pending(position);
            if position >= queue.send_end() && (pending.is_some() || queue.is_pushed()) {
                // Where the queue is in this process, `write_progress` does that.
                if queue.is_pushed() {
                    self.propose_progress();
                }
                return Ok(());
            }
            let Some(pending) = pending else { return Ok(()) };
            let held_back = quota == 0 || !room;
            match pending {
                // A drop that is not on disk yet.
                Pending::Message { .. } if position < feed.dropped => return Ok(()),
                Pending::Message { .. } | Pending::Release if held_back => return Ok(()),
                Pending::Done => feed.window.skip(),
                Pending::Release => {
                    let packet = feed.window.send_release();
                    self.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success)))?;
                }
                Pending::Message { queued, message, maybe_sent } => {
                    let packet = feed.window.next_id();
                    let wish = Wish { qos: queued.qos, retain: queued.retain, ids: &queued.subscription_ids };
                    if let Err(reason) = self.write(message, wish, Some(packet), maybe_sent) {
                        self.record_drop(message, reason);
                        let first = Step::of_unsendable(queued, reason, maybe_sent);
                        self.drop_from(shard, position, first, queue);
                        return Ok(());
                    }
                    let feed = self.link().feeds.get_mut(shard).expect("it was just read from");
                    feed.window.send_publish(queued.qos);
                }
            }
        }
    }

    /// Records that the message at `position` is dropped, and the following ones that must not be
    /// sent either. Nothing behind them is sent before that is on disk. After a crash they would
    /// otherwise count as sent, and be sent again behind later messages.
    ///
    /// `first` says why the message at `position` is dropped. The others were never sent.
    fn drop_from(&mut self, shard: ShardId, position: Position, first: Step, queue: &impl Stretch) {
        let (mut next, mut dropped) = (position.next(), vec![(position, first)]);
        while let Some(Pending::Message { queued, message, maybe_sent: false }) = queue.pending(next)
            && let Err(reason) = self.admit(message, false)
        {
            self.record_drop(message, reason);
            dropped.push((next, Step::of_unsendable(queued, reason, false)));
            next = next.next();
        }
        let receipt = Some(Receipt::new(self.id, Owed::Next(shard)));
        let link = self.link();
        let session = link.session;
        let feed = link.feeds.get_mut(shard).expect("it was just read from");
        feed.dropped = next;
        let mut steps = std::mem::take(&mut feed.progress);
        steps.append(&mut dropped);
        self.shared.intents.push_back(Intent::Progress { session, shard, receipt, steps });
    }

    /// Writes progress at once if the client comes near the end of its span and more is queued, or
    /// if the queue is filling up: delivered messages must not count against the limits for long.
    /// Otherwise progress can wait.
    fn write_progress(&mut self, shard: ShardId, held: &Participant) {
        let (messages, bytes) = held.queue.backlog();
        let fills_up =
            messages >= self.limits.queue_messages_max / 2 || bytes >= self.limits.queue_bytes_max / 2;
        let link = self.link();
        let window = u64::from(link.limits.receive_max);
        let Some(feed) = link.feeds.get_mut(shard) else { return };
        let committed = held.queue.base();
        let ahead = feed.window.base().0.saturating_sub(committed.0);
        // A whole window may be on its way. Half of the rest of the span is left for the time of a
        // sync.
        let is_near_end = ahead > held.span.saturating_sub(window) / 2;
        if is_near_end && held.queue.tail() > feed.window.next() {
            // One write at a time. Later progress goes with the next one.
            if committed >= feed.hastened {
                self.hasten_progress(shard);
            }
        } else if fills_up {
            self.propose_progress();
        }
    }

    /// Has progress written at once, also progress that was proposed without urgency.
    fn hasten_progress(&mut self, shard: ShardId) {
        let receipt = Some(Receipt::new(self.id, Owed::Span(shard)));
        let link = self.link();
        let session = link.session;
        let Some(feed) = link.feeds.get_mut(shard) else { return };
        feed.hastened = feed.window.base();
        let steps = std::mem::take(&mut feed.progress);
        self.shared.intents.push_back(Intent::Progress { session, shard, receipt, steps });
    }

    /// How many more bytes of QoS 1 and 2 the outbox takes. Beyond that, messages stay queued.
    pub(super) fn outbox_room(&self) -> usize {
        self.limits.outbox_bytes_max as usize / 2
    }

    pub(super) fn record_drop(&mut self, message: &Message, reason: DropReason) {
        if let Some(limit) = limit_behind(reason) {
            self.limit_reached(limit);
        }
        let client_id = self.conn.client_id().cloned();
        self.event(drop_event(client_id, message, reason));
    }

    /// Whether a message may be sent to this client now, apart from its size.
    fn admit(&self, message: &Message, maybe_sent: bool) -> Result<(), DropReason> {
        let ConnState::Open(link) = &self.conn.state else { return Err(DropReason::SessionEnded) };
        // What may have been sent is sent again, expired or not. [MQTT-4.3.3-7, -13]
        if !maybe_sent && message.is_expired(self.shared.wall) {
            return Err(DropReason::Expired);
        }
        if !link.permissions.allows(Action::Subscribe, &message.topic) {
            return Err(DropReason::NotAuthorized);
        }
        Ok(())
    }

    /// Appends a PUBLISH to the outbox. If the message cannot be sent to this client now, returns
    /// why and changes nothing.
    pub(super) fn write(
        &mut self,
        message: &Message,
        wish: Wish<'_>,
        id: Option<PacketId>,
        maybe_sent: bool,
    ) -> Result<(), DropReason> {
        self.admit(message, maybe_sent)?;
        let ConnState::Open(link) = &self.conn.state else { return Err(DropReason::SessionEnded) };
        let version = link.version;
        let naming = match version {
            Version::V3 => Naming::Plain,
            Version::V5 => link.rare.aliases_out.name(&message.topic),
        };
        let head = head(message, wish, id, maybe_sent, self.shared.wall);
        let max = self.conn.packet_bytes_max;
        let fits = |naming| head.named(naming).fits(version, max);
        let any_fits = max == u32::MAX && message.payload.len() <= ANY_HEAD_FITS_BYTES;
        // A new alias makes this packet longer. Without it the message may fit.
        let naming = match naming {
            _ if any_fits || fits(naming) => naming,
            Naming::Introduce(_) if fits(Naming::Plain) => Naming::Plain,
            _ => return Err(DropReason::PacketTooLarge), // [MQTT-3.1.2-25]
        };
        self.mark_dirty();
        if let Naming::Introduce(alias) = naming {
            self.link().rare.aliases_out.introduce(&message.topic, alias);
        }
        head.named(naming).encode(version, self.conn.outbox.packet());
        self.conn.outbox.payload(&message.payload);
        self.counts().publishes_sent += 1;
        self.conn.tally.messages_sent += 1;
        self.trace_sent(message, wish, id);
        // What was kept or is sent again has waited for the subscriber.
        let is_at_once = !wish.retain && !maybe_sent && !self.conn.is_node;
        if is_at_once
            && let Some(took) = self.shared.sample.sent(message, self.conn.tally.since, self.shared.now)
        {
            self.shared.latency.delivered.add(took);
        }
        Ok(())
    }
}

/// The limit that kept a message from a session, if it was one.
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

/// The event that records a message which a session does not get.
pub fn drop_event(client_id: Option<ByteString>, message: &Message, reason: DropReason) -> Event {
    Event::Dropped {
        client_id,
        topic: message.topic.text().clone(),
        payload: message.payload.clone(),
        reason,
    }
}

pub(super) fn has_room(link: &Link, message: &Message, limits: &Limits) -> bool {
    let bytes = link.local_queue_bytes + message.size();
    let messages = link.local_queue.0.len() + link.rare.behind.len() + link.rare.paced.len();
    messages < limits.queue_messages_max as usize && bytes <= limits.queue_bytes_max
}

fn head<'a>(
    message: &'a Message,
    wish: Wish<'a>,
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

/// A head that names the topic by name, by alias or by both.
trait NamedTopic {
    fn named(self, naming: Naming) -> Self;
}

impl NamedTopic for PublishHead<'_> {
    fn named(self, naming: Naming) -> Self {
        match naming {
            Naming::Plain => self,
            Naming::Introduce(alias) => PublishHead { topic_alias: Some(alias), ..self },
            Naming::Alias(alias) => PublishHead { topic: "", topic_alias: Some(alias), ..self },
        }
    }
}
