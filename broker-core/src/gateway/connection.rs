//! A client connection and its lifecycle states.

use super::connect::enhanced_auth::AuthState;
use super::connect::refusal::ClientName;
use super::connected_client::ConnectedClient;
use super::flow_control::backpressure::PauseReasons;
use super::outbound::send_buffer::SendBuffer;
use super::stats::counters::ConnCounters;
use crate::auth::Permissions;
use crate::base::ids::ConnId;
use crate::base::lazy_box::LazyBox;
use crate::base::limits::Limits;
use crate::base::time::Instant;
use crate::codec;
use crate::codec::packet::{ConnAck, Connect, Disconnect, Packet, QoS, Version};
use crate::codec::{Framer, ProtocolDialect, ReasonCode};
use crate::event::{ClientIdentity, Event, IncidentKind};
use crate::message::audience;
use crate::topic::TopicName;
use crate::view::entries::ReconnectRisk;
use bytestring::ByteString;
use std::sync::Arc;

/// The state of a connection.
#[derive(Debug)]
pub(crate) enum ConnState {
    /// No CONNECT yet.
    AwaitingConnect,
    /// Authentication is in progress.
    Authenticating(Box<Connect>),
    /// The log entry that binds the connection to its session was proposed and is not committed
    /// yet.
    Attaching(Box<PendingConnAck>),
    /// CONNACK was sent.
    Open(Box<ConnectedClient>),
    /// A new connection is taking the session over. Input is ignored until that takeover is
    /// committed to the log and this connection is closed.
    Frozen(Box<ConnectedClient>),
    /// DISCONNECT was received, or the attach was aborted. Further input is ignored.
    Closing,
}

/// The data needed to send CONNACK and open the connection once the attach commits.
#[derive(Debug)]
pub(crate) struct PendingConnAck {
    pub(crate) connect: Box<Connect>,
    pub(crate) will_topic: Option<TopicName>,
    /// Whether a log entry that stores this connection's will was proposed, and it is unknown
    /// whether the entry will commit.
    pub(crate) is_will_in_doubt: bool,
    pub(crate) assigned: bool,
    pub(crate) reconnect_risk: Option<ReconnectRisk>,
    pub(crate) expiry_s: u32,
    pub(crate) keep_alive_s: u16,
    pub(crate) receive_max: u16,
    pub(crate) permissions: Arc<Permissions>,
}

/// Which end of a broker-to-broker bridge a connection represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BridgeRole {
    /// The internal connection of a bridge that this node runs. Access rules and rate limits do not apply.
    Local,
    /// A client that identifies itself as another site's bridge. It may name the sites that its messages
    /// have visited, and has no further rights.
    Remote,
}

/// A connection of a client or peer node. In the federated architectures, a peer node is handled
/// like a client, except that it needs no authentication, and that the only packets sent to it are
/// PUBLISH, PUBACK, PUBREC, PUBREL and PUBCOMP.
#[derive(Debug)]
pub(crate) struct Conn {
    /// The remote address.
    pub(crate) peer: Box<str>,
    /// The state of certificate or enhanced authentication.
    pub(crate) auth: LazyBox<AuthState>,
    /// Whether the other end is another node.
    pub(crate) is_peer: bool,
    /// Whether the other end is a node that understands the [`audience`] of a message.
    pub(crate) supports_audience: bool,
    /// Whether the other end is a node that exchanges arrival times with this node, or a client that has
    /// asked for them.
    pub(crate) supports_annotations: bool,
    pub(crate) bridge: Option<BridgeRole>,
    /// Whether the connection feeds this node's copy of the archive.
    pub(crate) is_archive: bool,
    pub(crate) framer: Framer,
    pub(crate) send_buffer: SendBuffer,
    /// The protocol version, once it is known.
    pub(crate) version: Option<Version>,
    pub(crate) dialect: ProtocolDialect,
    /// The client hung up while packets were still buffered, before CONNACK or during rate
    /// limiting. Those packets are still processed.
    pub(crate) has_hung_up: bool,
    pub(crate) state: ConnState,
    pub(crate) pauses: PauseReasons,
    /// The client's Maximum Packet Size. \[MQTT-3.1.2-24\]
    pub(crate) packet_bytes_max: u32,
    /// Whether the connection is in the gateway's `ready` list, scheduled for delivery.
    pub(crate) ready: bool,
    /// Set if a reconnect could lose the session or publish the will message. Such a client is not
    /// redirected.
    pub(crate) reconnect_risk: Option<ReconnectRisk>,
    pub(crate) counters: ConnCounters,
}

impl Conn {
    /// Creates a connection that awaits CONNECT. `peer` is its remote address.
    pub(crate) fn new(peer: String, is_peer: bool, limits: &Limits, now: Instant) -> Self {
        Conn {
            peer: peer.into(),
            auth: LazyBox::default(),
            is_peer,
            supports_audience: false,
            supports_annotations: false,
            bridge: None,
            is_archive: false,
            framer: Framer::new(if is_peer {
                audience::packet_bytes_max(limits)
            } else {
                limits.handshake_packet_bytes_max()
            }),
            send_buffer: SendBuffer::default(),
            version: None,
            dialect: ProtocolDialect::default(),
            has_hung_up: false,
            state: ConnState::AwaitingConnect,
            pauses: PauseReasons::default(),
            packet_bytes_max: u32::MAX,
            ready: false,
            reconnect_risk: None,
            counters: ConnCounters { since: now, ..ConnCounters::default() },
        }
    }

    pub(crate) fn is_local_bridge(&self) -> bool {
        self.bridge == Some(BridgeRole::Local)
    }

    /// Whether the other end is a client, and neither a peer node nor this node's archive or bridges.
    pub(crate) fn is_client(&self) -> bool {
        !self.is_peer && !self.is_local_bridge() && !self.is_archive
    }

    /// The client identifier, once it is known.
    pub(crate) fn client_id(&self) -> Option<&ByteString> {
        match &self.state {
            ConnState::Open(connected) | ConnState::Frozen(connected) => Some(&connected.client_id),
            ConnState::Attaching(attaching) => Some(&attaching.connect.client_id),
            ConnState::Authenticating(_) | ConnState::AwaitingConnect | ConnState::Closing => None,
        }
    }

    pub(crate) fn connected(&self) -> Option<&ConnectedClient> {
        match &self.state {
            ConnState::Open(connected) => Some(connected),
            _ => None,
        }
    }

    pub(crate) fn connected_mut(&mut self) -> Option<&mut ConnectedClient> {
        match &mut self.state {
            ConnState::Open(connected) => Some(connected),
            _ => None,
        }
    }

    /// Returns the client of a connection that is open or frozen.
    pub(crate) fn established(&self) -> Option<&ConnectedClient> {
        match &self.state {
            ConnState::Open(connected) | ConnState::Frozen(connected) => Some(connected),
            _ => None,
        }
    }

    /// Records the QoS of a message to or from the client.
    pub(crate) fn note_qos(&mut self, qos: QoS) {
        if qos == QoS::AtMostOnce {
            self.reconnect_risk.get_or_insert(ReconnectRisk::Qos0);
        }
    }

    /// Whether the connection is waiting for the client's next AUTH before CONNACK.
    pub(crate) fn awaits_client_auth(&self) -> bool {
        matches!(self.state, ConnState::Authenticating(_)) && self.auth.awaits_client()
    }

    /// Whether the client has used up its burst allowance, so that further packets must wait.
    pub(crate) fn is_rate_limited(&self, now: Instant) -> bool {
        let connected = self.connected().filter(|_| self.is_client());
        connected.is_some_and(|connected| connected.cold.rate_limiter.is_exceeded(now))
    }

    /// Returns the number of bytes buffered for the connection, inbound and outbound.
    pub(crate) fn buffered_bytes(&self) -> u64 {
        let queued = self.established().map_or(0, |connected| {
            connected.local_queue_bytes + connected.cold.suback_barrier.as_ref().map_or(0, |it| it.bytes())
        });
        queued + (self.send_buffer.bytes() + self.framer.held_bytes()) as u64
    }

    /// Appends a CONNACK with an error, if the protocol version is known and can express `reason`.
    /// Returns whether it has.
    pub(crate) fn write_refusal(&mut self, reason: ReasonCode, why: &str) -> bool {
        let Some(version) = self.version else { return false };
        if version == Version::V3 && reason.connack_v3().is_none() {
            return false;
        }
        let mut connack = ConnAck::new(false, reason);
        connack.properties.reason_string = Some(ByteString::from(why));
        self.write(version, Packet::ConnAck(connack))
    }

    /// Appends a DISCONNECT, if this is a connected MQTT 5.0 client. \[MQTT-3.14\]
    pub(crate) fn write_disconnect(&mut self, reason: ReasonCode, why: &str) {
        if self.established().is_some_and(|connected| connected.version == Version::V5) {
            let mut disconnect = Disconnect::new(reason);
            disconnect.properties.reason_string = Some(ByteString::from(why));
            self.write(Version::V5, Packet::Disconnect(disconnect));
        }
    }

    /// Appends a packet other than PUBLISH to the send buffer. If it exceeds the client's Maximum Packet
    /// Size, its user properties and reason string are omitted. Returns false if it is still too
    /// large.
    #[inline]
    pub(crate) fn write(&mut self, version: Version, mut packet: Packet) -> bool {
        if self.is_archive || (self.is_peer && !is_sent_to_peers(&packet)) {
            return true;
        }
        let fits = self.fit(version, &mut packet);
        if fits {
            codec::encode(version, &packet, self.send_buffer.packet());
        }
        fits
    }

    /// Shortens `packet` to the client's Maximum Packet Size. Returns false if it is still too large.
    pub(crate) fn fit(&self, version: Version, packet: &mut Packet) -> bool {
        self.packet_bytes_max == u32::MAX || codec::fit(version, packet, self.packet_bytes_max)
    }

    /// Returns the event for a connection that is about to end, unless the reason is not an error.
    pub(crate) fn close_incident(&self, id: ConnId, reason: ReasonCode, why: &str) -> Option<Event> {
        // A shutdown or drain affects all clients, so it is not logged for each one.
        if matches!(reason, ReasonCode::ServerShuttingDown | ReasonCode::UseAnotherServer) {
            return None;
        }
        let kind = if self.established().is_some() { IncidentKind::CutOff } else { IncidentKind::Refused };
        Some(self.incident(id, kind, reason, why))
    }

    /// Builds the event for an incident of this connection.
    pub(crate) fn incident(&self, id: ConnId, kind: IncidentKind, reason: ReasonCode, why: &str) -> Event {
        let who = Box::new(self.identity());
        Event::ClientIncident { conn: id, who, incident: kind, code: reason.code(), why: why.to_owned() }
    }

    pub(crate) fn identity(&self) -> ClientIdentity {
        let ClientName { client_id, user } = self.client_name();
        ClientIdentity { peer: self.peer.to_string(), client_id, user }
    }

    pub(crate) fn client_name(&self) -> ClientName {
        match &self.state {
            ConnState::Authenticating(connect) => ClientName::of(connect),
            ConnState::Attaching(attaching) => ClientName::of(&attaching.connect),
            ConnState::Open(connected) | ConnState::Frozen(connected) => {
                let user = connected.user_name().cloned();
                ClientName { client_id: Some(connected.client_id.clone()), user }
            }
            ConnState::AwaitingConnect | ConnState::Closing => {
                self.auth.refused_as.as_deref().cloned().unwrap_or_default()
            }
        }
    }

    /// Takes the CONNECT of a connection that is authenticating, and leaves it `Closing`.
    pub(crate) fn take_connect(&mut self) -> Option<Box<Connect>> {
        match std::mem::replace(&mut self.state, ConnState::Closing) {
            ConnState::Authenticating(connect) => return Some(connect),
            other => self.state = other,
        }
        None
    }
}

/// Whether this packet is sent to peer nodes, which need only PUBLISH and its acknowledgements.
fn is_sent_to_peers(packet: &Packet) -> bool {
    matches!(packet, Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubRel(_) | Packet::PubComp(_))
}

#[cfg(test)]
mod tests {
    use super::{Conn, ConnectedClient};

    #[test]
    fn idle_connection_state_is_small() {
        assert!(size_of::<Conn>() <= 200, "{}", size_of::<Conn>());
        assert!(size_of::<ConnectedClient>() <= 168, "{}", size_of::<ConnectedClient>());
    }
}
