//! Validates an inbound PUBLISH and turns it into an intent for the routing layer.

use crate::auth::{Action, Permissions};
use crate::base::ids::PacketId;
use crate::base::limits::Limits;
use crate::base::time::WallTime;
use crate::codec::ReasonCode;
use crate::codec::packet::{PayloadFormat, Publish, QoS, Version};
use crate::event::{DropReason, Event};
use crate::gateway::client::Client;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::intent::Intent;
use crate::gateway::stats::sys_report::is_reserved;
use crate::message::{self, Message};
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
    if is_reserved(topic) || !permissions.allows(Action::Publish, topic) {
        return Err(ReasonCode::NotAuthorized);
    }
    Ok(())
}

impl Client<'_> {
    /// Handles an inbound PUBLISH. \[MQTT-3.3\]
    pub(crate) fn on_publish(&mut self, publish: Publish) -> Result<(), ConnRefusal> {
        self.counts().publishes_received += 1;
        self.conn.tally.messages_received += 1;
        let (rates, now) = (self.shared.rates, self.shared.now);
        if rates.publishes_per_s > 0 {
            self.link().rare.spent.publish(rates, now);
        }
        let topic = self.resolve_topic(&publish)?;
        let (id, wall, limits) = (self.id, self.shared.wall, self.limits);
        let receive_max = u32::from(limits.receive_max);
        let acknowledged = publish.id.map(|packet| (packet, publish.qos));
        let lacks_memory = self.has_no_memory_for(&publish);
        let link = self.link();
        if acknowledged.is_some() && link.version == Version::V5 && link.unanswered >= receive_max {
            return Err(ConnRefusal::limit("receive_max", ReasonCode::ReceiveMaximumExceeded)); // [MQTT-3.3.4-7]
        }
        if let Some((packet, QoS::ExactlyOnce)) = acknowledged
            && link.inbound.contains(&packet)
        {
            // A duplicate: send PUBREC again, in order with the other responses. [MQTT-4.3.3-10]
            let receipt = Receipt::new(id, ResponseKind::PubRec(packet));
            self.answer(receipt, ReasonCode::Success);
            return Ok(());
        }
        if acknowledged.is_some() {
            link.unanswered += 1;
        }
        let format = publish.properties.payload_format;
        if let Err(reason) = validate_message(limits, &link.permissions, &topic, format, &publish.payload) {
            return self.refuse_publish(&publish, &topic, reason);
        }
        if lacks_memory {
            return self.refuse_for_memory(&publish, &topic);
        }
        if let (Some((packet, QoS::ExactlyOnce)), false) = (acknowledged, link.durable) {
            link.inbound.insert(packet);
        }
        let message = Rc::new(message_of(publish, topic, link.client_id.clone(), wall));
        let is_node = self.conn.is_node;
        let receipt = acknowledged.map(|(packet, qos)| match is_node {
            true => Receipt::new(id, owed(packet, qos)),
            false => Receipt::asked_at(id, owed(packet, qos), now),
        });
        if !is_node {
            self.shared.sample.received(&message, now);
        }
        self.trace_received(&message, acknowledged.map(|(packet, _)| packet));
        let link = self.link();
        let intent = Intent::Publish {
            conn: id,
            session: link.session,
            durable: link.durable,
            receipt,
            inbound: acknowledged.filter(|(_, qos)| *qos == QoS::ExactlyOnce).map(|(packet, _)| packet),
            message,
        };
        self.shared.intents.push_back(intent);
        Ok(())
    }

    /// The topic of a PUBLISH, by name or by alias.
    fn resolve_topic(&mut self, publish: &Publish) -> Result<TopicName, ConnRefusal> {
        let limits = self.limits;
        let max = limits.topic_alias_max;
        let out_of_range =
            |_| violation(ReasonCode::TopicAliasInvalid, "a topic alias above Topic Alias Maximum");
        let link = self.link();
        match (publish.topic.is_empty(), publish.properties.topic_alias) {
            (true, None) => Err(violation(ReasonCode::ProtocolError, "neither topic nor alias")),
            (true, Some(alias)) => {
                let topic = link.rare.aliases_in.get(alias, max).map_err(out_of_range)?;
                topic.cloned().ok_or(violation(ReasonCode::ProtocolError, "a topic alias that was never set"))
            }
            (false, alias) => {
                let topic = TopicName::of_parsed(publish.topic.clone());
                if let Some(alias) = alias {
                    // A topic that is too long is refused, so its alias is not kept.
                    let kept = limits.allow_topic(topic.as_str()).then(|| topic.owned());
                    link.rare.aliases_in.set(alias, kept, max).map_err(out_of_range)?;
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
        let version = self.link().version;
        let limit = (reason == ReasonCode::TopicNameInvalid).then_some(TOPIC_LIMITS);
        if version == Version::V3 || publish.id.is_none() {
            if reason != ReasonCode::NotAuthorized {
                return Err(ConnRefusal { limit, ..violation(reason, "a PUBLISH that cannot be accepted") });
            }
        } else if let Some(limit) = limit {
            self.limit_reached(limit);
        }
        if let Some(packet) = publish.id {
            self.answer_refused(packet, publish.qos, reason);
        }
        if reason == ReasonCode::NotAuthorized {
            self.log_denied(&format!("it may not publish to {:?}", topic.as_str()));
            let (topic, payload) = (topic.text().clone(), publish.payload.clone());
            self.event(Event::Dropped { client_id: None, topic, payload, reason: DropReason::NotAuthorized });
        }
        Ok(())
    }

    /// Acknowledges a refused PUBLISH. MQTT 3.1.1 has no negative acknowledgement, so such a client
    /// sees the normal exchange.
    pub(crate) fn answer_refused(&mut self, packet: PacketId, qos: QoS, reason: ReasonCode) {
        let receipt = Receipt::new(self.id, owed(packet, qos));
        let link = self.link();
        let exactly_once = qos == QoS::ExactlyOnce;
        if link.version == Version::V3 {
            if exactly_once && !link.durable {
                link.inbound.insert(packet);
            }
            self.answer(receipt, ReasonCode::Success);
            return;
        }
        let unless_taken = (exactly_once && link.durable).then_some((link.session.incarnation, packet));
        self.shared.intents.push_back(Intent::Answer { receipt, reason, unless_taken });
    }

    fn answer(&mut self, receipt: Receipt, reason: ReasonCode) {
        self.shared.intents.push_back(Intent::Answer { receipt, reason, unless_taken: None });
    }
}

fn violation(reason: ReasonCode, why: &str) -> ConnRefusal {
    ConnRefusal::violation(reason, why)
}

fn owed(packet: PacketId, qos: QoS) -> ResponseKind {
    if qos == QoS::ExactlyOnce { ResponseKind::PubRec(packet) } else { ResponseKind::PubAck(packet) }
}

/// Builds the message of a PUBLISH. Its strings and payload borrow from the read buffer, so call
/// [`Message::owned`] before storing it.
fn message_of(publish: Publish, topic: TopicName, publisher: ByteString, now: WallTime) -> Message {
    let (qos, retain, payload) = (publish.qos, publish.retain, publish.payload);
    let mut properties = publish.properties;
    let expires_at = message::expires_at(now, properties.message_expiry_s.take());
    properties.topic_alias = None;
    Message { topic, payload, qos, retain, properties, publisher, expires_at }
}
