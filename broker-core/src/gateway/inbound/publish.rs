//! Validates an inbound PUBLISH and turns it into an intent for the routing layer.

use crate::auth::Permissions;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::PacketId;
use crate::base::limits::Limits;
use crate::base::time::WallTime;
use crate::codec::ReasonCode;
use crate::codec::packet::{PayloadFormat, Publish, QoS, Version};
use crate::event::{DropReason, Event};
use crate::gateway::client::ClientHandle;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::flow_control::memory_pressure::MEMORY_LIMIT;
use crate::gateway::intent::ClientIntent;
use crate::message::marks::ResendReason;
use crate::message::{self, DisallowedCharacter, Message};
use crate::probe::ProbeEvent;
use crate::replication::{Receipt, ResponseKind};
use crate::topic::TopicName;
use bytestring::ByteString;
use std::rc::Rc;

/// The name of the limits on topics, for the log.
pub(crate) const TOPIC_LIMITS: &str = "topic_levels_max or topic_bytes_max";

/// Checks the topic limits, payload format and authorization of a publish or a will.
pub(crate) fn validate_message(
    limits: &Limits,
    permissions: &Permissions,
    client_id: &str,
    topic: &TopicName,
    format: Option<PayloadFormat>,
    payload: &[u8],
) -> Result<(), ReasonCode> {
    if !limits.allow_topic(topic.as_str()) {
        return Err(ReasonCode::TopicNameInvalid);
    }
    if format == Some(PayloadFormat::Utf8) && std::str::from_utf8(payload).is_err() {
        return Err(ReasonCode::PayloadFormatInvalid);
    }
    if topic.is_reserved() || !permissions.allows_publish_by(client_id, topic) {
        return Err(ReasonCode::NotAuthorized);
    }
    Ok(())
}

/// Explains an error of [`validate_message`], for the log and the Reason String.
pub(crate) fn describe_invalid_message(reason: ReasonCode) -> &'static str {
    match reason {
        ReasonCode::TopicNameInvalid => "the topic is too long or has too many levels",
        ReasonCode::PayloadFormatInvalid => "the payload is declared as UTF-8, but is not valid UTF-8",
        _ => "the client is not authorized to publish to the topic",
    }
}

impl ClientHandle<'_> {
    /// Handles an inbound PUBLISH. \[MQTT-3.3\]
    pub(crate) fn on_publish(&mut self, publish: &mut Publish) -> Result<(), ConnRefusal> {
        self.traffic().messages_received += 1;
        self.conn.counters.messages_received += 1;
        self.conn.note_qos(publish.qos);
        let (rates, now) = (self.shared.rates, self.shared.turn.now);
        if rates.publishes_per_s > 0 {
            self.connected().cold.rate_limiter.charge_publish(rates, now);
        }
        let topic = self.take_topic(publish)?;
        self.shared.tracer.on_inbound_publish(self.conn, publish, &topic);
        // Strip the user properties that list the sites a message has visited. A client could forge them to
        // stop bridges from forwarding the message to those sites.
        if !publish.properties.user.is_empty() && self.conn.bridge.is_none() && !self.conn.is_peer {
            message::remove_sites(&mut publish.properties.user);
        }
        if self.connected().cold.bridge_copies.is_some() {
            self.mark_copy(&topic, publish);
        }
        let (id, wall, limits) = (self.id, self.shared.turn.wall, self.limits);
        // An MQTT 3 broker behind a bridge knows no Receive Maximum. Backpressure limits it instead.
        let receive_max = if self.conn.is_local_bridge() { u32::MAX } else { u32::from(limits.receive_max) };
        let acknowledged = publish.id.map(|packet| (packet, publish.qos));
        let must_shed = self.shared.load_shedder.must_shed(publish) && !self.conn.is_peer;
        if let Some(packet) = publish.id.filter(|_| self.repeats_restored_publish(publish)) {
            self.answer(Receipt::new(id, ResponseKind::PubRec(packet)), ReasonCode::Success);
            return Ok(());
        }
        let connected = self.connected();
        if acknowledged.is_some()
            && connected.version == Version::V5
            && connected.unacknowledged >= receive_max
        {
            // [MQTT-3.3.4-7]
            let refusal = ConnRefusal::limit("receive_max", ReasonCode::ReceiveMaximumExceeded);
            return Err(refusal.with_detail(format!(
                "the client has {} unacknowledged publishes, but `limits.receive_max` is {receive_max}",
                connected.unacknowledged + 1
            )));
        }
        if let Some((packet, QoS::ExactlyOnce)) = acknowledged
            && connected.awaiting_pubrel.contains(&packet)
        {
            // A duplicate: send PUBREC again, in order with the other responses. [MQTT-4.3.3-10]
            let receipt = Receipt::new(id, ResponseKind::PubRec(packet));
            probe!(ProbeEvent::PublishRepeated { conn: id, id: packet, payload: publish.payload.clone() });
            self.answer(receipt, ReasonCode::Success);
            return Ok(());
        }
        if acknowledged.is_some() {
            connected.unacknowledged += 1;
        }
        let format = publish.properties.payload_format;
        if let Err(reason) = validate_message(
            limits,
            &connected.permissions,
            &connected.client_id,
            &topic,
            format,
            &publish.payload,
        ) {
            return self.refuse_publish(publish, &topic, reason);
        }
        // A federated peer has already acknowledged its messages.
        if self.shared.refuses_control_characters
            && !self.conn.is_peer
            && let Some(character) = DisallowedCharacter::find(&topic, &publish.properties)
        {
            return self.refuse_character(publish, &topic, character);
        }
        let connected = self.connected();
        if must_shed {
            return self.refuse_for_memory(publish, &topic);
        }
        // No shard stores a clean session's identifiers, so only this set detects a retransmission.
        if let (Some((packet, QoS::ExactlyOnce)), false) = (acknowledged, connected.durable) {
            connected.awaiting_pubrel.insert(packet);
        }
        let mut shared = Rc::new(take_message(publish, topic, connected.client_id.clone(), wall));
        let message = Rc::get_mut(&mut shared).expect("the message is new");
        let is_marked = || ResendReason::of(&message.properties).is_some();
        let is_copy = message.retain && is_marked();
        // A bridge marks an empty message whose RETAIN flag the remote broker may have cleared.
        let may_have_lost_retain = !message.retain && self.conn.is_local_bridge() && is_marked();
        let is_deletion = message.payload.is_empty() && (message.retain || may_have_lost_retain);
        // The bridges of older versions would forward the mark of a repetition.
        let level = self.shared.turn.annotator.level;
        if may_have_lost_retain
            || (level < FeatureLevel::UNRECORDED_COPIES && !self.conn.is_peer && message.is_repetition())
        {
            message.properties.subscription_ids.clear();
        }
        if !self.shared.turn.annotator.on_publish(message, self.conn, wall)
            && !std::mem::replace(&mut self.connected().cold.has_ignored_origin_time, true)
        {
            let client_id = self.connected().client_id.clone();
            self.event(Event::OriginTimeIgnored { client_id });
        }
        if acknowledged.is_some() && (message.retain || self.connected().cold.has_met_full_queue) {
            self.mark_for_refusal(message);
        }
        let message = shared;
        probe!(ProbeEvent::PublishAccepted { conn: id, payload: message.payload.clone() });
        let is_peer = self.conn.is_peer;
        let receipt = acknowledged.map(|(packet, qos)| match is_peer {
            true => Receipt::new(id, response_kind(packet, qos)),
            false => Receipt::asked_at(id, response_kind(packet, qos), now),
        });
        if !is_peer {
            self.shared.turn.stats.on_publish_received(&message, now);
            if let Some((activity, now_ms)) = self.shared.turn.recorder() {
                let device = self.conn.is_client().then_some((id, &*message.publisher));
                if is_deletion {
                    activity.on_deletion(device, now_ms);
                } else if is_copy {
                    activity.on_copy(message.topic.as_str(), &message.payload, now_ms);
                } else {
                    activity.on_publish(device, message.topic.as_str(), &message.payload, now_ms);
                }
            }
        }
        let connected = self.connected();
        let intent = ClientIntent::Publish {
            conn: id,
            session: connected.session,
            durable: connected.durable,
            receipt,
            inbound: acknowledged.filter(|(_, qos)| *qos == QoS::ExactlyOnce).map(|(packet, _)| packet),
            message,
        };
        self.shared.intents.push(intent);
        Ok(())
    }

    /// Tells the shard how the publisher of `message` would react to a refusal.
    fn mark_for_refusal(&mut self, message: &mut Message) {
        if self.conn.is_peer || self.shared.turn.annotator.level < FeatureLevel::LOSSLESS_QUEUES {
            return;
        }
        if self.connected().version == Version::V3 {
            message.mark_no_reason_code();
        } else if self.connected().cold.has_met_full_queue {
            message.mark_never_resent();
        }
    }

    /// Takes the topic of a PUBLISH, by name or by alias.
    fn take_topic(&mut self, publish: &mut Publish) -> Result<TopicName, ConnRefusal> {
        let limits = self.limits;
        let (max, alias) = (limits.topic_alias_max, publish.properties.topic_alias);
        let out_of_range = |_| {
            let alias = alias.map_or(0, u16::from);
            ConnRefusal::new(ReasonCode::TopicAliasInvalid, "the topic alias exceeds Topic Alias Maximum")
                .with_detail(format!("the topic alias is {alias}, but `limits.topic_alias_max` is {max}"))
        };
        let connected = self.connected();
        match (publish.topic.is_empty(), alias) {
            (true, None) => Err(ConnRefusal::new(
                ReasonCode::ProtocolError,
                "PUBLISH has neither a topic name nor a topic alias",
            )),
            (true, Some(alias)) => {
                let topic = connected.cold.aliases_in.get(alias, max).map_err(out_of_range)?;
                topic.cloned().ok_or(ConnRefusal::new(
                    ReasonCode::ProtocolError,
                    "the topic alias is not mapped to a topic name",
                ))
            }
            (false, alias) => {
                let topic = TopicName::of_parsed(std::mem::take(&mut publish.topic));
                if let Some(alias) = alias {
                    // Do not store a topic that exceeds the limits under the alias; its publish is
                    // refused anyway.
                    let stored = limits.allow_topic(topic.as_str()).then(|| topic.owned());
                    connected.cold.aliases_in.set(alias, stored, max).map_err(out_of_range)?;
                }
                Ok(topic)
            }
        }
    }

    /// Refuses a PUBLISH. In MQTT 5.0, PUBACK or PUBREC carries the reason. With QoS 0 or MQTT
    /// 3.1.1, an unauthorized message is dropped and reported in an event, and any other error
    /// closes the connection. \[MQTT-3.3.5-2\]
    fn refuse_publish(
        &mut self,
        publish: &Publish,
        topic: &TopicName,
        reason: ReasonCode,
    ) -> Result<(), ConnRefusal> {
        probe!(ProbeEvent::stopped(&publish.payload, "refused", describe_invalid_message(reason)));
        if reason != ReasonCode::NotAuthorized {
            self.shared.tracer.on_denied(reason, describe_invalid_message(reason));
        }
        let version = self.connected().version;
        let limit = (reason == ReasonCode::TopicNameInvalid).then_some(TOPIC_LIMITS);
        let detail = limit
            .map(|_| format!("PUBLISH is refused: {}", self.limits.describe_topic_excess(topic.as_str())));
        if version == Version::V3 || publish.id.is_none() {
            if reason != ReasonCode::NotAuthorized {
                let why = format!("PUBLISH is refused: {}", describe_invalid_message(reason));
                return Err(ConnRefusal { limit, detail, ..ConnRefusal::new(reason, &why) });
            }
        } else if let Some((limit, detail)) = limit.zip(detail) {
            self.limit_reached(limit);
            self.log_refused_request(reason, &detail);
        }
        if let Some(packet) = publish.id {
            self.acknowledge_refused(packet, publish.qos, reason);
        }
        if reason == ReasonCode::NotAuthorized {
            let cause = self.connected().permissions.explain_denied_publish(topic);
            self.log_denied(&format!("not authorized to publish to {:?}: {cause}", topic.as_str()));
            let (topic, payload) = (topic.text().clone(), publish.payload.clone());
            self.event(Event::Dropped { client_id: None, topic, payload, reason: DropReason::NotAuthorized });
        }
        Ok(())
    }

    /// Refuses a publish with a disallowed character. Without a negative acknowledgement, closing the
    /// connection is the only way to tell the publisher.
    #[cold]
    fn refuse_character(
        &mut self,
        publish: &Publish,
        topic: &TopicName,
        character: DisallowedCharacter,
    ) -> Result<(), ConnRefusal> {
        probe!(ProbeEvent::stopped(&publish.payload, "refused", "it contained a disallowed character"));
        let (reason, why) = (character.reason(), format!("PUBLISH is refused: {character}"));
        let detail = format!("PUBLISH to {:?} is refused: {character}", topic.as_str());
        let version = self.connected().version;
        let Some(packet) = publish.id.filter(|_| version == Version::V5) else {
            return Err(ConnRefusal::new(reason, &why).with_detail(detail));
        };
        self.log_refused_request(reason, &detail);
        self.acknowledge_refused(packet, publish.qos, reason);
        Ok(())
    }

    /// Refuses a publish because memory is exhausted. An MQTT 3.1.1 publisher of QoS 1 or 2 is
    /// disconnected instead, because its acknowledgements cannot carry an error.
    fn refuse_for_memory(&mut self, publish: &Publish, topic: &TopicName) -> Result<(), ConnRefusal> {
        probe!(ProbeEvent::stopped(&publish.payload, "refused", "the node had reached its memory limit"));
        self.shared.tracer.on_denied(ReasonCode::QuotaExceeded, "the node has reached its memory limit");
        if publish.id.is_some() && self.connected().version == Version::V3 {
            return Err(ConnRefusal::limit(MEMORY_LIMIT, ReasonCode::QuotaExceeded));
        }
        self.limit_reached(MEMORY_LIMIT);
        match publish.id {
            Some(packet) => self.acknowledge_refused(packet, publish.qos, ReasonCode::QuotaExceeded),
            None => {
                self.report_refused(ReasonCode::QuotaExceeded);
                let (topic, payload) = (topic.text().clone(), publish.payload.clone());
                self.event(Event::Dropped { client_id: None, topic, payload, reason: DropReason::DiskFull });
            }
        }
        Ok(())
    }

    /// Acknowledges a refused PUBLISH. MQTT 3.1.1 has no negative acknowledgement, so such a client
    /// sees the normal exchange.
    fn acknowledge_refused(&mut self, packet: PacketId, qos: QoS, reason: ReasonCode) {
        let receipt = Receipt::new(self.id, response_kind(packet, qos));
        let connected = self.connected();
        let exactly_once = qos == QoS::ExactlyOnce;
        if connected.version == Version::V3 {
            if exactly_once && !connected.durable {
                connected.awaiting_pubrel.insert(packet);
            }
            self.answer(receipt, ReasonCode::Success);
            return;
        }
        let unless_taken =
            (exactly_once && connected.durable).then_some((connected.session.session_id, packet));
        self.shared.intents.push(ClientIntent::Answer { receipt, reason, unless_taken });
    }

    fn answer(&mut self, receipt: Receipt, reason: ReasonCode) {
        self.shared.intents.push(ClientIntent::Answer { receipt, reason, unless_taken: None });
    }
}

fn response_kind(packet: PacketId, qos: QoS) -> ResponseKind {
    if qos == QoS::ExactlyOnce { ResponseKind::PubRec(packet) } else { ResponseKind::PubAck(packet) }
}

/// Takes the message out of a PUBLISH. Its strings and payload borrow from the read buffer, so call
/// [`Message::owned`] before storing it.
fn take_message(publish: &mut Publish, topic: TopicName, publisher: ByteString, now: WallTime) -> Message {
    let (qos, retain, payload) = (publish.qos, publish.retain, std::mem::take(&mut publish.payload));
    let mut properties = std::mem::take(&mut publish.properties);
    let expires_at = message::expires_at(now, properties.message_expiry_s.take());
    properties.topic_alias = None;
    Message { topic, payload, qos, retain, properties, publisher, expires_at }
}
