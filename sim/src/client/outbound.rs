//! How a client sends packets.

use super::connection::AuthState;
use super::request::{Request, RequestKind};
use super::wire::Login;
use super::{ClientCommand, ClientContext, SimClient, wire};
use crate::history::{Ack, ClosedBy, Connect, EventKind, Packet, Publish, QoS, Version};
use crate::measure::SentReading;
use crate::scenario::{ProtocolViolation, PublishSpec, StepId, StepProgress};
use broker_core::time::Duration;
use bytes::Bytes;

/// The number of publishes that a client queues while it cannot send. At this limit, its workload
/// skips further publishes.
pub(super) const PENDING_MAX: usize = 64;

/// The reason code of an AUTH that begins a re-authentication.
const REAUTHENTICATE: u8 = 0x19;

impl SimClient {
    /// Queues a publish until a connection and send quota are available.
    pub(crate) fn publish(&mut self, cx: &mut ClientContext<'_>, spec: &PublishSpec, step: Option<StepId>) {
        let payload = match spec.payload_bytes {
            Some(bytes) => {
                self.record_reading(cx, Some(self.next_number), spec.qos);
                self.next_tag().payload(bytes as usize)
            }
            None => Bytes::new(),
        };
        let v5 = self.spec.version == Version::V5;
        let user = spec.user_properties.iter().filter(|_| v5);
        let mut publish = Publish {
            qos: spec.qos,
            retain: spec.retain,
            topic: spec.topic.as_str().into(),
            payload,
            expiry_s: spec.expiry_s.filter(|_| v5),
            topic_on_wire: true,
            user_properties: user
                .map(|(name, value)| (name.as_str().into(), value.as_str().into()))
                .collect(),
            ..Publish::default()
        };
        if v5 {
            publish.add_request_properties();
        }
        self.pending.push_back((publish, step));
        self.flush(cx);
    }

    pub(super) fn record_reading(&self, cx: &mut ClientContext<'_>, number: Option<u32>, qos: QoS) {
        let reading =
            SentReading { client: self.number, number, at: cx.now(), qos, is_online: self.wants_connection };
        if let Some(readings) = &mut cx.traffic.readings {
            readings.push(reading);
        }
    }

    /// Queues a SUBSCRIBE or UNSUBSCRIBE until a connection is available.
    pub(super) fn request(&mut self, cx: &mut ClientContext<'_>, request: Request) {
        match &request.kind {
            RequestKind::Subscribe { filters, subscription_id } => {
                for filter in filters {
                    let kind = RequestKind::Subscribe {
                        filters: vec![filter.clone()],
                        subscription_id: *subscription_id,
                    };
                    self.subscriptions.insert(filter.filter.clone(), Request { kind, step: None });
                }
            }
            RequestKind::Unsubscribe { filters } => {
                for filter in filters {
                    self.subscriptions.remove(filter);
                }
            }
        }
        self.requests.push_back(request);
        self.flush(cx);
    }

    /// Resubscribes to all filters after a CONNACK without Session Present. Queued SUBSCRIBE and UNSUBSCRIBE
    /// requests are dropped, unless they come from a scripted step.
    pub(super) fn resubscribe(&mut self) {
        if !self.spec.conduct.resubscribes {
            return;
        }
        let (scripted, _): (Vec<Request>, Vec<Request>) =
            std::mem::take(&mut self.requests).into_iter().partition(|request| request.step.is_some());
        self.requests.extend(self.subscriptions.values().cloned());
        self.requests.extend(scripted);
    }

    /// Sends queued requests and publishes, as far as the connection and the send quota allow.
    pub(super) fn flush(&mut self, cx: &mut ClientContext<'_>) {
        let Some(conn) = self.usable(cx) else {
            return;
        };
        while let Some(request) = self.requests.pop_front() {
            let id = cx.store.free_id(self.spec.conduct.rising_ids);
            cx.store.request(id);
            let (packet, step) = (request.packet(id), request.step);
            if let Some(connection) = &mut self.connection {
                connection.requests.insert(id, request);
            }
            self.send(cx, packet);
            cx.reached(step, StepProgress::Sent);
        }
        while self.connection.as_ref().is_some_and(|connection| connection.conn == conn) && self.has_quota(cx)
        {
            let Some((publish, step)) = self.pending.pop_front() else {
                return;
            };
            self.send_first(cx, publish, step);
        }
    }

    /// Sends the acknowledgements that are due.
    pub(super) fn send_acks(&mut self, cx: &mut ClientContext<'_>) {
        if self.faults.withholds_acks || self.faults.stalled {
            return;
        }
        while let Some(packet) = self.connection.as_mut().and_then(|one| one.take_ack(cx.now())) {
            if self.usable(cx).is_none() {
                return;
            }
            let twice = matches!(packet, Packet::PubRel(_))
                && self.rng.percent(self.spec.conduct.double_pubrel_percent);
            if twice {
                self.send(cx, packet.clone());
            }
            self.send(cx, packet);
        }
    }

    /// Sends a PINGREQ and starts the response timeout.
    pub(super) fn ping(&mut self, cx: &mut ClientContext<'_>) {
        let Some(connection) = self.connection.as_mut().filter(|connection| connection.open) else {
            return;
        };
        connection.no_ping = true;
        if self.usable(cx).is_none() {
            // Another client has taken the session over, so the broker will disconnect this client.
            return;
        }
        self.send(cx, Packet::PingReq);
        if let Some(connection) = &mut self.connection {
            connection.pinged(cx.now(), Duration::from_millis(self.spec.conduct.patience_ms));
            if connection.auth == Some(AuthState::Done) && self.faults.sends_auth {
                connection.auth = Some(AuthState::InProgress);
                self.send(cx, Packet::Auth { reason: REAUTHENTICATE });
            }
        }
    }

    /// Sends a PUBLISH, with an alias where possible.
    pub(super) fn send_publish(&mut self, cx: &mut ClientContext<'_>, mut publish: Publish) {
        if self.spec.version == Version::V311 {
            // Strips the MQTT 5.0 properties: this may be the retransmission of a message that an MQTT 5.0
            // client published in the same session.
            (publish.expiry_s, publish.response_topic, publish.correlation) = (None, None, None);
            publish.content_type = None;
            publish.payload_is_utf8 = None;
            publish.user_properties.clear();
        }
        if let Some(connection) = &mut self.connection {
            connection.alias_out(&mut publish);
        }
        self.send(cx, Packet::Publish(publish));
    }

    /// Encodes and sends a packet.
    pub(super) fn send(&mut self, cx: &mut ClientContext<'_>, packet: Packet) {
        let number = self.number.to_string();
        // Clients that share an identifier log in as one user, unless the scenario overrides that.
        let user = if self.other_user { &number } else { &self.spec.client_id };
        let is_enhanced = self.connection.as_ref().is_some_and(|connection| connection.auth.is_some());
        let encode = |packet: &Packet| {
            wire::encode(self.spec.version, packet, Login { user, password: &number, is_enhanced })
        };
        let bytes = match &packet {
            Packet::Connect(connect) if self.is_named_by_user => {
                let mut connect = connect.clone();
                connect.client_id = "replaced".into();
                encode(&Packet::Connect(connect))
            }
            packet => encode(packet),
        };
        let bytes = if self.speaks_mqtt31 { wire::to_mqtt31(&packet, bytes) } else { bytes };
        self.send_raw(cx, packet, bytes);
    }

    /// Commits a protocol violation.
    pub(super) fn misbehave(&mut self, cx: &mut ClientContext<'_>, violation: &ProtocolViolation) {
        if self.usable(cx).is_none() {
            return;
        }
        match violation {
            ProtocolViolation::Bytes(bytes) => self.send_garbage(cx, Bytes::copy_from_slice(bytes)),
            ProtocolViolation::RandomBytes { count } => {
                let bytes = (0..*count).map(|_| self.rng.below(256) as u8).collect();
                self.send_garbage(cx, bytes);
                let until = cx.now() + Duration::from_millis(self.spec.conduct.patience_ms);
                if let Some(connection) = &mut self.connection {
                    connection.garbage_deadline.get_or_insert(until);
                }
            }
            ProtocolViolation::HalfPacket => {
                let publish = Publish { topic: "half".into(), topic_on_wire: true, ..Publish::default() };
                let bytes = wire::encode(self.spec.version, &Packet::Publish(publish), Login::default());
                self.send_garbage(cx, bytes.slice(..bytes.len() / 2));
                self.close(cx, true, ClosedBy::Client);
            }
            ProtocolViolation::SecondConnect => {
                let connect = Connect { will: None, ..self.connect_packet(false) };
                self.send(cx, Packet::Connect(connect));
            }
            ProtocolViolation::TooManyInFlight => self.send_too_many(cx),
            ProtocolViolation::StrayAcks => {
                let ack = Ack::ok(u16::MAX - self.rng.below(5_000) as u16);
                for packet in
                    [Packet::PubAck(ack), Packet::PubRec(ack), Packet::PubRel(ack), Packet::PubComp(ack)]
                {
                    self.send(cx, packet);
                }
            }
            ProtocolViolation::WildcardTopic => {
                let head: &[u8] = match self.spec.version {
                    Version::V311 => &[0x30, 0x03, 0x00, 0x01, b'#'],
                    Version::V5 => &[0x30, 0x04, 0x00, 0x01, b'#', 0x00],
                };
                self.send_garbage(cx, Bytes::from_static(head));
            }
        }
    }

    fn send_first(&mut self, cx: &mut ClientContext<'_>, mut publish: Publish, step: Option<StepId>) {
        let in_exchange = publish.qos != QoS::AtMostOnce;
        if in_exchange {
            publish.id = cx.store.free_id(self.spec.conduct.rising_ids);
        }
        let limit = self.connection.as_ref().and_then(|connection| connection.packet_bytes_max);
        let len = wire::encode(self.spec.version, &Packet::Publish(publish.clone()), Login::default()).len();
        if limit.is_some_and(|limit| len > limit as usize) {
            // The packet exceeds the broker's Maximum Packet Size, so it must not be sent [MQTT-3.2.2-15]. A
            // real client would return an error to its application.
            return;
        }
        if in_exchange {
            cx.store.published(publish.clone(), step);
        }
        self.send_publish(cx, publish);
        cx.reached(step, StepProgress::Sent);
        if !in_exchange {
            cx.reached(step, StepProgress::Done);
        }
    }

    /// Exceeds the broker's Receive Maximum by one QoS 1 publish, using otherwise unused packet identifiers.
    fn send_too_many(&mut self, cx: &mut ClientContext<'_>) {
        let max = self.connection.as_ref().map_or(0, |connection| connection.receive_max);
        for index in 0..=max.min(2_000) {
            let payload = self.next_tag().payload(0);
            let publish = Publish {
                qos: QoS::AtLeastOnce,
                topic: "too/many".into(),
                id: 60_000 + index,
                payload,
                topic_on_wire: true,
                ..Publish::default()
            };
            self.send(cx, Packet::Publish(publish));
        }
    }

    fn send_garbage(&mut self, cx: &mut ClientContext<'_>, bytes: Bytes) {
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        self.send_raw(cx, Packet::Garbage { bytes: len }, bytes);
    }

    fn send_raw(&mut self, cx: &mut ClientContext<'_>, packet: Packet, bytes: Bytes) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        connection.sent(cx.now());
        if packet != Packet::PingReq {
            cx.traffic.last_packet_at = cx.now();
        }
        cx.record(EventKind::Sent { client: self.number, conn: connection.conn, packet });
        cx.commands.push(ClientCommand::Write(connection.conn, bytes));
    }

    fn has_quota(&self, cx: &ClientContext<'_>) -> bool {
        let Some((next, _)) = self.pending.front() else {
            return false;
        };
        let receive_max = self.connection.as_ref().map_or(0, |connection| connection.receive_max);
        let quota = usize::from(self.spec.conduct.inflight_max.min(receive_max));
        next.qos == QoS::AtMostOnce || cx.store.in_flight() < quota
    }

    /// The current connection, if the client may send on it and no other client has taken the session over.
    fn usable(&self, cx: &ClientContext<'_>) -> Option<broker_core::ids::ConnId> {
        let connection = self.connection.as_ref().filter(|connection| connection.open)?;
        let works = cx.store.owner == Some(connection.conn) && !self.faults.stalled;
        works.then_some(connection.conn)
    }
}
