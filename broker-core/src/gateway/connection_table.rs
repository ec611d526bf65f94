//! The table of a node's connections, with indexes by session and by client identifier. It also has the
//! operations that need nothing but a connection's own state.

use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use super::inbound::refusal_order::BlockedTopics;
use super::intent::ClientIntent;
use super::outbound::queue_cache::PushRequest;
use crate::base::boxed_map::BoxedMap;
use crate::base::ids::{ConnId, PacketId, QueuePos, SessionId, ShardId};
use crate::base::name_index::NameIndex;
use crate::base::shared_map::SharedMap;
use crate::codec::packet::{Connect, QoS};
use crate::codec::{ReasonCode, Version};
use crate::message::{Message, is_internal};
use crate::probe::ProbeEvent;
use crate::replication::Receipt;
use crate::shard::{FencingToken, SessionOwner};
use crate::topic::TopicName;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::rc::Rc;

/// All connections of a node. Iteration is in the order of connection identifiers.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTable {
    conns: BoxedMap<ConnId, Conn>,
    /// Open connections by session.
    by_session: SharedMap<SessionId, ConnId>,
    /// Open connections by client identifier.
    by_client_id: NameIndex,
    /// The number of entries in `by_client_id` that are peer nodes.
    peers: usize,
    /// The most recent attaching connection for each client identifier and user.
    attaching: BTreeMap<(ByteString, SessionOwner), ConnId>,
}

impl ConnectionTable {
    /// Adds a connection.
    ///
    /// # Panics
    /// If `id` is in use.
    pub(super) fn insert(&mut self, id: ConnId, conn: Conn) {
        let replaced = self.conns.insert(id, conn);
        assert!(replaced.is_none(), "connection {id} was opened twice");
    }

    /// Removes a connection. The caller removes its index entries.
    pub(super) fn remove(&mut self, id: ConnId) -> Option<Conn> {
        self.conns.remove(&id)
    }

    /// Returns the number of connections in any state.
    pub(super) fn len(&self) -> usize {
        self.conns.len()
    }

    /// Returns the number of connected clients, excluding peer nodes and the archive.
    pub(super) fn client_count(&self) -> usize {
        self.by_client_id.len() - self.peers
    }

    pub(super) fn get(&self, id: ConnId) -> Option<&Conn> {
        self.conns.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(&id)
    }

    pub(super) fn state(&self, id: ConnId) -> Option<&ConnState> {
        self.get(id).map(|conn| &conn.state)
    }

    /// Returns the client of an open connection.
    pub(super) fn connected(&self, id: ConnId) -> Option<&ConnectedClient> {
        self.get(id)?.connected()
    }

    /// Returns the client of an open connection.
    pub(super) fn connected_mut(&mut self, id: ConnId) -> Option<&mut ConnectedClient> {
        self.get_mut(id)?.connected_mut()
    }

    /// Whether the connection belongs to a peer node.
    pub(crate) fn is_peer(&self, id: ConnId) -> bool {
        self.get(id).is_some_and(|conn| conn.is_peer)
    }

    /// Collects all identifiers, for a loop that may remove connections.
    pub(super) fn ids(&self) -> Vec<ConnId> {
        self.conns.keys().copied().collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnId, &Conn)> {
        self.conns.iter().map(|(id, conn)| (*id, conn))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (ConnId, &mut Conn)> {
        self.conns.iter_mut().map(|(id, conn)| (*id, conn))
    }

    /// Iterates over the open connections, excluding peer nodes.
    pub(super) fn clients(&self) -> impl Iterator<Item = (&Conn, &ConnectedClient)> {
        self.conns.values().filter(|conn| !conn.is_peer).filter_map(|conn| Some((conn, conn.connected()?)))
    }

    /// Iterates over the open connections in the order of their sessions.
    pub(super) fn in_session_order(&self) -> impl Iterator<Item = &ConnectedClient> {
        self.by_session.values().filter_map(|id| self.connected(*id))
    }

    /// Returns the connection that is attached to a session.
    pub(super) fn of_session(&self, session: SessionId) -> Option<ConnId> {
        self.by_session.get(&session).copied()
    }

    /// Returns the client that is attached to `session`, unless the epoch differs, which means that
    /// `session` refers to another connection of the same session.
    pub(super) fn connected_of_mut(&mut self, session: FencingToken) -> Option<&mut ConnectedClient> {
        let id = self.of_session(session.session_id)?;
        self.connected_mut(id).filter(|connected| connected.session == session)
    }

    /// Returns the open connection with this client identifier.
    pub(super) fn of_client_id(&self, client_id: &str) -> Option<ConnId> {
        let is_match = |number| {
            self.get(ConnId(number)).and_then(Conn::client_id).is_some_and(|other| other == client_id)
        };
        self.by_client_id.find(client_id, is_match).map(ConnId)
    }

    /// Indexes a connection that is being opened, replacing any earlier connection of its client.
    pub(super) fn index(&mut self, id: ConnId, connected: &ConnectedClient) {
        let client_id = &connected.client_id;
        self.by_session.insert(connected.session.session_id, id);
        if let Some(earlier) = self.of_client_id(client_id) {
            self.unindex_client_id(earlier, client_id);
        }
        if self.by_client_id.insert(client_id, id.0) {
            self.peers += usize::from(is_internal(client_id));
        }
    }

    /// Removes the index entries that still refer to a connection that has ended.
    pub(super) fn unindex(&mut self, id: ConnId, connected: &ConnectedClient) {
        if self.of_session(connected.session.session_id) == Some(id) {
            self.by_session.remove(&connected.session.session_id);
        }
        self.unindex_client_id(id, &connected.client_id);
    }

    fn unindex_client_id(&mut self, id: ConnId, client_id: &str) {
        if self.by_client_id.remove(client_id, id.0) {
            self.peers -= usize::from(is_internal(client_id));
        }
    }

    /// Adds a connection to the index of connections that are waiting to be attached to a session.
    pub(super) fn index_attaching(&mut self, id: ConnId, connect: &Connect) {
        self.attaching.insert(attaching_key(connect), id);
    }

    /// Removes a connection from the `attaching` index once it has attached or closed.
    pub(super) fn unindex_attaching(&mut self, id: ConnId, connect: &Connect) {
        let key = attaching_key(connect);
        if self.attaching.get(&key) == Some(&id) {
            self.attaching.remove(&key);
        }
    }

    /// Iterates over the connections with this client identifier that are waiting to be attached to
    /// their session, with the user of each.
    pub(super) fn attaching_of(
        &self,
        client_id: &ByteString,
    ) -> impl Iterator<Item = (SessionOwner, ConnId)> {
        let all = self.attaching.range((client_id.clone(), SessionOwner::Anonymous)..);
        all.take_while(move |((other, _), _)| other == client_id).map(|((_, user), id)| (user.clone(), *id))
    }

    /// Whether a connection with this client identifier is waiting to be attached to its session.
    pub(crate) fn has_attaching(&self, client_id: &ByteString) -> bool {
        self.attaching_of(client_id).next().is_some()
    }

    /// Lets a peer's connection send and receive arrival times.
    pub(crate) fn enable_annotations(&mut self, id: ConnId) {
        if let Some(conn) = self.get_mut(id) {
            conn.supports_annotations = true;
        }
    }

    /// Lets a peer's connection send and receive the [audience](crate::message::audience) of messages.
    pub(crate) fn enable_audience(&mut self, id: ConnId) {
        if let Some(conn) = self.get_mut(id) {
            conn.supports_audience = true;
        }
    }

    /// Discards the user name and password of the connection's CONNECT, so that an unverified name
    /// cannot claim that user's sessions.
    pub(crate) fn ignore_credentials(&mut self, id: ConnId) {
        if let Some(conn) = self.get_mut(id) {
            conn.auth.ignores_credentials = true;
        }
    }

    /// Returns the remote address of a connection.
    pub(crate) fn peer_address(&self, id: ConnId) -> Option<&str> {
        Some(&self.get(id)?.peer)
    }

    /// The sessions of the bridges and the archive that are attached to this node, or are attaching.
    pub(crate) fn internal_sessions(&self) -> impl Iterator<Item = &ByteString> {
        let internal = self.iter().filter(|(_, conn)| conn.is_local_bridge() || conn.is_archive);
        internal.filter_map(|(_, conn)| conn.client_id())
    }

    /// The session and epoch of an open connection.
    pub(crate) fn fencing_token(&self, id: ConnId) -> Option<FencingToken> {
        self.connected(id).map(|connected| connected.session)
    }

    /// The position after the last item that an open connection has been sent from its queue in `shard`.
    pub(crate) fn sent_upto(&self, id: ConnId, shard: ShardId) -> Option<QueuePos> {
        let cursor = self.connected(id)?.cursors.iter().find(|cursor| cursor.shard == shard)?;
        Some(cursor.window.next())
    }

    /// Whether a publish can be refused with a reason code in its acknowledgement \[MQTT-3.4.2-1\].
    /// False for MQTT 3.1.1, and for peer nodes, which must keep the message and retry.
    pub(crate) fn can_refuse_in_ack(&self, id: ConnId) -> bool {
        self.get(id).is_none_or(|conn| conn.version != Some(Version::V3) && !conn.is_peer)
    }

    /// Whether connection `id` has uncommitted packets that later packets must not overtake.
    pub(crate) fn has_uncommitted(&self, id: ConnId) -> bool {
        self.connected(id).is_some_and(|connected| connected.uncommitted > 0)
    }

    /// Whether connection `id` has neither uncommitted packets nor refused publishes, so that its next publish
    /// can overtake nothing.
    pub(crate) fn has_nothing_to_overtake(&self, id: ConnId) -> bool {
        self.connected(id)
            .is_none_or(|connected| connected.uncommitted == 0 && !connected.cold.refusals.is_active())
    }

    /// Whether the client on this connection published `message`.
    pub(crate) fn is_publisher_of(&self, id: ConnId, message: &Message) -> bool {
        let client_id = self.get(id).and_then(|conn| conn.client_id());
        client_id.is_some_and(|client_id| *client_id == message.publisher)
    }

    /// Whether the connection exists, and belongs neither to a peer node nor to one of this node's bridges.
    pub(crate) fn is_client(&self, id: ConnId) -> bool {
        self.get(id).is_some_and(Conn::is_client)
    }

    /// Records that a shard has, or will have, a queue for this session. Returns false if that was
    /// already known or the session is not connected to this node.
    pub(crate) fn expect_shard_queue(&mut self, session: FencingToken, shard: ShardId) -> bool {
        let Some(connected) = self.connected_of_mut(session) else { return false };
        connected.cursors.get_mut(shard).is_none() && connected.cursors.expect_cursor(shard)
    }

    /// Lists the open and expected session queues of `shard`, so that they can be requested from its new
    /// leader.
    pub(crate) fn push_requests(&self, shard: ShardId) -> Vec<PushRequest> {
        let requests = self.in_session_order().filter_map(|connected| {
            let session = connected.session;
            match connected.cursors.iter().find(|cursor| cursor.shard == shard) {
                Some(cursor) => {
                    let cache = cursor.cache.as_ref()?;
                    Some(PushRequest { session, next: Some(cache.next()) })
                }
                None => connected.cursors.awaits(shard).then_some(PushRequest { session, next: None }),
            }
        });
        requests.collect()
    }

    /// Whether a connection has or expects a queue in this shard.
    pub(crate) fn has_shard_queue(&self, id: ConnId, shard: ShardId) -> bool {
        let connected = self.connected(id);
        connected.is_some_and(|connected| {
            connected.cursors.awaits(shard) || connected.cursors.iter().any(|cursor| cursor.shard == shard)
        })
    }

    /// Whether the open connection `id` has acknowledged all messages below position `upto`.
    pub(crate) fn has_acknowledged(&self, id: ConnId, upto: QueuePos) -> bool {
        let connected = self.connected(id);
        connected.is_some_and(|connected| connected.cursors.iter().all(|cursor| cursor.window.base() >= upto))
    }

    /// The open connections of clients.
    pub(crate) fn open_clients(&self) -> impl Iterator<Item = (ConnId, &ConnectedClient)> {
        let clients = self.iter().filter(|(_, conn)| !conn.is_peer);
        clients.filter_map(|(id, conn)| Some((id, conn.connected()?)))
    }

    /// Starts buffering a connection's QoS 0 messages from `shard`, so that they do not overtake
    /// the retained messages of a new subscription. Buffering ends once
    /// `Gateway::lower_retained_barrier` has been called once for each call of this method.
    pub(crate) fn raise_retained_barrier(&mut self, id: ConnId, shard: ShardId) {
        if let Some(connected) = self.connected_mut(id) {
            connected.cold.retained_barrier.raise(shard);
        }
    }

    /// Sets whether the will of a connection that still waits for CONNACK may already be in the
    /// log. While this is set, `Gateway::refuse` closes the connection without a CONNACK, because
    /// a refusal would tell the client that its will is never published.
    pub(crate) fn set_will_in_doubt(&mut self, id: ConnId, is_in_doubt: bool) {
        if let Some(Conn { state: ConnState::Attaching(attaching), .. }) = self.get_mut(id) {
            attaching.is_will_in_doubt = is_in_doubt;
        }
    }

    /// Whether a connection is scheduled to close once its pending packets are applied.
    pub(super) fn is_closing(&self, id: ConnId) -> bool {
        self.get(id).and_then(Conn::established).is_some_and(|connected| connected.order.is_closing())
    }

    /// Records that a publish on `topic` was refused for a temporary reason. Until the client is
    /// known to have received the refusal, `Gateway::keeps_order` rejects later messages on
    /// `topic`, which would otherwise overtake a resend of the refused one.
    pub(crate) fn note_refusal(&mut self, receipt: &Receipt, topic: &TopicName) {
        self.block_after(receipt, BlockedTopics::Topic(topic.owned()));
    }

    /// Whether `message` must wait because an earlier QoS 2 publish was refused, but may yet prove to be an
    /// accepted duplicate. If so, the caller must pass the publish to [`Self::hold_publish`]. See
    /// [`refusal_order`](super::inbound::refusal_order).
    pub(crate) fn awaits_refusal(&self, conn: ConnId, message: &Message) -> bool {
        message.qos != QoS::AtMostOnce
            && self.connected(conn).is_some_and(|connected| {
                connected.cold.refusals.blocks_provisionally(&message.topic) && connected.uncommitted > 0
            })
    }

    /// Defers a publish of a durable session, and resubmits it once the connection's earlier
    /// packets are answered.
    pub(crate) fn hold_publish(
        &mut self,
        conn: ConnId,
        session: FencingToken,
        receipt: Option<Receipt>,
        inbound: Option<PacketId>,
        message: Rc<Message>,
    ) {
        let Some(connected) = self.connected_mut(conn) else { return };
        if let Some(id) = receipt.as_ref().and_then(Receipt::publish_id) {
            connected.cold.refusals.retract(id);
        }
        probe!(ProbeEvent::stopped(
            &message.payload,
            "deferred",
            "the refusal of an earlier publish was undecided"
        ));
        connected.order.hold_again(ClientIntent::Publish {
            conn,
            session,
            durable: true,
            receipt,
            inbound,
            message,
        });
    }

    fn block_after(&mut self, receipt: &Receipt, blocks: BlockedTopics) {
        // Track refusals only for durable sessions: a client with a clean session resends nothing
        // after it reconnects.
        let connected = self.connected_mut(receipt.conn()).filter(|connected| connected.durable);
        if let Some((connected, id)) = connected.zip(receipt.publish_id()) {
            connected.cold.refusals.on_refusal(id, blocks);
            if receipt.is_pubrec() {
                connected.cold.refusals.set_provisional(id);
            }
        }
    }

    /// Tracks the refused publishes whose refusal the client may not have received yet. Forgets a
    /// refusal if `intent` proves that it was received, and records a new one if `intent` is a
    /// Quota Exceeded response. Returns false if the intent must be dropped because the connection
    /// is closing.
    pub(super) fn track_refusals(&mut self, conn: ConnId, intent: &ClientIntent, receive_max: u16) -> bool {
        // Check `is_active` through a shared borrow first: a mutable borrow would allocate the
        // lazily boxed `refusals` for every connection.
        let connected = self.connected_mut(conn).filter(|connected| connected.cold.refusals.is_active());
        if connected.is_some_and(|connected| !connected.cold.refusals.on_intent(intent, receive_max)) {
            return false;
        }
        if let ClientIntent::Answer { receipt, reason: ReasonCode::QuotaExceeded, .. } = intent {
            self.block_after(receipt, BlockedTopics::AllTopics);
        }
        true
    }
}

/// Returns a connection's key in the `attaching` index.
fn attaching_key(connect: &Connect) -> (ByteString, SessionOwner) {
    (connect.client_id.clone(), SessionOwner::of(connect.user_name.as_ref()))
}
