//! The client side of a script: turns requests into packets, and answers the broker's packets.

use super::model::{ASSIGNED, has_invalid_payload};
use super::script::{ConnectionEnd, PayloadPadding, Request};
use broker_core::codec::packet::{
    Ack, Connect, Disconnect, Packet, Publish, PublishProperties, QoS, Subscribe, SubscribeFilter,
    SubscribeProperties, SubscriptionOptions, Unsubscribe, Version,
};
use broker_core::codec::{ReasonCode, encoded_len};
use broker_core::ids::PacketId;
use broker_core::limits::Limits;
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;

/// The identifier of the QoS 2 message whose PUBREL is withheld.
const WITHHELD_ID: PacketId = PacketId::new(u16::MAX).expect("the identifier is not 0");
/// Other packet identifiers wrap at this value, so that they are reused. No single write has more packets.
const IDS: u16 = 128;

/// One connection of a client.
pub(super) struct ScriptedClient {
    pub(super) connect: Connect,
    pub(super) node: usize,
    /// The QoS 2 message whose PUBREL is withheld. It carries over to a resumed session.
    pub(super) unreleased: Option<Publish>,
    /// The packets to send in the next round.
    pub(super) replies: Vec<Packet>,
    /// The acknowledgements that wait for [`Request::Acknowledge`]; `None` if they are sent at once.
    withheld: Option<VecDeque<Packet>>,
    aliases_sent: BTreeMap<NonZeroU16, ByteString>,
    aliases_received: BTreeMap<NonZeroU16, ByteString>,
    last_id: u16,
}

/// Prefixes a payload with the next serial number, unless it is empty.
pub(super) fn tag(payload: &Bytes, serial: &mut u32) -> Bytes {
    *serial += 1;
    if payload.is_empty() { Bytes::new() } else { [serial.to_string().as_bytes(), payload].concat().into() }
}

impl ScriptedClient {
    pub(super) fn new(mut connect: Connect, node: usize, manual_acks: bool) -> Self {
        if connect.version == Version::V3 {
            connect.properties = Default::default();
            connect.will.iter_mut().for_each(|will| will.properties = Default::default());
        }
        ScriptedClient {
            connect,
            node,
            unreleased: None,
            replies: Vec::new(),
            withheld: manual_acks.then(VecDeque::new),
            aliases_sent: BTreeMap::new(),
            aliases_received: BTreeMap::new(),
            last_id: 0,
        }
    }

    pub(super) fn is_v5(&self) -> bool {
        self.connect.version == Version::V5
    }

    /// Appends to the payload until the packet has `bytes` bytes.
    fn pad(&self, publish: &mut Publish, bytes: usize) {
        // The second pass corrects for the longer Remaining Length.
        for _ in 0..2 {
            let size = encoded_len(self.connect.version, &Packet::Publish(publish.clone()));
            let mut payload = publish.payload.to_vec();
            payload.resize(payload.len() + bytes - size, b'.');
            publish.payload = payload.into();
        }
    }

    fn next_id(&mut self) -> PacketId {
        self.last_id = self.last_id % IDS + 1;
        PacketId::new(self.last_id).expect("the identifier is not 0")
    }

    /// Appends the packets of `request` to the chunk `out`.
    pub(super) fn request(
        &mut self,
        request: &Request,
        limits: &Limits,
        serial: &mut u32,
        out: &mut Vec<Packet>,
    ) {
        // A client waits for the response before it uses an identifier again.
        let is_withheld_id_idle = !out.iter().any(|packet| match packet {
            Packet::Publish(publish) => publish.id == Some(WITHHELD_ID),
            Packet::PubRel(ack) => ack.id == WITHHELD_ID,
            _ => false,
        });
        match request {
            Request::Publish { packet, copies, withhold_release, padding } => {
                for _ in 0..*copies {
                    let mut publish = Publish { payload: tag(&packet.payload, serial), ..(**packet).clone() };
                    if !self.is_v5() {
                        publish.properties = PublishProperties::default();
                    }
                    let is_invalid = !limits.allow_topic(&publish.topic)
                        || has_invalid_payload(publish.properties.payload_format, &publish.payload);
                    let is_refused = is_invalid || publish.topic.starts_with("$SYS/");
                    // Only an MQTT 5.0 acknowledgement can refuse an invalid message without a disconnect.
                    if is_invalid && (!self.is_v5() || publish.qos == QoS::AtMostOnce) {
                        continue;
                    }
                    publish.id = (publish.qos != QoS::AtMostOnce).then(|| self.next_id());
                    let alias = publish.properties.topic_alias.take();
                    let may_withhold = is_withheld_id_idle && !is_refused && self.unreleased.is_none();
                    if *withhold_release && may_withhold && publish.qos == QoS::ExactlyOnce {
                        publish.id = Some(WITHHELD_ID);
                        self.unreleased = Some(publish.clone());
                    }
                    if let Some(alias) = alias.filter(|it| it.get() <= limits.topic_alias_max && !is_refused)
                    {
                        publish.properties.topic_alias = Some(alias);
                        if self.aliases_sent.insert(alias, publish.topic.clone()).as_ref()
                            == Some(&publish.topic)
                        {
                            publish.topic = ByteString::new();
                        }
                    }
                    let is_tagged_once = *copies == 1 && !publish.payload.is_empty();
                    if *padding == Some(PayloadPadding::LargestPacket)
                        && is_tagged_once
                        && publish.id != Some(WITHHELD_ID)
                    {
                        self.pad(&mut publish, limits.packet_bytes_max as usize);
                    }
                    out.push(Packet::Publish(publish));
                }
            }
            Request::Resend if is_withheld_id_idle => {
                out.extend(self.unreleased.clone().map(|it| Packet::Publish(Publish { dup: true, ..it })));
            }
            Request::Release if is_withheld_id_idle => {
                self.unreleased = None;
                out.push(Packet::PubRel(Ack::new(WITHHELD_ID, ReasonCode::Success)));
            }
            Request::Resend | Request::Release => {}
            Request::Subscribe { filters, id } => {
                let mut filters = filters.clone();
                for filter in filters.iter_mut().filter(|_| !self.is_v5()) {
                    filter.options = SubscriptionOptions { qos: filter.options.qos, ..Default::default() };
                }
                let properties =
                    SubscribeProperties { subscription_id: id.filter(|_| self.is_v5()), user: Vec::new() };
                out.push(Packet::Subscribe(Subscribe { id: self.next_id(), properties, filters }));
            }
            Request::Unsubscribe { filters } => {
                let (id, filters) = (self.next_id(), filters.clone());
                out.push(Packet::Unsubscribe(Unsubscribe { id, user: Vec::new(), filters }));
            }
            Request::Acknowledge { count, refuse } => {
                let refuse = *refuse && self.is_v5();
                let Some(withheld) = &mut self.withheld else { return };
                out.extend(withheld.drain(..withheld.len().min(*count)).map(|packet| match packet {
                    Packet::PubRec(ack) if refuse => {
                        Packet::PubRec(Ack::new(ack.id, ReasonCode::UnspecifiedError))
                    }
                    other => other,
                }));
            }
            Request::Ping => out.push(Packet::PingReq),
        }
    }

    /// The packet that ends the connection, or `None` if the client just closes it.
    pub(super) fn last_packet(&self, ending: ConnectionEnd, limits: &Limits) -> Option<Packet> {
        match ending {
            ConnectionEnd::Disconnect { with_will, session_expiry_s } => {
                let mut packet = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
                if self.is_v5() {
                    packet.reason = if with_will { ReasonCode::DisconnectWithWill } else { packet.reason };
                    packet.properties.session_expiry_s = session_expiry_s;
                }
                Some(Packet::Disconnect(packet))
            }
            ConnectionEnd::AliasAboveMaximum if self.is_v5() => {
                let mut publish = Publish::new("a", "invalid alias");
                publish.properties.topic_alias = NonZeroU16::new(limits.topic_alias_max + 1);
                Some(Packet::Publish(publish))
            }
            ConnectionEnd::OversizedPacket => {
                let mut publish = Publish::new("a", "oversized");
                self.pad(&mut publish, limits.packet_bytes_max as usize + 1);
                Some(Packet::Publish(publish))
            }
            ConnectionEnd::UnmappedAlias if self.is_v5() => {
                let mut aliases = (1..=limits.topic_alias_max).filter_map(NonZeroU16::new);
                let mut publish = Publish::new("", "unmapped alias");
                publish.properties.topic_alias =
                    Some(aliases.find(|it| !self.aliases_sent.contains_key(it))?);
                Some(Packet::Publish(publish))
            }
            ConnectionEnd::SecondConnect => Some(Packet::Connect(Box::new(self.connect.clone()))),
            ConnectionEnd::SharedNoLocal if self.is_v5() => {
                let options = SubscriptionOptions { no_local: true, ..SubscriptionOptions::default() };
                let filters = vec![SubscribeFilter { filter: "$share/g/#".into(), options }];
                let id = PacketId::new(IDS + 1)?;
                Some(Packet::Subscribe(Subscribe { id, properties: SubscribeProperties::default(), filters }))
            }
            ConnectionEnd::Close
            | ConnectionEnd::AliasAboveMaximum
            | ConnectionEnd::UnmappedAlias
            | ConnectionEnd::SharedNoLocal => None,
        }
    }

    /// Answers a packet of `size` bytes, and normalizes the fields whose values the broker may choose.
    ///
    /// # Errors
    /// If the packet exceeds a limit that the client stated in CONNECT.
    pub(super) fn receive(&mut self, packet: &mut Packet, size: usize) -> Result<(), String> {
        let properties = &self.connect.properties;
        // [MQTT-3.1.2-24]
        if let Some(max) = properties.packet_bytes_max.filter(|max| size > max.get() as usize) {
            return Err(format!("it has {size} bytes, but the client's Maximum Packet Size is {max}"));
        }
        let success = |id| Ack::new(id, ReasonCode::Success);
        let mut acknowledgement = None;
        let reason_string = match packet {
            Packet::ConnAck(ack) => {
                if !ack.session_present && !ack.reason.is_error() {
                    self.unreleased = None;
                }
                ack.properties.reason_string = None;
                let assigned = ack.properties.assigned_client_id.iter_mut().filter(|id| !id.is_empty());
                assigned.for_each(|id| *id = ASSIGNED);
                None
            }
            Packet::Disconnect(disconnect) => {
                disconnect.properties.reason_string = None;
                None
            }
            Packet::Publish(publish) => {
                self.resolve_alias(publish)?;
                publish.properties.subscription_ids.sort_unstable();

                let kind = if publish.qos == QoS::AtLeastOnce { Packet::PubAck } else { Packet::PubRec };
                acknowledgement = publish.id.map(success).map(kind);
                None
            }
            Packet::PubRel(ack) => {
                acknowledgement = Some(Packet::PubComp(success(ack.id)));
                ack.properties.reason_string.take()
            }
            Packet::PubRec(ack) => {
                if ack.id != WITHHELD_ID && !ack.reason.is_error() {
                    self.replies.push(Packet::PubRel(success(ack.id)));
                } else if ack.id == WITHHELD_ID && ack.reason.is_error() {
                    // A refusal frees the identifier. [MQTT-4.3.3-9]
                    self.unreleased = None;
                }
                ack.properties.reason_string.take()
            }
            Packet::PubAck(ack) | Packet::PubComp(ack) => ack.properties.reason_string.take(),
            Packet::SubAck(ack) => ack.properties.reason_string.take(),
            Packet::UnsubAck(ack) => ack.properties.reason_string.take(),
            _ => None,
        };
        match &mut self.withheld {
            Some(withheld) => withheld.extend(acknowledgement),
            None => self.replies.extend(acknowledgement),
        }
        // [MQTT-3.1.2-29]
        match reason_string.filter(|_| self.connect.properties.request_problem_information == Some(false)) {
            Some(_) => Err("it has a Reason String, but Request Problem Information is 0".to_owned()),
            None => Ok(()),
        }
    }

    /// [MQTT-3.3.2-7, -11]
    fn resolve_alias(&mut self, publish: &mut Publish) -> Result<(), String> {
        let Some(alias) = publish.properties.topic_alias.take() else { return Ok(()) };
        let max = self.connect.properties.topic_alias_max.unwrap_or(0);
        if alias.get() > max {
            return Err(format!("its topic alias is {alias}, but the client's maximum is {max}"));
        } else if !publish.topic.is_empty() {
            self.aliases_received.insert(alias, publish.topic.clone());
        }
        let topic = self.aliases_received.get(&alias);
        publish.topic = topic.cloned().ok_or_else(|| format!("its topic alias {alias} was never set"))?;
        Ok(())
    }
}
