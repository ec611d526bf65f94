//! The gateway: all client connections of a node and their shared state.

use super::connect::successors::Successors;
use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use super::flow_control::pause_reasons::Pauses;
use super::hub::{Hub, Route};
use super::intent::Intent;
use super::outbound::delivery_cursor::PacketIdRanges;
use super::outbound::send_buffer::SendBuffer;
use super::shared::Shared;
use super::stats::counters::{ConnCounters, Reporting};
use crate::api::{Output, TimerKind};
use crate::auth::ClientIds;
use crate::base::boxed_map::BoxedMap;
use crate::base::ids::{ConnId, Incarnation};
use crate::base::lazy_box::LazyBox;
use crate::base::limits::Limits;
use crate::base::name_index::NameIndex;
use crate::base::rng::Rng;
use crate::base::shared_map::SharedMap;
use crate::base::time::{Duration, Instant, WallTime};
use crate::base::timers::Timers;
use crate::codec::{Dialect, Framer, ReasonCode};
use crate::event::Event;
use crate::message::{Message, is_node};
use crate::shard::{Detach, Owner};
use bytestring::ByteString;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// The maximum delay before a subscriber's delivery progress is proposed to the log.
pub(crate) const PROGRESS_DELAY: Duration = Duration::from_millis(100);

/// The number of connections accepted beyond `connections_max`, so that they can be refused with a
/// CONNACK.
const EXCESS_CONNECTIONS_MAX: usize = 64;

/// All client connections of a node and their shared state.
#[derive(Debug)]
pub struct Gateway {
    pub(crate) limits: Limits,
    pub(crate) shared: Shared,
    pub(crate) client_ids: ClientIds,
    pub(crate) auth_methods: Vec<ByteString>,
    pub(crate) rng: Rng,
    pub(crate) conns: BoxedMap<ConnId, Conn>,
    pub(crate) attached: SharedMap<Incarnation, ConnId>,
    /// The most recent attaching connection for each client identifier and user.
    pub(crate) attaching: BTreeMap<(ByteString, Owner), ConnId>,
    /// Open connections by client identifier.
    pub(crate) clients: NameIndex,
    /// The number of entries in `clients` that are peer nodes.
    pub(crate) nodes: usize,
    pub(crate) hub: Hub,
    pub(crate) routes: Vec<Route>,
    pub(crate) successors: Successors,
    /// Connections that are waiting to close, and whose pending packets may all be applied by now.
    pub(crate) ending: VecDeque<ConnId>,
    pub(crate) stopping: bool,
    /// Whether the node is draining, and redirects clients to other nodes.
    pub(crate) away: bool,
    /// Whether sessions are owned by users. If so, a user cannot take over another user's
    /// connection.
    pub(crate) owned: bool,
    /// Whether clients without a user name may connect.
    pub(crate) anonymous: bool,
    /// The most recently published `$SYS/broker` statistics.
    pub(crate) told: Vec<Rc<Message>>,
    /// Set if the node publishes its counters.
    pub(crate) reporting: Option<Reporting>,
}

impl Gateway {
    /// Creates a gateway without connections. `parts` divides the packet identifier space among the
    /// queues.
    pub fn new(limits: Limits, parts: PacketIdRanges, rng: Rng) -> Self {
        Gateway {
            limits,
            shared: Shared::new(parts),
            client_ids: ClientIds::Any,
            auth_methods: Vec::new(),
            rng,
            conns: BoxedMap::new(),
            attached: SharedMap::new(),
            attaching: BTreeMap::new(),
            clients: NameIndex::default(),
            nodes: 0,
            hub: Hub::new(),
            routes: Vec::new(),
            successors: Successors::default(),
            ending: VecDeque::new(),
            stopping: false,
            away: false,
            owned: false,
            anonymous: true,
            told: Vec::new(),
            reporting: None,
        }
    }

    /// Restricts client identifiers by user from now on.
    pub fn bind_client_ids(&mut self, client_ids: ClientIds) {
        self.client_ids = client_ids;
    }

    /// Sets whether clients may subscribe to filters that are wider than their read permissions.
    pub fn accept_wide_subscriptions(&mut self, accepted: bool) {
        self.shared.wide_subscriptions = accepted;
    }

    /// Sets the monotonic time and the shard time of the current event-loop turn.
    pub fn set_time(&mut self, now: Instant, wall: WallTime) {
        (self.shared.now, self.shared.wall) = (now, wall);
    }

    /// Returns the monotonic time of the current event-loop turn.
    pub fn now(&self) -> Instant {
        self.shared.now
    }

    /// Returns the shard time, the clock used for expiry, of the current event-loop turn.
    pub fn wall(&self) -> WallTime {
        self.shared.wall
    }

    /// Registers a connection that the driver has accepted.
    pub fn open(&mut self, id: ConnId, peer: String) {
        let full = self.conns.len() >= self.limits.connections_max as usize + EXCESS_CONNECTIONS_MAX;
        if full {
            self.event(Event::LimitReached { limit: "connections_max", client_id: None });
        }
        if full || self.stopping {
            self.shared.out.push(Output::CloseClient { conn: id });
            return;
        }
        self.add(id, peer, false);
    }

    /// Adds a connection that awaits CONNECT, and starts its connect timeout.
    pub(crate) fn add(&mut self, id: ConnId, peer: String, is_node: bool) {
        let conn = Conn {
            peer: peer.into(),
            proof: LazyBox::default(),
            is_node,
            framer: Framer::new(self.limits.packet_bytes_max),
            outbox: SendBuffer::default(),
            version: None,
            dialect: Dialect::default(),
            has_hung_up: false,
            state: ConnState::AwaitingConnect,
            pauses: Pauses::default(),
            packet_bytes_max: u32::MAX,
            ready: false,
            tally: ConnCounters { since: self.shared.now, ..ConnCounters::default() },
        };
        let replaced = self.conns.insert(id, conn);
        assert!(replaced.is_none(), "connection {id} was opened twice");
        let timeout = Duration::from_millis(u64::from(self.limits.connect_timeout_ms));
        self.shared.timers.set(TimerKind::ConnectTimeout(id), self.shared.now + timeout);
    }

    /// Records that `bytes` were written to the socket, and resumes delivery if it was blocked.
    pub fn sent(&mut self, id: ConnId, bytes: usize) {
        let Some(mut client) = self.client(id) else { return };
        client.conn.outbox.sent(bytes);
        let now = client.shared.now;
        if let Some(link) = client.conn.link_mut().filter(|link| !link.rare.paced.is_empty()) {
            link.rare.paced.note_taken(now);
        }
        // The freed buffer space matters only if messages may be queued.
        if client.conn.link_mut().is_some_and(ConnectedClient::has_queue) {
            client.note_ready();
        }
        self.pause_full_outbox(id);
    }

    /// Closes all connections because the node is shutting down.
    pub fn stop(&mut self) {
        self.stopping = true;
        let all: Vec<ConnId> = self.conns.keys().copied().collect();
        for id in all {
            self.close(id, ReasonCode::ServerShuttingDown, "the node stops");
        }
    }

    /// Closes a connection: sends DISCONNECT with the reason (MQTT 5.0 only), asks the driver to
    /// close the socket, and proposes the detach.
    pub(crate) fn close(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        self.close_with_client_reason(id, reason, why, why);
    }

    /// Like [`Gateway::close`], but the client receives `told` as the reason while `why` is logged.
    pub(crate) fn close_with_client_reason(&mut self, id: ConnId, reason: ReasonCode, told: &str, why: &str) {
        self.log_close_reason(id, reason, why);
        self.send_disconnect(id, reason, told);
        self.flush_outbox(id);
        self.forget(id, reason, why);
        self.shared.out.push(Output::CloseClient { conn: id });
    }

    /// Removes a connection and proposes the detach of its session.
    pub(crate) fn forget(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        let Some(conn) = self.conns.remove(&id) else { return };
        self.successors.note_changed(id);
        self.shared.timers.clear(TimerKind::ConnectTimeout(id));
        self.shared.timers.clear(TimerKind::KeepAlive(id));
        self.shared.timers.clear(TimerKind::Rate(id));
        let client_id = match conn.state {
            // Detach even during a takeover, because the new connection may never complete its
            // attach.
            ConnState::Open(link) | ConnState::Frozen(link) => {
                let client_id = link.client_id.clone();
                // On a takeover, the client does not count as disconnected until the new CONNECT
                // has had one connect timeout to attach.
                let for_another = reason == ReasonCode::SessionTakenOver;
                let grace_ms = if for_another { self.limits.connect_timeout_ms } else { 0 };
                // Do not publish the will of a client whose authorization was revoked.
                let discard_will = reason == ReasonCode::NotAuthorized;
                self.detach(id, *link, None, (None, grace_ms), discard_will);
                Some(client_id)
            }
            ConnState::Authenticating(connect) => Some(connect.client_id),
            // Its attach will still be committed. `confirm_attach` then finds no connection, and
            // detaches.
            ConnState::Attaching(attaching) => {
                self.forget_attaching(id, &attaching.connect);
                Some(attaching.connect.client_id)
            }
            ConnState::AwaitingConnect => None,
            // The detach was proposed when DISCONNECT was received.
            ConnState::Closing => return,
        };
        self.event(Event::Disconnected { conn: id, client_id, code: reason.code(), why: why.to_owned() });
    }

    /// Proposes a closing connection's final delivery progress and its detach from the session.
    pub(crate) fn detach(
        &mut self,
        id: ConnId,
        mut link: ConnectedClient,
        receipt: Option<crate::replication::Receipt>,
        (expiry_s, grace_ms): (Option<u32>, u32),
        discard_will: bool,
    ) {
        self.leave(id, &link);
        self.shared.intents.extend(link.take_progress());
        let discard_will = discard_will || link.is_will_unauthorized();
        let detach = Detach { session: link.session, expiry_s, discard_will, sent: link.sent(), grace_ms };
        self.shared.intents.push_back(Intent::Detach { receipt, detach });
    }

    /// Returns the open connection with this client identifier.
    pub(crate) fn conn_of(&self, client_id: &str) -> Option<ConnId> {
        let has_it = |number| {
            let conn = self.conns.get(&ConnId(number));
            conn.and_then(Conn::client_id).is_some_and(|of_conn| of_conn == client_id)
        };
        self.clients.find(client_id, has_it).map(ConnId)
    }

    /// Indexes an open connection by its client identifier, replacing any earlier connection.
    pub(crate) fn index_client_id(&mut self, id: ConnId, client_id: &str) {
        if let Some(earlier) = self.conn_of(client_id) {
            self.unindex_client_id(earlier, client_id);
        }
        if self.clients.insert(client_id, id.0) {
            self.nodes += usize::from(is_node(client_id));
        }
    }

    fn unindex_client_id(&mut self, id: ConnId, client_id: &str) {
        if self.clients.remove(client_id, id.0) {
            self.nodes -= usize::from(is_node(client_id));
        }
    }

    /// Removes a connection and its subscriptions from all indexes.
    pub(crate) fn leave(&mut self, id: ConnId, link: &ConnectedClient) {
        for filter in link.subscriptions.keys() {
            self.hub.unsubscribe(id, filter);
        }
        if self.attached.get(&link.session.incarnation) == Some(&id) {
            self.attached.remove(&link.session.incarnation);
        }
        self.unindex_client_id(id, &link.client_id);
        self.successors.note_changed(id);
    }

    /// Returns the timers of all connections and of the routing layer.
    pub fn timers(&mut self) -> &mut Timers<TimerKind> {
        &mut self.shared.timers
    }

    /// The next deadline.
    pub fn deadline(&self) -> Option<(Instant, TimerKind)> {
        self.shared.timers.next()
    }

    /// Records an event of this node, and counts it.
    pub fn event(&mut self, event: Event) {
        self.shared.event(event, false);
    }

    /// Records an event of a connection, and counts it for a client or for another node.
    pub(crate) fn event_of(&mut self, id: ConnId, event: Event) {
        let is_node = self.conns.get(&id).is_some_and(|conn| conn.is_node);
        self.shared.event(event, is_node);
    }

    /// Emits an event without counting it, because another node or an earlier process has counted
    /// it.
    pub fn record(&mut self, event: Event) {
        self.shared.out.push(Output::Event(event));
    }

    /// Queues an output for the driver.
    pub fn output(&mut self, output: Output) {
        self.shared.out.push(output);
    }

    /// Returns the number of open connections.
    pub fn len(&self) -> usize {
        self.conns.len()
    }

    /// Whether no connection is open.
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// Flushes the bytes buffered for each connection in this event-loop turn, and moves all
    /// outputs to `out`.
    pub fn drain(&mut self, out: &mut Vec<Output>) {
        let mut dirty = std::mem::take(&mut self.shared.dirty);
        for id in dirty.drain(..) {
            self.flush_outbox(id);
        }
        self.shared.dirty = dirty;
        out.append(&mut self.shared.out);
    }

    pub(crate) fn flush_outbox(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        self.shared.counts_of(conn.is_node).packets_sent += conn.outbox.take_packets();
        for bytes in conn.outbox.take() {
            conn.tally.bytes_sent += bytes.len() as u64;
            self.shared.counts_of(conn.is_node).bytes_sent += bytes.len() as u64;
            self.shared.out.push(Output::SendClient { conn: id, bytes });
        }
        self.pause_full_outbox(id);
    }
}
