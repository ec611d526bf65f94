//! Turns the packets of a connected client into intents for the routing layer. PUBLISH is handled
//! in [its own module](super::publish).

use super::pending::End;
use super::publish::TOPIC_LIMITS;
use crate::base::ids::{ConnId, PacketId, Position};
use crate::codec::packet::{Ack, Disconnect, Packet, QoS, Subscribe, Unsubscribe, Version};
use crate::codec::{self, Frame, ReasonCode};
use crate::event::Event;
use crate::gateway::client::Client;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connection::ConnState;
use crate::gateway::intent::Intent;
use crate::gateway::outbound::window::{PubRec, Window};
use crate::gateway::state::Gateway;
use crate::gateway::stats::client_errors::detect_other_protocol;
use crate::gateway::stats::sys_mosquitto::is_monitor;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::DeliveryStep;
use crate::topic::TopicFilter;
use crate::view::Direction;
use bytes::Bytes;
use bytestring::ByteString;

/// The number of already read bytes that the driver may still pass in after reading was paused.
const EARLY_SLACK_BYTES: usize = 256 * 1024;

/// Why the processing of a batch of packets stopped.
enum Taken {
    /// No complete packet is left, or the connection's state allows no more.
    All,
    /// At the connection's first packet, which must be CONNECT.
    First(Frame),
    /// At a packet received during enhanced authentication, before CONNACK.
    Proof(Frame),
    /// At DISCONNECT. Later packets are ignored.
    Disconnect(Disconnect),
}

impl Client<'_> {
    /// Handles complete packets that have arrived.
    fn take_packets(&mut self) -> Result<Taken, ConnRefusal> {
        loop {
            if self.conn.awaits_client_auth() {
                return Ok(self.conn.framer.next_frame()?.map_or(Taken::All, Taken::Proof));
            }
            if !matches!(self.conn.state, ConnState::AwaitingConnect | ConnState::Open(_)) {
                return Ok(Taken::All);
            }
            if self.conn.is_rate_limited(self.shared.now) {
                return Ok(Taken::All);
            }
            let Some(frame) = self.conn.framer.next_frame()? else { return Ok(Taken::All) };
            let ConnState::Open(link) = &mut self.conn.state else { return Ok(Taken::First(frame)) };
            if link.order.has_ended() {
                return Ok(Taken::All);
            }
            link.last_heard = self.shared.now;
            if self.shared.rates.bytes_per_s > 0 {
                link.rare.spent.bytes(frame.packet_bytes() as u64, self.shared.rates, self.shared.now);
            }
            self.shared.counts_of(self.conn.is_node).packets_received += 1;
            let packet = codec::decode(link.version, frame)?;
            codec::check_from_client(&packet)?;
            self.trace_packet(Direction::In, &packet);
            match packet {
                Packet::Disconnect(disconnect) => {
                    self.check_disconnect(&disconnect)?;
                    return Ok(Taken::Disconnect(disconnect));
                }
                packet => self.on_packet(packet)?,
            }
        }
    }

    fn on_packet(&mut self, packet: Packet) -> Result<(), ConnRefusal> {
        match packet {
            Packet::Publish(publish) => self.on_publish(publish)?,
            Packet::PubAck(ack) => {
                self.check_ack_qos(ack.id, QoS::AtLeastOnce)?;
                self.on_puback(&ack);
            }
            Packet::PubRec(ack) => {
                self.check_ack_qos(ack.id, QoS::ExactlyOnce)?;
                self.on_pubrec(&ack)?;
            }
            Packet::PubRel(ack) => self.on_pubrel(ack.id),
            Packet::PubComp(ack) => {
                self.check_ack_qos(ack.id, QoS::ExactlyOnce)?;
                self.on_pubcomp(ack.id);
            }
            Packet::Subscribe(subscribe) => self.on_subscribe(subscribe)?,
            Packet::Unsubscribe(unsubscribe) => self.on_unsubscribe(&unsubscribe)?,
            Packet::PingReq => self.send(Packet::PingResp)?,
            // [MQTT-3.1.0-2]
            Packet::Connect(_) => return Err(violation("a second CONNECT")),
            Packet::Auth(auth) => self.on_auth(auth)?,
            Packet::Disconnect(_)
            | Packet::ConnAck(_)
            | Packet::SubAck(_)
            | Packet::UnsubAck(_)
            | Packet::PingResp => unreachable!("it was looked at before, or is sent by servers only"),
        }
        Ok(())
    }

    /// Rejects an acknowledgement whose type does not match the QoS of its message. \[MQTT-4.3\]
    fn check_ack_qos(&mut self, id: PacketId, answered: QoS) -> Result<(), ConnRefusal> {
        let parts = self.shared.parts;
        let link = self.link();
        let window = match link.feeds.of_id(id) {
            Some(feed) => &mut feed.window,
            None => link.local(parts),
        };
        if window.contradicts(id, answered) {
            return Err(violation("an answer to a message that was sent with another QoS"));
        }
        Ok(())
    }

    fn on_puback(&mut self, ack: &Ack) {
        self.complete(ack.id, |window| window.on_puback(ack.id));
    }

    fn on_pubrec(&mut self, ack: &Ack) -> Result<(), ConnRefusal> {
        if ack.reason.is_error() {
            self.on_pubrec_error(ack.id);
            return Ok(());
        }
        let (id, parts) = (self.id, self.shared.parts);
        let link = self.link();
        let session = link.session;
        if let Some(feed) = link.feeds.of_id(ack.id) {
            match feed.window.on_pubrec(ack.id) {
                PubRec::Received(position) => {
                    let (shard, mut steps) = (feed.shard, std::mem::take(&mut feed.progress));
                    steps.push((position, DeliveryStep::Received));
                    let receipt = Some(Receipt::new(id, ResponseKind::PubRel(shard, position)));
                    self.shared.intents.push_back(Intent::Progress { session, shard, receipt, steps });
                    return Ok(());
                }
                PubRec::Repeated => return Ok(()),
                PubRec::Unknown => {}
            }
        }
        // This PUBREC acknowledges a message from an earlier connection. The exchange resumes once
        // the shard leader has reported the queue's position.
        if link.feeds.awaits_id(parts, ack.id) {
            return Ok(());
        }
        let local = link.local(parts);
        match local.on_pubrec(ack.id) {
            PubRec::Received(position) => {
                // A clean session's in-flight state ends with the connection, so nothing needs to
                // be persisted.
                local.on_received_committed(position);
                self.send(Packet::PubRel(Ack::new(ack.id, ReasonCode::Success)))
            }
            PubRec::Repeated => Ok(()),
            PubRec::Unknown => {
                self.send(Packet::PubRel(Ack::new(ack.id, ReasonCode::PacketIdentifierNotFound)))
            }
        }
    }

    /// The client has refused a QoS 2 message, which ends the exchange. \[MQTT-4.4.0-2\]
    fn on_pubrec_error(&mut self, packet: PacketId) {
        self.complete(packet, |window| window.on_pubrec_error(packet));
    }

    fn on_pubrel(&mut self, packet: PacketId) {
        let receipt = Receipt::new(self.id, ResponseKind::PubComp(packet));
        let link = self.link();
        let intent = if link.durable {
            Intent::Release { session: link.session, receipt, id: packet }
        } else {
            let known = link.inbound.remove(&packet);
            let reason = if known { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
            Intent::Answer { receipt, reason, unless_taken: None }
        };
        self.shared.intents.push_back(intent);
    }

    fn on_pubcomp(&mut self, packet: PacketId) {
        self.complete(packet, |window| window.on_pubcomp(packet));
    }

    fn on_subscribe(&mut self, subscribe: Subscribe) -> Result<(), ConnRefusal> {
        let mut filters = Vec::with_capacity(subscribe.filters.len());
        for asked in subscribe.filters {
            let filter = self.validate_filter(&parse_filter(&asked.filter)?, &asked.filter);
            let mut options = asked.options;
            if self.conn.dialect.is_bridge && self.link().version == Version::V3 {
                // With 5.0 a bridge can ask for this itself.
                (options.no_local, options.retain_as_published) = (true, true);
            }
            if let Ok(filter) = &filter
                && is_monitor(filter)
            {
                self.watch(filter);
            }
            if filter.as_ref().is_ok_and(|filter| filter.share().is_some()) {
                self.join_group();
            }
            filters.push(filter.map(|filter| (filter, options)));
        }
        let link = self.link();
        let intent = Intent::Subscribe {
            session: link.session,
            durable: link.durable,
            receipt: Receipt::new(self.id, ResponseKind::SubAck(subscribe.id)),
            subscription_id: subscribe.properties.subscription_id,
            filters,
        };
        self.shared.intents.push_back(intent);
        Ok(())
    }

    fn watch(&mut self, filter: &TopicFilter) {
        let link = self.link();
        link.rare.monitors.retain(|watched| watched != filter);
        link.rare.monitors.push(filter.clone());
        link.rare.new_monitors.push(filter.clone());
    }

    fn validate_filter(
        &mut self,
        filter: &TopicFilter,
        text: &ByteString,
    ) -> Result<TopicFilter, ReasonCode> {
        // The limits include the share name, because it is stored too.
        if !self.limits.allow_topic(text) {
            self.limit_reached(TOPIC_LIMITS);
            return Err(ReasonCode::TopicFilterInvalid);
        }
        // Unauthorized messages are filtered out at delivery. A shared subscription must stay
        // within the client's read permissions: below feature level 3, the filtered messages would
        // be lost to the group's other members.
        let may_be_wide = self.shared.wide_subscriptions && filter.share().is_none();
        if !may_be_wide && !self.link().permissions.allows_filter(filter) {
            self.log_denied(&format!("it may not subscribe to {:?}", &**text));
            return Err(ReasonCode::NotAuthorized);
        }
        self.check_memory()?;
        Ok(filter.owned())
    }

    fn on_unsubscribe(&mut self, unsubscribe: &Unsubscribe) -> Result<(), ConnRefusal> {
        let filters = unsubscribe.filters.iter().map(|text| parse_filter(text).map(Ok));
        let filters = filters.collect::<Result<Vec<_>, ConnRefusal>>()?;
        let link = self.link();
        if !link.rare.monitors.is_empty() {
            link.rare.monitors.retain(|watched| !filters.contains(&Ok(watched.clone())));
        }
        let intent = Intent::Unsubscribe {
            session: link.session,
            durable: link.durable,
            receipt: Receipt::new(self.id, ResponseKind::UnsubAck(unsubscribe.id)),
            filters,
        };
        self.shared.intents.push_back(intent);
        Ok(())
    }

    fn check_disconnect(&mut self, disconnect: &Disconnect) -> Result<(), ConnRefusal> {
        let expiry_s = disconnect.properties.session_expiry_s;
        if expiry_s.is_some_and(|seconds| seconds > 0) && !self.link().asked_for_expiry {
            // [MQTT-3.14.2-2]
            return Err(violation("DISCONNECT gives an expiry to a session without one"));
        }
        Ok(())
    }

    /// Handles an acknowledgement that may complete a delivery. For a message from a shard's queue,
    /// the progress is recorded and proposed in a batch.
    fn complete(&mut self, packet: PacketId, mut acknowledge: impl FnMut(&mut Window) -> Option<Position>) {
        let parts = self.shared.parts;
        let link = self.link();
        let progress_max = link.progress_max();
        let feed = match link.feeds.of_id(packet) {
            Some(feed) => feed,
            None => {
                if acknowledge(link.local(parts)).is_some() {
                    self.note_ready();
                }
                return;
            }
        };
        let Some(position) = acknowledge(&mut feed.window) else { return };
        feed.progress.push((position, DeliveryStep::Done));
        match feed.progress.len() {
            1 => self.note_progress(),
            gathered if gathered > progress_max => self.propose_progress(),
            _ => {}
        }
        self.note_ready();
    }
}

impl Gateway {
    /// Handles bytes received from a client.
    pub fn bytes(&mut self, id: ConnId, bytes: Bytes) {
        let early_bytes_max = self.limits.packet_bytes_max as usize + EARLY_SLACK_BYTES;
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match &conn.state {
            ConnState::Closing | ConnState::Frozen(_) => return,
            ConnState::Authenticating(_) | ConnState::Attaching(_)
                if conn.framer.held_bytes() > early_bytes_max =>
            {
                self.refuse(id, ConnRefusal::limit("packet_bytes_max", ReasonCode::QuotaExceeded));
                return;
            }
            // Bytes received before CONNACK are buffered in the framer.
            ConnState::Authenticating(_)
            | ConnState::Attaching(_)
            | ConnState::AwaitingConnect
            | ConnState::Open(_) => {}
        }
        let counts = self.shared.counts_of(conn.is_node);
        counts.bytes_received += bytes.len() as u64;
        conn.tally.bytes_received += bytes.len() as u64;
        if matches!(conn.state, ConnState::AwaitingConnect)
            && conn.framer.held_bytes() == 0
            && let Some(why) = detect_other_protocol(&bytes)
        {
            self.refuse(id, ConnRefusal::violation(ReasonCode::ProtocolError, why));
            return;
        }
        conn.framer.push(bytes);
        self.process(id);
        self.pause_early_client(id);
        self.pace(id);
    }

    /// Handles complete packets that have arrived, as far as the state of the connection allows.
    pub(crate) fn process(&mut self, id: ConnId) {
        let Some(mut client) = self.client(id) else { return };
        let result = match client.take_packets() {
            Ok(Taken::All) => Ok(()),
            // Packets after CONNECT stay buffered until CONNACK is sent.
            Ok(Taken::First(frame)) => self.on_connect(id, frame),
            Ok(Taken::Proof(frame)) => self.on_early_auth(id, frame),
            Ok(Taken::Disconnect(disconnect)) => {
                self.close_after_pending(id, End::Said(Box::new(disconnect)));
                Ok(())
            }
            Err(refusal) => Err(refusal),
        };
        if let Err(refusal) = result {
            self.refuse(id, refusal);
        }
    }

    /// Handles DISCONNECT, which [`Client::take_packets`] has checked.
    pub(crate) fn on_disconnect(&mut self, id: ConnId, disconnect: &Disconnect) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let ConnState::Open(link) = std::mem::replace(&mut conn.state, ConnState::Closing) else { return };
        self.event(Event::Disconnected {
            conn: id,
            client_id: Some(link.client_id.clone()),
            code: disconnect.reason.code(),
            why: "the client said DISCONNECT".to_owned(),
        });
        // [MQTT-3.14.4-3]: only a normal disconnection discards the will.
        let discard_will = disconnect.reason == ReasonCode::NORMAL_DISCONNECTION;
        let asked = disconnect.properties.session_expiry_s;
        let expiry_s = asked.map(|seconds| seconds.min(self.limits.session_expiry_max_s));
        self.detach(id, *link, Some(Receipt::new(id, ResponseKind::Close)), (expiry_s, 0), discard_will);
    }
}

/// Parses a topic filter. An invalid one ends the connection. \[MQTT-4.7.1, 4.8.2\]
///
/// `$queue/FILTER` is the convention for shared subscriptions from before MQTT 5.0: all its
/// subscribers form one group.
fn parse_filter(text: &ByteString) -> Result<TopicFilter, ConnRefusal> {
    let shared =
        text.strip_prefix("$queue/").map(|filter| ByteString::from(format!("$share/$queue/{filter}")));
    TopicFilter::parse(shared.as_ref().unwrap_or(text)).map_err(|error| {
        ConnRefusal::violation(ReasonCode::ProtocolError, &format!("an invalid topic filter: {error}"))
    })
}

fn violation(why: &str) -> ConnRefusal {
    ConnRefusal::violation(ReasonCode::ProtocolError, why)
}
