//! A client connection and its lifecycle states.

use super::connected_client::ConnectedClient;
use super::flow_control::pause_reasons::Pauses;
use super::outbound::send_buffer::SendBuffer;
use super::stats::counters::ConnCounters;
use crate::auth::Permissions;
use crate::base::lazy_box::{Empty, LazyBox};
use crate::codec::packet::{Connect, Packet, Version};
use crate::codec::{self, Dialect, Framer};
use crate::topic::TopicName;
use bytestring::ByteString;
use std::sync::Arc;

/// The state of a connection.
#[derive(Debug)]
pub(crate) enum ConnState {
    /// No CONNECT yet.
    AwaitingConnect,
    /// Authentication is in progress.
    Authenticating(Box<Connect>),
    /// The attach to the session was proposed and is not committed yet.
    Attaching(Box<Attaching>),
    /// CONNACK was sent.
    Open(Box<ConnectedClient>),
    /// The session is being taken over. Input is ignored until the new connection's attach commits
    /// and this connection is closed.
    Frozen(Box<ConnectedClient>),
    /// DISCONNECT was received, or the attach was aborted. Further input is ignored.
    Closing,
}

/// The data needed to send CONNACK and open the connection once the attach commits.
#[derive(Debug)]
pub(crate) struct Attaching {
    pub(crate) connect: Box<Connect>,
    pub(crate) will_topic: Option<TopicName>,
    /// Whether an attach containing the will was proposed and its outcome is unknown.
    pub(crate) is_will_in_doubt: bool,
    pub(crate) assigned: bool,
    pub(crate) expiry_s: u32,
    pub(crate) keep_alive_s: u16,
    pub(crate) receive_max: u16,
    pub(crate) permissions: Arc<Permissions>,
}

/// A connection of a client or peer node.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) peer: Box<str>,
    /// The state of certificate or enhanced authentication.
    pub(crate) proof: LazyBox<Proof>,
    /// Whether the other end is another node.
    pub(crate) is_node: bool,
    pub(crate) framer: Framer,
    pub(crate) outbox: SendBuffer,
    /// The protocol version, once it is known.
    pub(crate) version: Option<Version>,
    pub(crate) dialect: Dialect,
    /// The client hung up while packets were still buffered, before CONNACK or during rate
    /// limiting. Those packets are still processed.
    pub(crate) has_hung_up: bool,
    pub(crate) state: ConnState,
    pub(crate) pauses: Pauses,
    /// The client's Maximum Packet Size. \[MQTT-3.1.2-24\]
    pub(crate) packet_bytes_max: u32,
    /// Whether the connection is in the gateway's `ready` list, scheduled for delivery.
    pub(crate) ready: bool,
    pub(crate) tally: ConnCounters,
}

/// Rarely needed authentication state: certificate identity and enhanced authentication.
#[derive(Debug, Default)]
pub(crate) struct Proof {
    /// The user authenticated before CONNECT, by a client certificate.
    pub(crate) user: Option<Box<str>>,
    /// The enhanced authentication method, if one is used.
    pub(crate) method: Option<ByteString>,
    /// The enhanced authentication exchange in progress, if any.
    pub(crate) exchange: Option<Exchange>,
    /// The identity from a refused CONNECT, kept for logging.
    pub(crate) refused_as: Option<Box<ClientName>>,
}

impl Empty for Proof {
    const NOTHING: &'static Self = &Proof { user: None, method: None, exchange: None, refused_as: None };
}

/// An enhanced authentication exchange in progress.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) method: ByteString,
    /// True while waiting for the client's next AUTH, false while waiting for the driver.
    pub(crate) awaits_client: bool,
}

/// The client identifier and user name that a client has presented.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientName {
    pub(crate) client_id: Option<ByteString>,
    pub(crate) user: Option<ByteString>,
}

impl ClientName {
    pub(crate) fn by(connect: &Connect) -> Self {
        ClientName { client_id: Some(connect.client_id.clone()), user: connect.user_name.clone() }
    }
}

impl Conn {
    /// The client identifier, once it is known.
    pub(crate) fn client_id(&self) -> Option<&ByteString> {
        match &self.state {
            ConnState::Open(link) | ConnState::Frozen(link) => Some(&link.client_id),
            ConnState::Attaching(attaching) => Some(&attaching.connect.client_id),
            ConnState::Authenticating(_) | ConnState::AwaitingConnect | ConnState::Closing => None,
        }
    }

    pub(crate) fn link(&self) -> Option<&ConnectedClient> {
        match &self.state {
            ConnState::Open(link) => Some(link),
            _ => None,
        }
    }

    pub(crate) fn link_mut(&mut self) -> Option<&mut ConnectedClient> {
        match &mut self.state {
            ConnState::Open(link) => Some(link),
            _ => None,
        }
    }

    /// Appends a packet other than PUBLISH to the outbox. If it exceeds the client's Maximum Packet
    /// Size, its user properties and reason string are omitted. Returns false if it is still too
    /// large.
    pub(crate) fn write(&mut self, version: Version, mut packet: Packet) -> bool {
        if self.is_node && !is_sent_to_peers(&packet) {
            return true;
        }
        let fits =
            self.packet_bytes_max == u32::MAX || codec::fit(version, &mut packet, self.packet_bytes_max);
        if fits {
            codec::encode(version, &packet, self.outbox.packet());
        }
        fits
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
