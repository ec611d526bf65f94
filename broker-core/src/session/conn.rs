//! A connection, and its state from the first byte to the last.

use super::counters::Tally;
use super::link::Link;
use super::outbox::Outbox;
use super::pauses::Pauses;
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
    /// The driver is checking the client's password.
    Authenticating(Box<Connect>),
    /// The attach was proposed.
    Attaching(Box<Attaching>),
    /// CONNACK was sent.
    Open(Box<Link>),
    /// Its session was taken over. Its bytes are ignored until the attach of the new connection is
    /// committed.
    Frozen(Box<Link>),
    /// DISCONNECT was received, or the attach was given up. Further bytes are ignored.
    Closing,
}

/// What CONNACK and the link will need.
#[derive(Debug)]
pub(super) struct Attaching {
    pub(super) connect: Box<Connect>,
    pub(super) will_topic: Option<TopicName>,
    /// Whether an attach with its will was proposed, and the outcome is unknown.
    pub(super) is_will_in_doubt: bool,
    pub(super) assigned: bool,
    pub(super) expiry_s: u32,
    pub(super) keep_alive_s: u16,
    pub(super) receive_max: u16,
    pub(super) permissions: Arc<Permissions>,
}

/// A connection.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) peer: Box<str>,
    /// How it proves who it is, if not with a password.
    pub(super) proof: Seldom<Proof>,
    /// Whether the other end is another node.
    pub(super) is_node: bool,
    pub(super) framer: Framer,
    pub(super) outbox: Outbox,
    /// The protocol version, once it is known.
    pub(super) version: Option<Version>,
    pub(super) dialect: Dialect,
    /// The client hung up before its CONNECT was answered. What it had sent still counts.
    pub(super) has_hung_up: bool,
    pub(super) state: ConnState,
    pub(super) pauses: Pauses,
    /// The largest packet that the client takes. \[MQTT-3.1.2-24\]
    pub(super) packet_bytes_max: u32,
    /// Whether it is in the list of connections that may send more of their queues.
    pub(super) ready: bool,
    pub(super) tally: Tally,
}

/// How a client proves who it is, if not with a password.
#[derive(Debug, Default)]
pub(super) struct Proof {
    /// The user that it has proved to be before its CONNECT.
    pub(super) user: Option<Box<str>>,
    /// The method, if it takes several steps.
    pub(super) method: Option<ByteString>,
    /// Such steps that are under way.
    pub(super) exchange: Option<Exchange>,
    /// The names in a CONNECT that is being refused.
    pub(super) refused_as: Option<Box<Named>>,
}

impl Nothing for Proof {
    const NOTHING: &'static Self = &Proof { user: None, method: None, exchange: None, refused_as: None };
}

/// An authentication in several steps.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) method: ByteString,
    /// Whether the client is to say something next, rather than the driver.
    pub(super) awaits_client: bool,
}

/// The names that a client gives itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Named {
    pub(super) client_id: Option<ByteString>,
    pub(super) user: Option<ByteString>,
}

impl Named {
    pub(super) fn by(connect: &Connect) -> Self {
        Named { client_id: Some(connect.client_id.clone()), user: connect.user_name.clone() }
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

    /// Appends a packet other than PUBLISH. If it is too large for the client, it is sent without
    /// user properties and reason string. False if it is still too large.
    pub(super) fn write(&mut self, version: Version, mut packet: Packet) -> bool {
        if self.is_node && !concerns_node(&packet) {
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

/// Whether another node needs this packet. (PUBLISH is sent in any case.)
fn concerns_node(packet: &Packet) -> bool {
    matches!(packet, Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubRel(_) | Packet::PubComp(_))
}

#[cfg(test)]
mod tests {
    use super::{Conn, Link};

    #[test]
    fn a_silent_client_takes_little_memory() {
        assert!(size_of::<Conn>() <= 200, "{}", size_of::<Conn>());
        assert!(size_of::<Link>() <= 168, "{}", size_of::<Link>());
    }
}
