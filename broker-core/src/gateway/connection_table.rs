//! The table of a node's connections, with indexes by session and by client identifier.

use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use crate::base::boxed_map::BoxedMap;
use crate::base::ids::{ConnId, Incarnation};
use crate::base::name_index::NameIndex;
use crate::base::shared_map::SharedMap;
use crate::codec::packet::Connect;
use crate::message::is_node;
use crate::shard::{Attachment, Owner};
use bytestring::ByteString;
use std::collections::BTreeMap;

/// All connections of a node. Iteration is in the order of connection identifiers.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTable {
    conns: BoxedMap<ConnId, Conn>,
    /// Open connections by session.
    by_session: SharedMap<Incarnation, ConnId>,
    /// Open connections by client identifier.
    by_client_id: NameIndex,
    /// The number of entries in `by_client_id` that are peer nodes.
    peers: usize,
    /// The most recent attaching connection for each client identifier and user.
    attaching: BTreeMap<(ByteString, Owner), ConnId>,
}

impl ConnectionTable {
    /// Adds a connection.
    ///
    /// # Panics
    /// If `id` is in use.
    pub(crate) fn insert(&mut self, id: ConnId, conn: Conn) {
        let replaced = self.conns.insert(id, conn);
        assert!(replaced.is_none(), "connection {id} was opened twice");
    }

    /// Removes a connection. The caller removes its index entries.
    pub(crate) fn remove(&mut self, id: ConnId) -> Option<Conn> {
        self.conns.remove(&id)
    }

    /// Returns the number of connections in any state.
    pub(crate) fn len(&self) -> usize {
        self.conns.len()
    }

    /// Returns the number of connected clients, excluding peer nodes.
    pub(crate) fn client_count(&self) -> usize {
        self.by_client_id.len() - self.peers
    }

    pub(crate) fn get(&self, id: ConnId) -> Option<&Conn> {
        self.conns.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(&id)
    }

    pub(crate) fn state(&self, id: ConnId) -> Option<&ConnState> {
        self.get(id).map(|conn| &conn.state)
    }

    /// Returns the client of an open connection.
    pub(crate) fn connected(&self, id: ConnId) -> Option<&ConnectedClient> {
        self.get(id)?.connected()
    }

    /// Returns the client of an open connection.
    pub(crate) fn connected_mut(&mut self, id: ConnId) -> Option<&mut ConnectedClient> {
        self.get_mut(id)?.connected_mut()
    }

    /// Whether the connection belongs to a peer node.
    pub(crate) fn is_peer(&self, id: ConnId) -> bool {
        self.get(id).is_some_and(|conn| conn.is_peer)
    }

    /// Collects all identifiers, for a loop that may remove connections.
    pub(crate) fn ids(&self) -> Vec<ConnId> {
        self.conns.keys().copied().collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnId, &Conn)> {
        self.conns.iter().map(|(id, conn)| (*id, conn))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (ConnId, &mut Conn)> {
        self.conns.iter_mut().map(|(id, conn)| (*id, conn))
    }

    /// Iterates over the open connections, excluding peer nodes.
    pub(crate) fn clients(&self) -> impl Iterator<Item = (&Conn, &ConnectedClient)> {
        self.conns.values().filter(|conn| !conn.is_peer).filter_map(|conn| Some((conn, conn.connected()?)))
    }

    /// Iterates over the open connections in the order of their sessions.
    pub(crate) fn in_session_order(&self) -> impl Iterator<Item = &ConnectedClient> {
        self.by_session.values().filter_map(|id| self.connected(*id))
    }

    /// Returns the connection that is attached to a session.
    pub(crate) fn of_session(&self, session: Incarnation) -> Option<ConnId> {
        self.by_session.get(&session).copied()
    }

    /// Returns the client that is attached to `session`, unless the epoch differs, which means that
    /// `session` refers to another connection of the same session.
    pub(crate) fn connected_of_mut(&mut self, session: Attachment) -> Option<&mut ConnectedClient> {
        let id = self.of_session(session.incarnation)?;
        self.connected_mut(id).filter(|connected| connected.session == session)
    }

    /// Returns the open connection with this client identifier.
    pub(crate) fn of_client_id(&self, client_id: &str) -> Option<ConnId> {
        let is_match = |number| {
            self.get(ConnId(number)).and_then(Conn::client_id).is_some_and(|other| other == client_id)
        };
        self.by_client_id.find(client_id, is_match).map(ConnId)
    }

    /// Indexes a connection that is being opened, replacing any earlier connection of its client.
    pub(crate) fn index(&mut self, id: ConnId, connected: &ConnectedClient) {
        let client_id = &connected.client_id;
        self.by_session.insert(connected.session.incarnation, id);
        if let Some(earlier) = self.of_client_id(client_id) {
            self.unindex_client_id(earlier, client_id);
        }
        if self.by_client_id.insert(client_id, id.0) {
            self.peers += usize::from(is_node(client_id));
        }
    }

    /// Removes the index entries that still refer to a connection that has ended.
    pub(crate) fn unindex(&mut self, id: ConnId, connected: &ConnectedClient) {
        if self.of_session(connected.session.incarnation) == Some(id) {
            self.by_session.remove(&connected.session.incarnation);
        }
        self.unindex_client_id(id, &connected.client_id);
    }

    fn unindex_client_id(&mut self, id: ConnId, client_id: &str) {
        if self.by_client_id.remove(client_id, id.0) {
            self.peers -= usize::from(is_node(client_id));
        }
    }

    /// Adds a connection to the index of connections that are waiting to be attached to a session.
    pub(crate) fn index_attaching(&mut self, id: ConnId, connect: &Connect) {
        self.attaching.insert(attaching_key(connect), id);
    }

    /// Removes a connection from the `attaching` index once it has attached or closed.
    pub(crate) fn unindex_attaching(&mut self, id: ConnId, connect: &Connect) {
        let key = attaching_key(connect);
        if self.attaching.get(&key) == Some(&id) {
            self.attaching.remove(&key);
        }
    }

    /// Iterates over the connections with this client identifier that are waiting to be attached to
    /// their session, with the user of each.
    pub(crate) fn attaching_of(&self, client_id: &ByteString) -> impl Iterator<Item = (Owner, ConnId)> {
        let all = self.attaching.range((client_id.clone(), Owner::Anonymous)..);
        all.take_while(move |((other, _), _)| other == client_id).map(|((_, user), id)| (user.clone(), *id))
    }
}

/// Returns a connection's key in the `attaching` index.
fn attaching_key(connect: &Connect) -> (ByteString, Owner) {
    (connect.client_id.clone(), Owner::of(connect.user_name.as_ref()))
}
