//! Forwards messages and their acknowledgements between the two connections of a bridge.
//!
//! Packet identifiers pass through unchanged, and a forwarded message is acknowledged only by its target. So
//! the two sessions hold the whole state of every exchange, and the relay holds none that a crash could lose.

use super::config::{BridgeConfig, Rule};
use super::local::LocalConnection;
use super::remote::{RemoteConnection, describe, quote};
use super::status::BridgeCounters;
use crate::auth::Permissions;
use crate::codec::packet::{Ack, ConnAck, Publish, UserProperties};
use crate::codec::{Packet, PublishHead, QoS, ReasonCode, USER_PROPERTIES_MAX, Version};
use crate::gateway::inbound::publish::validate_message;
use crate::ids::PacketId;
use crate::limits::Limits;
use crate::message::{BRIDGE_ID_PREFIX, SITE_PROPERTY, sites};
use crate::topic::TopicName;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU16, NonZeroU32};

/// The assumed Receive Maximum of an MQTT 3 broker: mosquitto's default for `max_inflight_messages`.
const RECEIVE_MAX_V3: u16 = 20;

#[derive(Debug)]
pub(super) struct Relay {
    local_site: ByteString,
    /// Set if the remote broker is Quorate.
    remote_site: Option<ByteString>,
    receive_max: u16,
    qos_max: QoS,
    packet_bytes_max: u32,
    /// Whether outgoing messages keep their RETAIN flag.
    pub(super) retain: bool,
    /// The local topic and QoS of each outgoing message that awaits PUBACK or PUBREC.
    unacknowledged: BTreeMap<PacketId, (ByteString, QoS)>,
    /// The temporary refusal that has stopped outgoing messages. Only a new connection makes their source
    /// retransmit them. The other direction continues until then, since that may free the missing space.
    outgoing_refusal: Option<String>,
    incoming_refusal: Option<String>,
    /// The incoming QoS 2 identifiers from earlier connections that the remote broker has not mentioned yet.
    unreleased: BTreeSet<PacketId>,
    /// The identifiers that the relay itself is releasing. The remote broker expects no PUBCOMP for them.
    releasing: BTreeSet<PacketId>,
}

/// The connections and counters that a relay works on.
pub(super) struct Endpoints<'a> {
    pub(super) config: &'a BridgeConfig,
    pub(super) limits: &'a Limits,
    pub(super) local: &'a mut LocalConnection,
    pub(super) remote: &'a mut RemoteConnection,
    pub(super) counters: &'a mut BridgeCounters,
    /// The topic of the last dropped message, and the reason.
    pub(super) last_drop: &'a mut Option<(ByteString, String)>,
}

/// The reason why a message is not forwarded.
enum Skip {
    /// The target has the message already.
    Loop,
    Undeliverable(&'static str),
}

impl Relay {
    pub(super) fn new(
        config: &BridgeConfig,
        connack: &ConnAck,
        local_site: ByteString,
        unreleased: BTreeSet<PacketId>,
    ) -> Self {
        let offered = &connack.properties;
        let default_receive_max =
            if config.protocol.version() == Version::V3 { RECEIVE_MAX_V3 } else { u16::MAX };
        Relay {
            local_site,
            remote_site: sites(&offered.user).next().map(|site| ByteString::from(&**site)),
            receive_max: offered.receive_max.map_or(default_receive_max, NonZeroU16::get),
            qos_max: offered.qos_max.unwrap_or(QoS::ExactlyOnce),
            packet_bytes_max: offered
                .packet_bytes_max
                .map_or(u32::MAX, NonZeroU32::get)
                .min(config.packet_bytes_max),
            retain: config.retain && offered.retain_available != Some(false),
            unacknowledged: BTreeMap::new(),
            outgoing_refusal: None,
            incoming_refusal: None,
            unreleased,
            releasing: BTreeSet::new(),
        }
    }

    /// Whether both ends belong to the same node or cluster.
    pub(super) fn is_loopback(&self) -> bool {
        self.remote_site.as_ref() == Some(&self.local_site)
    }

    pub(super) fn is_remote_quorate(&self) -> bool {
        self.remote_site.is_some()
    }

    /// Adds the likely causes to the reason why the remote broker has closed the connection.
    pub(super) fn explain_close(&self, reason: String, version: Version) -> String {
        match self.unacknowledged.values().next() {
            Some((topic, _)) if version == Version::V3 => format!(
                "{reason}; a message on {} is unacknowledged. If this repeats, check the remote broker's \
             limits and access rules, and the bridge's `qos`, `retain` and `packet_bytes_max`",
                quote(topic)
            ),
            _ => reason,
        }
    }

    /// The number of outgoing messages that may be in flight, and whether retransmissions must precede the
    /// new messages of all shards.
    ///
    /// Other brokers count the open QoS 2 exchanges of earlier connections against their limit. After a crash
    /// it is unknown which shards hold those exchanges, so each crash during the retransmissions can add one
    /// window. Three windows fit into the limit.
    pub(super) fn window(&self, config: &BridgeConfig, shards: u16) -> (u16, bool) {
        let has_qos2 = config.outgoing.iter().any(|rule| rule.qos.min(self.qos_max) == QoS::ExactlyOnce);
        if has_qos2 && shards > 1 && self.remote_site.is_none() {
            return ((self.receive_max / 3).max(1), true);
        }
        (self.receive_max, false)
    }

    /// The temporary refusal that requires a new connection.
    pub(super) fn refusal(&self) -> Option<&String> {
        self.outgoing_refusal.as_ref().or(self.incoming_refusal.as_ref())
    }

    pub(super) fn on_local_packet(&mut self, packet: Packet, ends: &mut Endpoints<'_>) {
        match packet {
            Packet::Publish(publish) if publish.id.is_some() && self.outgoing_refusal.is_some() => {}
            Packet::Publish(publish) => self.forward_outgoing(publish, ends),
            // Incoming messages are validated before they are forwarded, so every refusal is temporary.
            Packet::PubAck(ack) | Packet::PubRec(ack) if ack.reason.is_error() => {
                self.incoming_refusal = Some(format!(
                    "this site refuses incoming messages ({}); check its disk, memory and limits",
                    ack.reason.name()
                ));
            }
            // The QoS 2 exchange began with a broker that supported it.
            Packet::PubRel(ack) if self.qos_max < QoS::ExactlyOnce => {
                ends.local.send(&Packet::PubComp(success(ack.id)));
            }
            Packet::PubComp(ack) if self.releasing.remove(&ack.id) => {}
            packet => ends.remote.send(&packet),
        }
    }

    /// # Errors
    /// If the remote broker has violated the protocol.
    pub(super) fn on_remote_packet(
        &mut self,
        packet: Packet,
        ends: &mut Endpoints<'_>,
    ) -> Result<(), String> {
        match packet {
            Packet::Publish(publish) if publish.properties.topic_alias.is_some() => {
                return Err(
                    "the remote broker used a topic alias, although the bridge allows none".to_owned()
                );
            }
            Packet::Publish(publish) if publish.id.is_some() && self.incoming_refusal.is_some() => {}
            Packet::Publish(publish) => self.forward_incoming(publish, ends),
            Packet::PubAck(ack) => self.on_acknowledgement(ack, false, ends),
            Packet::PubRec(ack) => self.on_acknowledgement(ack, true, ends),
            Packet::PubRel(ack) => {
                self.unreleased.remove(&ack.id);
                ends.local.send(&Packet::PubRel(success(ack.id)));
            }
            Packet::PubComp(ack) => ends.local.send(&Packet::PubComp(success(ack.id))),
            Packet::PingResp => {}
            other => {
                return Err(format!("the remote broker sent an unexpected {}", other.packet_type().name()));
            }
        }
        Ok(())
    }

    fn forward_outgoing(&mut self, mut publish: Publish, ends: &mut Endpoints<'_>) {
        let (topic, qos, id) = (publish.topic.clone(), publish.qos, publish.id);
        let awaits_pubrel = match self.translate_outgoing(&mut publish, ends.config) {
            Ok(()) => {
                let forwarded_id = publish.id;
                ends.counters.sent += 1;
                ends.remote.send(&Packet::Publish(publish));
                if let Some(id) = forwarded_id {
                    // The copy keeps the payload's buffer from staying allocated.
                    self.unacknowledged.insert(id, (ByteString::from(&*topic), qos));
                    return;
                }
                false
            }
            // The remote broker may hold the identifier, if the message was forwarded under earlier settings.
            Err(skip) => {
                ends.record_skip(topic, &skip);
                publish.dup && publish.qos == QoS::ExactlyOnce
            }
        };
        if let Some(id) = id {
            ends.local.send(&acknowledgement(id, qos, awaits_pubrel));
        }
    }

    fn translate_outgoing(&self, publish: &mut Publish, config: &BridgeConfig) -> Result<(), Skip> {
        let user = &mut publish.properties.user;
        match &self.remote_site {
            Some(remote_site) => record_hop(user, &self.local_site, remote_site)?,
            None => user.retain(|(name, _)| name != SITE_PROPERTY),
        }
        let (topic, rule) =
            map(&config.outgoing, publish).ok_or(Skip::Undeliverable("no `out` rule maps its topic"))?;
        publish.topic = topic.into_text();
        if self.remote_site.is_none() && has_disallowed_characters(publish, config.protocol.version()) {
            return Err(Skip::Undeliverable("its topic or properties contain control characters"));
        }
        publish.retain &= self.retain;
        publish.qos = publish.qos.min(rule.qos).min(self.qos_max);
        if publish.qos == QoS::AtMostOnce {
            (publish.id, publish.dup) = (None, false);
        }
        if !PublishHead::of(publish).fits(config.protocol.version(), self.packet_bytes_max) {
            return Err(Skip::Undeliverable("it exceeds the remote broker's maximum packet size"));
        }
        Ok(())
    }

    /// Handles the remote broker's PUBACK or PUBREC.
    fn on_acknowledgement(&mut self, ack: Ack, is_pubrec: bool, ends: &mut Endpoints<'_>) {
        // mosquitto repeats its PUBRECs after a reconnect. The gateway retransmits those exchanges anyway.
        let Some((topic, qos)) = self.unacknowledged.remove(&ack.id) else { return };
        if ack.reason.is_error() {
            let reason = describe(ack.reason, ack.properties.reason_string);
            if !is_permanent(ack.reason) {
                self.outgoing_refusal.get_or_insert_with(|| {
                    format!("the remote broker refuses a message on {}: {reason}", quote(&topic))
                });
                return;
            }
            ends.record_drop(topic, format!("the remote broker refused it: {reason}"));
        }
        ends.local.send(&acknowledgement(ack.id, qos, is_pubrec && !ack.reason.is_error()));
    }

    fn forward_incoming(&mut self, mut publish: Publish, ends: &mut Endpoints<'_>) {
        let topic = publish.topic.clone();
        ends.counters.received += 1;
        // A broker that restarts from older data reuses identifiers without releasing them. Only DUP tells such
        // a new message from a retransmission. [MQTT-3.3.1-1]
        if let Some(id) = publish.id
            && self.unreleased.remove(&id)
            && !publish.dup
        {
            self.releasing.insert(id);
            ends.local.send(&Packet::PubRel(success(id)));
        }
        match self.translate_incoming(&mut publish, ends.config, ends.limits) {
            Ok(()) => ends.local.send(&Packet::Publish(publish)),
            Err(skip) => {
                ends.record_skip(topic, &skip);
                if let Some(id) = publish.id {
                    ends.remote.send(&acknowledgement(id, publish.qos, true));
                }
            }
        }
    }

    fn translate_incoming(
        &self,
        publish: &mut Publish,
        config: &BridgeConfig,
        limits: &Limits,
    ) -> Result<(), Skip> {
        if let Some(remote_site) = &self.remote_site {
            record_hop(&mut publish.properties.user, remote_site, &self.local_site)?;
        }
        let (topic, _) = map(&config.incoming, publish).ok_or(Skip::Undeliverable(
            "no `in` rule maps its topic; to remove an old subscription, connect once with `clean_start`",
        ))?;
        let format = publish.properties.payload_format;
        validate_message(limits, &Permissions::all(), BRIDGE_ID_PREFIX, &topic, format, &publish.payload)
            .map_err(|reason| {
                Skip::Undeliverable(match reason {
                    ReasonCode::NotAuthorized => "its topic is reserved; map it with `local_prefix`",
                    ReasonCode::PayloadFormatInvalid => "its payload is declared as UTF-8, but is not",
                    _ => "its topic exceeds `limits.topic_bytes_max` or `limits.topic_levels_max`",
                })
            })?;
        publish.topic = topic.into_text();
        publish.properties.subscription_ids.clear();
        if !PublishHead::of(publish).fits(Version::V5, limits.peer_packet_bytes_max()) {
            return Err(Skip::Undeliverable("it exceeds `limits.packet_bytes_max`"));
        }
        Ok(())
    }
}

impl Endpoints<'_> {
    /// Acknowledges and drops a message that would otherwise be retransmitted forever.
    pub(super) fn drop_malformed(&mut self, publish: Publish) {
        publish.id.into_iter().for_each(|id| self.remote.send(&acknowledgement(id, publish.qos, true)));
        self.record_drop(publish.topic, "its properties are invalid".to_owned());
    }

    fn record_skip(&mut self, topic: ByteString, skip: &Skip) {
        if let Skip::Undeliverable(reason) = skip {
            self.record_drop(topic, (*reason).to_owned());
        }
    }

    fn record_drop(&mut self, topic: ByteString, reason: String) {
        self.counters.dropped += 1;
        *self.last_drop = Some((topic, reason));
    }
}

fn map<'r>(rules: &'r [Rule], publish: &Publish) -> Option<(TopicName, &'r Rule)> {
    let topic = TopicName::parse(publish.topic.clone()).ok()?;
    rules.iter().find_map(|rule| Some((rule.map(&topic)?, rule)))
}

/// Adds `source` to the sites that a message has visited, unless the message has visited `target`.
fn record_hop(user: &mut UserProperties, source: &ByteString, target: &ByteString) -> Result<(), Skip> {
    if sites(user).any(|site| site == target) {
        return Err(Skip::Loop);
    }
    if user.len() >= USER_PROPERTIES_MAX {
        return Err(Skip::Undeliverable("it has too many user properties"));
    }
    user.push((ByteString::from_static(SITE_PROPERTY), source.clone()));
    Ok(())
}

/// Whether a receiver may treat the packet as malformed, as mosquitto does. \[MQTT-1.5.4\]
fn has_disallowed_characters(publish: &Publish, version: Version) -> bool {
    let is_disallowed = |character: char| {
        character.is_control()
            || matches!(u32::from(character), 0xFDD0..=0xFDEF)
            || u32::from(character) & 0xFFFE == 0xFFFE
    };
    let properties = &publish.properties;
    let user = properties.user.iter().flat_map(|(name, value)| [name, value]);
    let texts = user.chain(properties.response_topic()).chain(properties.content_type());
    texts.filter(|_| version == Version::V5).chain([&publish.topic]).any(|text| text.contains(is_disallowed))
}

/// Whether a retransmission would be refused too, and so would block all later messages.
fn is_permanent(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::NotAuthorized
            | ReasonCode::TopicNameInvalid
            | ReasonCode::PayloadFormatInvalid
            | ReasonCode::PacketTooLarge
    )
}

/// The response to a PUBLISH. Unless PUBREL is awaited, an error ends a QoS 2 exchange. \[MQTT-4.4.0-2\]
fn acknowledgement(id: PacketId, qos: QoS, awaits_pubrel: bool) -> Packet {
    match qos {
        QoS::ExactlyOnce if awaits_pubrel => Packet::PubRec(success(id)),
        QoS::ExactlyOnce => Packet::PubRec(Ack::new(id, ReasonCode::ImplementationSpecificError)),
        QoS::AtMostOnce | QoS::AtLeastOnce => Packet::PubAck(success(id)),
    }
}

fn success(id: PacketId) -> Ack {
    Ack::new(id, ReasonCode::Success)
}
