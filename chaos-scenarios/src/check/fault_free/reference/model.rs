//! The reference model of an MQTT broker: connections and the packets that they exchange.
//!
//! The model follows MQTT 5.0, MQTT 3.1.1 and `docs/internals`. It shares only the packet types with
//! the broker. Each client packet takes effect at once, and queues the responses that it requires.
//! Each packet from the broker must then match a queued response or delivery.

use super::choices::ChoicePath;
use super::describe;
use super::journal::{JournalEntry, MessageKey};
use super::queue::{DeliveryStage, ModelMessage, ReceiverLimits};
use super::requests;
use super::sessions::{ModelSessions, Subscription, shared_filter};
use broker_core::codec::packet::{
    Ack, ConnAck, ConnAckProperties, Connect, Disconnect, Packet, PayloadFormat, Publish, QoS, SubAck,
    Subscribe, UnsubAck, Unsubscribe, Version,
};
use broker_core::codec::{ReasonCode, encoded_len};
use broker_core::ids::ConnId;
use broker_core::limits::Limits;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::rc::Rc;

/// Stands for any Assigned Client Identifier.
pub(super) const ASSIGNED: ByteString = ByteString::from_static("(assigned)");

#[derive(Clone, Debug, PartialEq, Eq)]
struct ModelConnection {
    connect: Rc<Connect>,
    node: usize,
    /// The key of the session; `None` once the broker must close the connection.
    client_id: Option<ByteString>,
    receiver: ReceiverLimits,
    aliases: BTreeMap<NonZeroU16, ByteString>,
    /// The packets that the broker owes, apart from PUBLISH and PUBREL.
    responses: Vec<Packet>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReferenceModel {
    limits: Rc<Limits>,
    connections: BTreeMap<ConnId, ModelConnection>,
    pub(super) sessions: ModelSessions,
}

impl ReferenceModel {
    pub(super) fn new(limits: Limits, sessions: ModelSessions) -> Self {
        ReferenceModel { limits: Rc::new(limits), connections: BTreeMap::new(), sessions }
    }

    /// Handles the CONNECT of a new connection to `node`.
    pub(super) fn connect(&mut self, conn: ConnId, node: usize, connect: &Connect, choices: &mut ChoicePath) {
        let (limits, properties) = (Rc::clone(&self.limits), &connect.properties);
        let is_v3 = connect.version == Version::V3;
        let receive_max = properties.receive_max.map_or(u16::MAX, NonZeroU16::get);
        let mut connection = ModelConnection {
            connect: Rc::new(connect.clone()),
            node,
            client_id: None,
            receiver: ReceiverLimits {
                version: connect.version,
                window: usize::from(receive_max.min(limits.inflight_max)),
                packet_bytes_max: properties.packet_bytes_max.map_or(usize::MAX, |max| max.get() as usize),
            },
            aliases: BTreeMap::new(),
            responses: Vec::new(),
        };
        let overrides_keep_alive =
            limits.keep_alive_max_s > 0 && !(1..=limits.keep_alive_max_s).contains(&connect.keep_alive_s);
        let refusal = self.refusal(node, connect, overrides_keep_alive);
        requests::note_connect(&mut self.sessions, conn, connect, refusal);
        if let Some(reason) = refusal {
            let reason = match reason {
                ReasonCode::QuotaExceeded if is_v3 => Some(ReasonCode::ServerUnavailable),
                // MQTT 3.1.1 has no return code for an invalid will.
                ReasonCode::TopicNameInvalid if is_v3 => None,
                reason => Some(reason),
            };
            connection.responses.extend(reason.map(|reason| Packet::ConnAck(ConnAck::new(false, reason))));
            self.connections.insert(conn, connection);
            return;
        }
        let is_assigned = connect.client_id.is_empty();
        let client_id =
            if is_assigned { format!("{ASSIGNED}{conn}").into() } else { connect.client_id.clone() };
        // [MQTT-3.1.4-3]
        let previous =
            self.connections.iter().find(|(_, other)| other.client_id.as_ref() == Some(&client_id));
        if let Some((&previous, _)) = previous {
            self.evict(previous, ReasonCode::SessionTakenOver, choices);
        }
        let requested_s = match is_v3 && !connect.clean_start {
            true => u32::MAX,
            false => properties.session_expiry_s.unwrap_or(0),
        };
        let expiry_s = requested_s.min(limits.session_expiry_max_s);
        let present = self.sessions.attach(&client_id, node, connect, expiry_s, choices);
        self.sessions.set_window(&client_id, connection.receiver.window);
        self.sessions.refill(choices);
        let now_ms = self.sessions.now_ms;
        self.sessions.get(&client_id).queue.on_connected(now_ms);
        let mut connack = ConnAck::new(present, ReasonCode::Success);
        if !is_v3 {
            *connack.properties = ConnAckProperties {
                session_expiry_s: (expiry_s != requested_s).then_some(expiry_s),
                receive_max: NonZeroU16::new(limits.receive_max),
                packet_bytes_max: NonZeroU32::new(limits.packet_bytes_max),
                assigned_client_id: is_assigned.then_some(ASSIGNED),
                topic_alias_max: (limits.topic_alias_max > 0).then_some(limits.topic_alias_max),
                server_keep_alive_s: overrides_keep_alive.then_some(limits.keep_alive_max_s),
                ..ConnAckProperties::default()
            };
        }
        connection.responses.push(Packet::ConnAck(connack));
        connection.client_id = Some(client_id);
        self.connections.insert(conn, connection);
    }

    /// The reason to refuse a CONNECT, if any. A refused CONNECT does not cause a session takeover.
    fn refusal(&self, node: usize, connect: &Connect, overrides_keep_alive: bool) -> Option<ReasonCode> {
        let (limits, client_id, will) = (&self.limits, &connect.client_id, connect.will.as_ref());
        let connections = self.connections.values().filter(|other| other.node == node).count();
        let lacks_identifier = client_id.is_empty() && !connect.clean_start;
        if connections >= limits.connections_max as usize {
            Some(ReasonCode::QuotaExceeded)
        } else if client_id.len() > usize::from(limits.client_id_bytes_max)
            || (connect.version == Version::V3 && (overrides_keep_alive || lacks_identifier))
        {
            Some(ReasonCode::ClientIdentifierNotValid)
        } else if will.is_some_and(|will| self.exceeds_topic_limits(will.topic.as_str())) {
            Some(ReasonCode::TopicNameInvalid)
        } else if will.is_some_and(|will| has_invalid_payload(will.properties.payload_format, &will.payload))
        {
            Some(ReasonCode::PayloadFormatInvalid)
        } else {
            (self.sessions.count_except(client_id) >= limits.sessions_max as usize)
                .then_some(ReasonCode::QuotaExceeded)
        }
    }

    /// Whether the session of a connection has a subscription to `filter`.
    pub(super) fn is_subscribed(&self, conn: ConnId, filter: &ByteString) -> bool {
        self.connections[&conn].client_id.as_ref().is_some_and(|id| self.sessions.is_subscribed(id, filter))
    }

    /// The key of the session of an open connection.
    pub(super) fn client_id(&self, conn: ConnId) -> Option<&ByteString> {
        self.connections.get(&conn)?.client_id.as_ref()
    }

    /// The message that [`ReferenceModel::check_idle`] has reported as missing on `conn`, if it was a
    /// message.
    pub(super) fn expected_message(&self, conn: ConnId) -> Option<MessageKey> {
        self.connections.get(&conn).filter(|connection| connection.responses.is_empty())?;
        let deliveries = &self.sessions.all().get(self.client_id(conn)?)?.queue.deliveries;
        let wanted = deliveries
            .iter()
            .find(|it| matches!(it.stage, DeliveryStage::Queued | DeliveryStage::Received))?;
        Some(MessageKey::new(&wanted.message.packet.topic, &wanted.message.packet.payload))
    }

    /// Handles the loss of a connection.
    pub(super) fn close(&mut self, conn: ConnId, choices: &mut ChoicePath) {
        self.sessions.journal.request(|| format!("the loss of connection {conn}"));
        if let Some(client_id) = self.connections.remove(&conn).and_then(|connection| connection.client_id) {
            self.sessions.detach(&client_id, false, choices);
        }
    }

    /// Handles a client's packet after its CONNECT.
    pub(super) fn handle(&mut self, conn: ConnId, packet: &Packet, choices: &mut ChoicePath) {
        let connection = self.connection(conn);
        let Some(client_id) = connection.client_id.clone() else { return };
        let version = connection.receiver.version;
        requests::note_packet(&mut self.sessions, &client_id, packet);
        if encoded_len(version, packet) > self.limits.packet_bytes_max as usize {
            return self.evict(conn, ReasonCode::PacketTooLarge, choices);
        }
        if is_protocol_error(packet) {
            return self.evict(conn, ReasonCode::ProtocolError, choices);
        }
        let session = self.sessions.get(&client_id);
        let response = match packet {
            Packet::Publish(publish) => self.publish(conn, &client_id, publish, choices),
            Packet::Subscribe(subscribe) => Some(self.subscribe(&client_id, subscribe, choices)),
            Packet::Unsubscribe(unsubscribe) => Some(self.unsubscribe(&client_id, unsubscribe)),
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => {
                session.queue.acknowledge(ack, matches!(packet, Packet::PubRec(_)));
                None
            }
            Packet::PubRel(ack) => {
                let is_known = session.unreleased.remove(&ack.id);
                let reason =
                    if is_known { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
                Some(Packet::PubComp(Ack::new(ack.id, reason)))
            }
            Packet::PingReq => Some(Packet::PingResp),
            Packet::Disconnect(disconnect) => return self.disconnect(conn, &client_id, disconnect, choices),
            other => unreachable!("scripts do not send {other:?}"),
        };
        self.sessions.refill(choices);
        let response = response.map(|packet| if version == Version::V3 { to_v3(packet) } else { packet });
        self.connection(conn).responses.extend(response);
    }

    fn publish(
        &mut self,
        conn: ConnId,
        client_id: &ByteString,
        publish: &Publish,
        choices: &mut ChoicePath,
    ) -> Option<Packet> {
        let mut packet = publish.clone();
        if let Some(alias) = packet.properties.topic_alias.take() {
            // [MQTT-3.3.2-9]
            if alias.get() > self.limits.topic_alias_max {
                self.evict(conn, ReasonCode::TopicAliasInvalid, choices);
                return None;
            }
            let topic = self.connection(conn).aliases.entry(alias).or_default();
            if !packet.topic.is_empty() {
                topic.clone_from(&packet.topic);
            }
            packet.topic = topic.clone();
            // Section 3.3.4: the alias has no mapping.
            if packet.topic.is_empty() {
                self.evict(conn, ReasonCode::ProtocolError, choices);
                return None;
            }
        }
        self.sessions.note(|| JournalEntry::message(&packet, format!("connection {conn} published it")));
        let unreleased_id = packet.id.filter(|_| packet.qos == QoS::ExactlyOnce);
        let reason = if self.exceeds_topic_limits(&packet.topic) {
            ReasonCode::TopicNameInvalid
        } else if has_invalid_payload(packet.properties.payload_format, &packet.payload) {
            ReasonCode::PayloadFormatInvalid
        } else if packet.topic.starts_with("$SYS/") {
            ReasonCode::NotAuthorized
        } else if unreleased_id.is_some_and(|id| self.sessions.get(client_id).unreleased.contains(&id)) {
            // A resend is acknowledged, and not delivered again. [MQTT-4.3.3-10]
            self.sessions
                .note(|| JournalEntry::message(&packet, "that QoS 2 resend was not routed [MQTT-4.3.3-10]"));
            ReasonCode::NoMatchingSubscribers
        } else if !self.admits_retained(conn, &mut packet, choices) {
            ReasonCode::QuotaExceeded
        } else {
            self.sessions.get(client_id).unreleased.extend(unreleased_id);
            let message = ModelMessage {
                publisher: client_id.clone(),
                published_ms: self.sessions.now_ms,
                packet: packet.clone(),
            };
            match self.sessions.publish(&Rc::new(message), choices) {
                true => ReasonCode::Success,
                false => ReasonCode::NoMatchingSubscribers,
            }
        };
        if reason.is_error() {
            self.sessions.note(|| JournalEntry::message(&packet, format!("it was refused with {reason:?}")));
        }
        let ack = Ack::new(publish.id?, reason);
        Some(if publish.qos == QoS::AtLeastOnce { Packet::PubAck(ack) } else { Packet::PubRec(ack) })
    }

    /// Applies the retained limits. A publish beyond them is refused if its acknowledgement can say so, and
    /// otherwise loses its RETAIN flag.
    fn admits_retained(&mut self, conn: ConnId, packet: &mut Publish, choices: &mut ChoicePath) -> bool {
        if self.sessions.may_retain(packet, choices) {
            return true;
        }
        packet.retain = false;
        packet.id.is_none() || self.connections[&conn].receiver.version == Version::V3
    }

    /// Handles the filters in order, as if each had its own SUBSCRIBE. [MQTT-3.8.4-5]
    fn subscribe(
        &mut self,
        client_id: &ByteString,
        subscribe: &Subscribe,
        choices: &mut ChoicePath,
    ) -> Packet {
        let reasons = subscribe.filters.iter().map(|request| {
            let subscriptions = &self.sessions.get(client_id).subscriptions;
            let others = subscriptions.len() - usize::from(subscriptions.contains_key(&request.filter));
            if self.exceeds_topic_limits(&request.filter) {
                return ReasonCode::TopicFilterInvalid;
            } else if others >= self.limits.subscriptions_max as usize {
                return ReasonCode::QuotaExceeded;
            }
            let subscription =
                Subscription { options: request.options, id: subscribe.properties.subscription_id };
            self.sessions.subscribe(client_id, &request.filter, subscription);
            self.sessions.refill(choices);
            match request.options.qos {
                QoS::AtMostOnce => ReasonCode::GRANTED_QOS_0,
                QoS::AtLeastOnce => ReasonCode::GrantedQoS1,
                QoS::ExactlyOnce => ReasonCode::GrantedQoS2,
            }
        });
        Packet::SubAck(SubAck {
            id: subscribe.id,
            properties: Default::default(),
            reasons: reasons.collect(),
        })
    }

    fn unsubscribe(&mut self, client_id: &ByteString, unsubscribe: &Unsubscribe) -> Packet {
        let reasons = unsubscribe.filters.iter().map(|filter| {
            match self.sessions.get(client_id).subscriptions.remove(filter) {
                Some(_) => ReasonCode::Success,

                None => ReasonCode::NoSubscriptionExisted,
            }
        });
        let (id, reasons) = (unsubscribe.id, reasons.collect());
        Packet::UnsubAck(UnsubAck { id, properties: Default::default(), reasons })
    }

    fn disconnect(
        &mut self,
        conn: ConnId,
        client_id: &ByteString,
        packet: &Disconnect,
        choices: &mut ChoicePath,
    ) {
        if let Some(expiry_s) = packet.properties.session_expiry_s {
            // Section 3.14.2.2.2: DISCONNECT cannot make a session outlive its connection.
            if expiry_s > 0 && self.connection(conn).connect.properties.session_expiry_s.unwrap_or(0) == 0 {
                return self.evict(conn, ReasonCode::ProtocolError, choices);
            }
            self.sessions.get(client_id).expiry_s = expiry_s.min(self.limits.session_expiry_max_s);
        }
        // [MQTT-3.14.4-3]
        if packet.reason == ReasonCode::NORMAL_DISCONNECTION
            && let Some(will) = self.sessions.get(client_id).will.take()
        {
            let text = "a normal DISCONNECT, which discards the will [MQTT-3.14.4-3]";
            self.sessions.note(|| JournalEntry::will_removed(&will, text));
        }
        self.connection(conn).client_id = None;
        self.sessions.detach(client_id, false, choices);
    }

    /// Ends a connection from the broker's side.
    fn evict(&mut self, conn: ConnId, reason: ReasonCode, choices: &mut ChoicePath) {
        let connection = self.connection(conn);
        if connection.receiver.version == Version::V5 {
            connection.responses.push(Packet::Disconnect(Disconnect::new(reason)));
        }
        if let Some(client_id) = connection.client_id.take() {
            self.sessions.detach(&client_id, reason == ReasonCode::SessionTakenOver, choices);
        }
    }

    /// Matches a packet that the broker sent at `at_ms`, or its closing of the connection.
    pub(super) fn observe(
        &mut self,
        conn: ConnId,
        packet: Option<&Packet>,
        at_ms: u64,
        choices: &mut ChoicePath,
    ) -> Result<(), String> {
        let connection = self.connections.get_mut(&conn).ok_or("the connection is closed")?;
        let Some(packet) = packet else {
            return match (&connection.client_id, connection.responses.first()) {
                (Some(_), _) => Err("the connection should stay open".to_owned()),
                (None, Some(response)) => Err(format!("expected {} first", describe::packet(response))),
                (None, None) => {
                    self.connections.remove(&conn);
                    Ok(())
                }
            };
        };
        // [MQTT-3.2.0-1]
        let is_accepted = !matches!(connection.responses.first(), Some(Packet::ConnAck(_)));
        let client_id = connection.client_id.as_ref().filter(|_| is_accepted);
        match (packet, client_id.map(|client_id| &mut self.sessions.get(client_id).queue)) {
            (Packet::Publish(publish), Some(queue)) => {
                queue.on_publish(publish, connection.receiver, at_ms, choices)?;
                if let Some(client_id) = client_id {
                    let note =
                        || JournalEntry::copy(publish, client_id, format!("connection {conn} received it"));
                    self.sessions.journal.note(at_ms, note);
                }
                Ok(())
            }
            (Packet::PubRel(ack), Some(queue)) => queue.on_release(ack, connection.receiver),
            _ => {
                // Responses of one type, except PUBCOMP, keep the order of their requests.
                // [MQTT-4.6.0-2, -3]
                let is_next = |response: &Packet| match (response, packet) {
                    (Packet::PubComp(wanted), Packet::PubComp(sent)) => wanted.id == sent.id,
                    _ => response.packet_type() == packet.packet_type(),
                };
                let index = connection.responses.iter().position(is_next).ok_or("no such packet is owed")?;
                let expected = connection.responses.remove(index);
                match satisfies(packet, &expected) {
                    true => Ok(()),
                    false => Err(format!("expected {}", describe::packet(&expected))),
                }
            }
        }
    }

    /// Checks that an idle broker owes nothing. The error names a connection and its missing event.
    pub(super) fn check_idle(&mut self) -> Result<(), (ConnId, String)> {
        self.connections.iter().try_for_each(|(conn, connection)| {
            let result = match (connection.responses.first(), &connection.client_id) {
                (Some(response), _) => Err(describe::packet(response)),
                (None, None) => Err("the close of its connection".to_owned()),
                (None, Some(client_id)) => {
                    requests::check_drained(&mut self.sessions, client_id, connection.receiver)
                }
            };
            result.map_err(|missing| (*conn, missing))
        })
    }

    fn connection(&mut self, conn: ConnId) -> &mut ModelConnection {
        self.connections.get_mut(&conn).expect("scripts send only on open connections")
    }

    fn exceeds_topic_limits(&self, topic: &str) -> bool {
        topic.split('/').count() > usize::from(self.limits.topic_levels_max)
            || topic.len() > usize::from(self.limits.topic_bytes_max)
    }
}

/// Whether a payload is declared as UTF-8 and is not. Section 3.3.2.3.2 lets the broker refuse it.
pub(super) fn has_invalid_payload(format: Option<PayloadFormat>, payload: &[u8]) -> bool {
    format == Some(PayloadFormat::Utf8) && std::str::from_utf8(payload).is_err()
}

/// [MQTT-3.1.0-2, MQTT-3.8.3-4]
fn is_protocol_error(packet: &Packet) -> bool {
    match packet {
        Packet::Connect(_) => true,
        Packet::Subscribe(subscribe) => {
            subscribe.filters.iter().any(|it| it.options.no_local && shared_filter(&it.filter).is_some())
        }
        _ => false,
    }
}

/// Whether `observed` is the `expected` response. Section 3.4.2.1 makes the reason 0x10 optional.
fn satisfies(observed: &Packet, expected: &Packet) -> bool {
    match (observed, expected) {
        (Packet::PubAck(observed), Packet::PubAck(expected))
        | (Packet::PubRec(observed), Packet::PubRec(expected))
            if expected.reason == ReasonCode::NoMatchingSubscribers =>
        {
            observed == expected || *observed == Ack::new(expected.id, ReasonCode::Success)
        }
        _ => observed == expected,
    }
}

/// Removes the reason codes that MQTT 3.1.1 lacks.
fn to_v3(mut packet: Packet) -> Packet {
    match &mut packet {
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => ack.reason = ReasonCode::Success,
        Packet::SubAck(ack) => {
            let refusals = ack.reasons.iter_mut().filter(|reason| reason.is_error());
            refusals.for_each(|reason| *reason = ReasonCode::UnspecifiedError);
        }
        Packet::UnsubAck(ack) => ack.reasons.clear(),
        _ => {}
    }
    packet
}
