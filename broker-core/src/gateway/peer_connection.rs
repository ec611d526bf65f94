//! Connections of peer nodes in the federated architectures. They are handled like client
//! connections, except that the peer is already authenticated, and only PUBLISH and its
//! acknowledgements are sent.

use super::connection::{Conn, ConnState};
use super::state::Gateway;
use crate::auth::{Decision, Permissions};
use crate::base::ids::{ConnId, Position};
use crate::codec::packet::Connect;
use crate::message::is_node;
use bytestring::ByteString;
use std::sync::Arc;

impl Gateway {
    /// Opens a connection for a peer node as if it had sent `connect`. Returns false if this node
    /// is shutting down.
    pub fn open_for_node(&mut self, id: ConnId, connect: Connect) -> bool {
        if self.stopping {
            return false;
        }
        self.add(id, "another node".to_owned(), true);
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.version = Some(connect.version);
            conn.state = ConnState::Authenticating(Box::new(connect));
        }
        self.authenticated(id, Decision::Allowed(Arc::new(Permissions::all())));
        true
    }

    /// Whether a connection has sent all queued messages below `upto`. True if there is no such
    /// open connection.
    pub fn has_sent(&self, id: ConnId, upto: Position) -> bool {
        let link = self.conns.get(&id).and_then(Conn::link);
        link.is_none_or(|link| link.feeds.iter().all(|feed| feed.window.next() >= upto))
    }

    /// Whether a connection exists, open or not.
    pub fn has(&self, id: ConnId) -> bool {
        self.conns.contains_key(&id)
    }

    /// Whether a connection with this client identifier is attaching.
    pub fn attaches(&self, client_id: &ByteString) -> bool {
        self.attaching_of(client_id).next().is_some()
    }

    /// Whether a connection is a peer node's placeholder for a real client's session. No messages
    /// are delivered over such a connection.
    pub(crate) fn is_stand_in(&self, id: ConnId, client_id: &str) -> bool {
        !is_node(client_id) && self.conns.get(&id).is_some_and(|conn| conn.is_node)
    }

    /// Whether a connection exists and has completed its handshake.
    pub fn is_open(&self, id: ConnId) -> bool {
        self.conns.get(&id).is_some_and(|conn| matches!(conn.state, ConnState::Open(_)))
    }

    /// Returns the number of connected clients, excluding peer nodes.
    pub(crate) fn clients_connected(&self) -> usize {
        self.clients.len() - self.nodes
    }

    /// Returns the number of dropped messages, for clients and peer nodes together.
    pub(crate) fn publishes_dropped(&self) -> u64 {
        self.shared.counts.publishes_dropped + self.shared.node_counts.publishes_dropped
    }
}
