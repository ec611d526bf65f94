//! A client connection and its lifecycle states.

use super::counters::ConnCounters;
use super::link::Link;
use super::outbox::Outbox;
use super::pause_reasons::Pauses;
use crate::auth::Permissions;
use crate::base::seldom::{Nothing, Seldom};
use crate::codec::packet::{Connect, Packet, Version};
use crate::codec::{self, Dialect, Framer};
use crate::topic::TopicName;
use bytestring::ByteString;
use std::sync::Arc;

/// The state of a connection.
#[derive(Debug)]
pub(super) enum ConnState {
    /// No CONNECT yet.
    AwaitingConnect,
    /// Authentication is in progress.
    Authenticating(Box<Connect>),
    /// The attach to the session was proposed and is not committed yet.
    Attaching(Box<Attaching>),
    /// CONNACK was sent.
    Open(Box<Link>),
    /// The session is being taken over. Input is ignored until the new connection's attach commits
    /// and this connection is closed.
    Frozen(Box<Link>),
    /// DISCONNECT was received, or the attach was aborted. Further input is ignored.
    Closing,
}

/// The data needed to send CONNACK and open the connection once the attach commits.
#[derive(Debug)]
pub(super) struct Attaching {
    pub(super) connect: Box<Connect>,
    pub(super) will_topic: Option<TopicName>,
    /// Whether an attach containing the will was proposed and its outcome is unknown.
    pub(super) is_will_in_doubt: bool,
    pub(super) assigned: bool,
    pub(super) expiry_s: u32,
    pub(super) keep_alive_s: u16,
    pub(super) receive_max: u16,
    pub(super) permissions: Arc<Permissions>,
}

/// A connection of a client or peer node.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) peer: Box<str>,
    /// The state of certificate or enhanced authentication.
    pub(super) proof: Seldom<Proof>,
    /// Whether the other end is another node.
    pub(super) is_node: bool,
    pub(super) framer: Framer,
    pub(super) outbox: Outbox,
    /// The protocol version, once it is known.
    pub(super) version: Option<Version>,
    pub(super) dialect: Dialect,
    /// The client hung up while packets were still buffered, before CONNACK or during rate
    /// limiting. Those packets are still processed.
    pub(super) has_hung_up: bool,
    pub(super) state: ConnState,
    pub(super) pauses: Pauses,
    /// The client's Maximum Packet Size. \[MQTT-3.1.2-24\]
    pub(super) packet_bytes_max: u32,
    /// Whether the connection is in the gateway's `ready` list, scheduled for delivery.
    pub(super) ready: bool,
    pub(super) tally: ConnCounters,
}

/// Rarely needed authentication state: certificate identity and enhanced authentication.
#[derive(Debug, Default)]
pub(super) struct Proof {
    /// The user authenticated before CONNECT, by a client certificate.
    pub(super) user: Option<Box<str>>,
    /// The enhanced authentication method, if one is used.
    pub(super) method: Option<ByteString>,
    /// The enhanced authentication exchange in progress, if any.
    pub(super) exchange: Option<Exchange>,
    /// The identity from a refused CONNECT, kept for logging.
    pub(super) refused_as: Option<Box<ClientIdentity>>,
}

impl Nothing for Proof {
    const NOTHING: &'static Self = &Proof { user: None, method: None, exchange: None, refused_as: None };
}

/// An enhanced authentication exchange in progress.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) method: ByteString,
    /// True while waiting for the client's next AUTH, false while waiting for the driver.
    pub(super) awaits_client: bool,
}

/// The client identifier and user name that a client has presented.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientIdentity {
    pub(super) client_id: Option<ByteString>,
    pub(super) user: Option<ByteString>,
}

impl ClientIdentity {
    pub(super) fn by(connect: &Connect) -> Self {
        ClientIdentity { client_id: Some(connect.client_id.clone()), user: connect.user_name.clone() }
    }
}

impl Conn {
    /// The client identifier, once it is known.
    pub(super) fn client_id(&self) -> Option<&ByteString> {
        match &self.state {
            ConnState::Open(link) | ConnState::Frozen(link) => Some(&link.client_id),
            ConnState::Attaching(attaching) => Some(&attaching.connect.client_id),
            ConnState::Authenticating(_) | ConnState::AwaitingConnect | ConnState::Closing => None,
        }
    }

    pub(super) fn link(&self) -> Option<&Link> {
        match &self.state {
            ConnState::Open(link) => Some(link),
            _ => None,
        }
    }

    pub(super) fn link_mut(&mut self) -> Option<&mut Link> {
        match &mut self.state {
            ConnState::Open(link) => Some(link),
            _ => None,
        }
    }

    /// Appends a packet other than PUBLISH to the outbox. If it exceeds the client's Maximum Packet
    /// Size, its user properties and reason string are omitted. Returns false if it is still too
    /// large.
    pub(super) fn write(&mut self, version: Version, mut packet: Packet) -> bool {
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
    use super::{Conn, Link};

    #[test]
    fn idle_connection_state_is_small() {
        assert!(size_of::<Conn>() <= 200, "{}", size_of::<Conn>());
        assert!(size_of::<Link>() <= 168, "{}", size_of::<Link>());
    }
}
