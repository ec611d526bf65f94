//! A bridge's MQTT connection to the remote broker: framing, CONNECT and keep alive.

use super::config::BridgeConfig;
use super::context::BridgeContext;
use super::port::{SocketCommand, SocketId};
use crate::base::password::Password;
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{Ack, Connect, Publish, Will, WillProperties};
use crate::codec::{self, DecodeError, Frame, Framer, Packet, PacketType, QoS, ReasonCode, Version};
use crate::ids::PacketId;
use crate::message::SITE_PROPERTY;
use crate::message::annotation::ARRIVAL_PROPERTY;
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use std::num::{NonZeroU16, NonZeroU32};

/// The number of bytes not yet written to the socket above which the gateway gets backpressure.
const CONGESTION_BYTES: usize = 256 << 10;

/// Maximum number of characters that an error quotes.
const QUOTED_CHARACTERS_MAX: usize = 200;

/// A packet from the remote broker.
pub(super) enum ReceivedPacket {
    Packet(Packet),
    /// A PUBLISH with invalid properties. Only its topic, QoS and identifier are meaningful.
    MalformedPublish(Publish),
    /// A DISCONNECT.
    Disconnect {
        reason: String,
        /// Whether a message that the bridge sent may have caused the DISCONNECT.
        may_blame_message: bool,
    },
}

#[derive(Debug)]
pub(super) struct RemoteConnection {
    pub(super) socket: SocketId,
    pub(super) version: Version,
    pub(super) keep_alive: Duration,
    framer: Framer,
    outgoing: BytesMut,
    unwritten_bytes: usize,
    is_reading: bool,
    pub(super) received_at: Instant,
    pinged_at: Instant,
    pub(super) pings_sent: u64,
    pub(super) pongs_received: u64,
}

impl RemoteConnection {
    pub(super) fn dial(
        config: &BridgeConfig,
        bridge: usize,
        address: usize,
        cx: &mut BridgeContext<'_>,
    ) -> Self {
        let socket = SocketId(cx.shared.next_id());
        cx.shared.commands.push((socket, SocketCommand::Dial { bridge, address }));
        let mut framer = Framer::new(cx.gateway.limits().packet_bytes_max);
        // MQTT 3.1 sets DUP on a retransmitted PUBREL, and so do some later brokers.
        framer.ignore_flags();
        RemoteConnection {
            socket,
            version: config.protocol.version(),
            keep_alive: Duration::from_secs(config.keep_alive_s.into()),
            framer,
            outgoing: BytesMut::new(),
            unwritten_bytes: 0,
            is_reading: true,
            received_at: cx.now,
            pinged_at: cx.now,
            pings_sent: 0,
            pongs_received: 0,
        }
    }

    pub(super) fn send_connect(
        &mut self,
        config: &BridgeConfig,
        password: Option<Password>,
        cx: &BridgeContext<'_>,
    ) {
        let (site, limits) = (cx.gateway.admission.site(), cx.gateway.limits());
        let client_id = config.client_id.clone().unwrap_or_else(|| format!("{}-{site}", config.name).into());
        let will = config.status_topic.clone().map(|topic| Will {
            qos: QoS::AtMostOnce,
            retain: true,
            topic,
            payload: Bytes::from_static(b"0"),
            properties: WillProperties::default(),
        });
        let mut connect = Connect {
            clean_start: config.clean_start,
            keep_alive_s: config.keep_alive_s,
            user_name: config.user.clone(),
            password,
            will,
            ..Connect::new(self.version, client_id)
        };
        connect.properties.session_expiry_s = (!config.clean_start).then_some(config.session_expiry_s);
        connect.properties.receive_max = NonZeroU16::new(limits.receive_max);
        connect.properties.packet_bytes_max = NonZeroU32::new(limits.packet_bytes_max);
        connect.properties.user.push((SITE_PROPERTY.into(), site));
        connect.properties.user.push((ARRIVAL_PROPERTY.into(), "1".into()));
        codec::encode_connect(
            &connect,
            config.protocol.level(),
            sets_bridge_flag(config),
            &mut self.outgoing,
        );
    }

    pub(super) fn on_bytes(&mut self, bytes: Bytes, now: Instant) {
        self.received_at = now;
        self.framer.push(bytes);
    }

    pub(super) fn on_written(&mut self, bytes: usize, now: Instant) {
        self.unwritten_bytes = self.unwritten_bytes.saturating_sub(bytes);
        // On a slow link, PINGREQ waits behind a large message, so write progress also counts as liveness.
        if self.unwritten_bytes > 0 {
            self.received_at = now;
        }
    }

    pub(super) fn next_packet(&mut self) -> Result<Option<ReceivedPacket>, String> {
        let Some(frame) = self.framer.next_frame().map_err(|error| describe_invalid(&error))? else {
            return Ok(None);
        };
        // A broker without MQTT 5.0 refuses the connection in its own version.
        let is_v3 = frame.packet_type() == PacketType::ConnAck && frame.packet_bytes() == 4;
        let version = if is_v3 { Version::V3 } else { self.version };
        let packet = match codec::decode(version, frame.clone()) {
            Ok(packet) => packet,
            Err(error) => return salvage(frame).map(Some).ok_or_else(|| describe_invalid(&error)),
        };
        match packet {
            Packet::Disconnect(end) => Ok(Some(ReceivedPacket::Disconnect {
                may_blame_message: may_blame_message(end.reason),
                reason: format!(
                    "the remote broker closed the connection: {}",
                    describe(end.reason, end.properties.reason_string)
                ),
            })),
            packet => Ok(Some(ReceivedPacket::Packet(packet))),
        }
    }

    pub(super) fn send(&mut self, packet: &Packet) {
        codec::encode(self.version, packet, &mut self.outgoing);
    }

    pub(super) fn is_congested(&self) -> bool {
        self.unwritten_bytes + self.outgoing.len() > CONGESTION_BYTES
    }

    /// Sends PINGREQ if it is due, and fails if the remote broker has stopped responding or reading.
    pub(super) fn check_liveness(&mut self, cx: &BridgeContext<'_>) -> Result<(), String> {
        if !self.is_reading {
            self.received_at = cx.now;
        }
        if cx.now >= self.received_at + self.timeout() {
            return Err(format!("the remote broker has not responded for {} s", self.timeout().as_secs()));
        }
        // Backpressure bounds the buffered messages, but not the acknowledgements, so limit the total.
        let limits = cx.gateway.limits();
        let buffered = CONGESTION_BYTES + limits.outbox_bytes_max as usize + limits.packet_bytes_max as usize;
        if self.unwritten_bytes > buffered.saturating_mul(16) {
            return Err("the remote broker does not read from the connection".to_owned());
        }
        if cx.now >= self.ping_at() {
            self.pinged_at = cx.now;
            self.pings_sent += 1;
            self.send(&Packet::PingReq);
        }
        Ok(())
    }

    /// The time of the next [`RemoteConnection::check_liveness`].
    pub(super) fn deadline(&self) -> Instant {
        self.ping_at().min(self.received_at + self.timeout())
    }

    /// How long the remote broker may be silent.
    pub(super) fn timeout(&self) -> Duration {
        self.keep_alive * 3 / 2
    }

    /// Passes the buffered packets to the driver, and pauses or resumes reading.
    pub(super) fn flush(&mut self, is_reading: bool, cx: &mut BridgeContext<'_>) {
        if !self.outgoing.is_empty() {
            self.unwritten_bytes += self.outgoing.len();
            cx.shared
                .commands
                .push((self.socket, SocketCommand::Send(std::mem::take(&mut self.outgoing).freeze())));
        }
        if std::mem::replace(&mut self.is_reading, is_reading) != is_reading {
            cx.shared.commands.push((self.socket, SocketCommand::SetReading(is_reading)));
        }
    }

    fn ping_at(&self) -> Instant {
        self.pinged_at + self.keep_alive / 2
    }
}

/// Reads the invalid packets that mosquitto sends: it forwards some properties unchecked, and refuses a
/// message above its `message_size_limit` with a code that acknowledgements may not carry.
fn salvage(frame: Frame) -> Option<ReceivedPacket> {
    let kind = match frame.packet_type() {
        PacketType::PubAck => Packet::PubAck,
        PacketType::PubRec => Packet::PubRec,
        _ => {
            let Ok(Packet::Publish(publish)) = codec::decode(Version::V3, frame) else { return None };
            return Some(ReceivedPacket::MalformedPublish(publish));
        }
    };
    let [high, low, code, ..] = *frame.body() else { return None };
    let reason = ReasonCode::new(code).filter(|reason| reason.is_error())?;
    Some(ReceivedPacket::Packet(kind(Ack::new(PacketId::new(u16::from_be_bytes([high, low]))?, reason))))
}

/// Whether a DISCONNECT with `reason` can be the answer to one particular message.
fn may_blame_message(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::UnspecifiedError
            | ReasonCode::MalformedPacket
            | ReasonCode::ProtocolError
            | ReasonCode::ImplementationSpecificError
            | ReasonCode::NotAuthorized
            | ReasonCode::TopicNameInvalid
            | ReasonCode::PacketTooLarge
            | ReasonCode::PayloadFormatInvalid
            | ReasonCode::RetainNotSupported
            | ReasonCode::QoSNotSupported
    ) || !reason.is_error()
}

/// Whether CONNECT sets mosquitto's bridge flag. Some brokers refuse the flag, and it affects only
/// subscriptions, so it is omitted without incoming rules.
pub(super) fn sets_bridge_flag(config: &BridgeConfig) -> bool {
    config.try_private && config.protocol.version() == Version::V3 && !config.incoming.is_empty()
}

/// Describes a reason code of the remote broker, with the option that usually corrects it.
pub(super) fn describe(reason: ReasonCode, text: Option<ByteString>) -> String {
    let text = text.filter(|text| text != reason.name());
    let quoted = text.map(|text| format!(" ({})", quote(&text)));
    let remedy = match reason {
        ReasonCode::UnsupportedProtocolVersion => {
            "; set the bridge's `protocol` to a version that it supports"
        }
        ReasonCode::BadUserNameOrPassword => "; check the bridge's `user` and `password_file`",
        ReasonCode::NotAuthorized => {
            "; check the bridge's credentials, and its access rules at the remote broker"
        }
        ReasonCode::ClientIdentifierNotValid | ReasonCode::SessionTakenOver => {
            "; check that the bridge's `client_id` is valid and unique there"
        }
        ReasonCode::PacketTooLarge => "; set the bridge's `packet_bytes_max` to its limit",
        ReasonCode::RetainNotSupported => {
            "; set the bridge's `retain` to false, and unset its `status_topic`"
        }
        _ => "",
    };
    format!("{}{}{remedy}", reason.name(), quoted.unwrap_or_default())
}

/// Shortens and escapes foreign text for an error message.
pub(super) fn quote(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_CHARACTERS_MAX).collect::<String>())
}

fn describe_invalid(error: &DecodeError) -> String {
    match error.reason {
        ReasonCode::PacketTooLarge => {
            "the remote broker sent a packet above `limits.packet_bytes_max`; raise that limit".to_owned()
        }
        _ => format!(
            "the remote broker sent an invalid packet ({error}); check the bridge's `address` and `tls`"
        ),
    }
}
