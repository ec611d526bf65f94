//! The node's event loop, which connects the sans-IO core to sockets and storage.
//!
//! Everything runs on one thread, except password checks ([`auth`]), disk writes, and sockets that
//! a busy node offloads to I/O threads ([`OffloadPool`]). Each connection's task reads bytes and
//! passes them directly to the core. The [`TurnTask`] then executes the core's outputs in one
//! batch, an *event-loop turn*, for all connections that were ready at the same time:
//!
//! ```text
//!   socket ─► ClientTask ─┐                      ┌─► outbox of each client ─► one writev each
//!   socket ─► ClientTask ─┼─► core.handle ─► TurnTask: core.drain ─► Storage ─► core.handle
//!   socket ─► ClientTask ─┘                      └─► requests to the authenticator
//! ```
//! Inbound and outbound connections with other cluster members are handled in the same way
//! ([`peers`]). Each admin connection is served by its own task ([`admin_connection`]). Messages do
//! not pass through channels, and there is no task wake-up per message.

pub mod accept_loop;
mod admin_commands;
mod admin_connection;
pub mod archive;
mod auth;
mod bridges;
mod client;
mod idle_socket_parking;
mod incidents;
pub mod inspect;
pub mod member_calls;
pub mod memory_monitor;
mod offload;
mod outbox;
pub mod pacing;
mod parts;
mod peers;
mod read_budget;
mod read_buffer;
pub mod readers;
mod revocation;
pub mod run;
pub mod segment_monitor;
mod settings;
mod turn;

pub use crate::transport::{IdleSockets, OffloadPool, ParkOutcome};
pub use admin_connection::JoinBundleSource;
pub use auth::{AuthLimits, Authenticator};
pub use idle_socket_parking::ParkingTask;
pub use parts::{EventLoopLimits, NodeParts};
pub use peers::MemberConfig;
pub use turn::TurnTask;

use crate::observability::audit::AuditLog;
use crate::observability::log::EventLog;
use crate::storage::{Storage, StorageError};
use crate::transport::{RejectedConnection, Stream};
use crate::util::clock;
use crate::util::clock::Clock;
use admin_connection::AdminState;
use broker_core::auth::{Credentials, Decision};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::internal::latency_budget::LoopPacer;
use broker_core::membership::ClusterMetadata;
use broker_core::time::Instant;
use broker_core::wal::DiskSpace;
use broker_core::{Broker, Input, MemoryPressure, Output};
use bytes::Bytes;
use client::ClientConnection;
use idle_socket_parking::ParkingState;
use inspect::AdminApiState;
use peers::PeerConnections;
use read_buffer::ReadBuffer;
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

/// A node shared by the tasks of one thread.
pub type SharedNode<S> = Rc<RefCell<Node<S>>>;

/// Number of connections accepted beyond `connections_max`, so that the core can reject them with
/// an MQTT packet.
const REFUSAL_SLOTS: usize = 64;

/// Reason code of a connection that the client closed with DISCONNECT.
const NORMAL_DISCONNECTION: u8 = 0x00;

/// A running broker node: the core, its connections and its storage.
pub struct Node<S> {
    broker: Box<dyn Broker>,
    storage: Box<dyn Storage>,
    /// The available disk space last reported to the core.
    disk_space: DiskSpace,
    authenticator: Authenticator,
    access: settings::AccessState,
    clock: Clock,
    events: EventLog,
    audit: AuditLog,
    connections_max: usize,
    outbox_bytes_max: usize,
    close_timeout: Duration,
    weak_self: Weak<RefCell<Node<S>>>,
    /// The client connections known to the core, except [parked](idle_socket_parking) ones.
    clients: BTreeMap<ConnId, Rc<ClientConnection<S>>>,
    last_conn: ConnId,
    /// Number of open client sockets, including parked ones and those being closed.
    open_sockets: usize,
    read_buffer: ReadBuffer,
    /// Connections whose reads are paused by storage backpressure.
    stalled: Vec<Rc<ClientConnection<S>>>,
    /// Whether an event-loop turn is scheduled. If so, the turn task has already been woken.
    is_turn_scheduled: bool,
    turn_waker: Waker,
    /// Set if the node has a latency budget.
    pacer: Option<LoopPacer>,
    stopping: bool,
    /// Whether the core produced no output in the last turn.
    idle: bool,
    outputs: Vec<Output>,
    /// Connections with output to flush at the end of the current turn.
    to_flush: Vec<Rc<ClientConnection<S>>>,
    peers: PeerConnections<S>,
    bridges: bridges::BridgeSockets,
    /// Set once the archive has a store.
    archive: Option<archive::ArchiveChannels>,
    admin: AdminState,
    commands: admin_commands::PendingCommands,
    offload_pool: Option<Box<dyn OffloadPool<S>>>,
    parking: ParkingState<S>,
    /// Authentication requests of the current turn, which the turn task starts afterwards.
    pending_auth: Vec<(ConnId, Credentials)>,
    inspect_state: AdminApiState,
    /// Set if the [segment files](segment_monitor) are monitored.
    segment_comparisons: Option<segment_monitor::SegmentCheckTrigger>,
}

impl<S: Stream> Node<S> {
    /// Creates a node without connections.
    pub fn new(parts: NodeParts) -> SharedNode<S> {
        let NodeParts { broker, storage, authenticator, clock, bounds } = parts;
        let node = |weak_self: &Weak<RefCell<Node<S>>>| Node {
            weak_self: weak_self.clone(),
            broker,
            storage,
            disk_space: DiskSpace::AMPLE,
            authenticator,
            access: settings::AccessState::default(),
            clock,
            events: EventLog::default(),
            audit: AuditLog::default(),
            connections_max: (bounds.connections_max as usize).saturating_add(REFUSAL_SLOTS),
            outbox_bytes_max: bounds.outbox_bytes_max as usize,
            close_timeout: bounds.close_timeout,
            clients: BTreeMap::new(),
            last_conn: ConnId(0),
            open_sockets: 0,
            read_buffer: ReadBuffer::default(),
            stalled: Vec::new(),
            is_turn_scheduled: true,
            turn_waker: Waker::noop().clone(),
            pacer: None,
            stopping: false,
            idle: false,
            outputs: Vec::new(),
            to_flush: Vec::new(),
            peers: PeerConnections::default(),
            bridges: bridges::BridgeSockets::default(),
            archive: None,
            admin: AdminState::default(),
            commands: admin_commands::PendingCommands::default(),
            offload_pool: None,
            parking: ParkingState::default(),
            pending_auth: Vec::new(),
            inspect_state: AdminApiState::default(),
            segment_comparisons: None,
        };
        Rc::new_cyclic(|weak_self| RefCell::new(node(weak_self)))
    }

    /// Registers a client connection and spawns its task. If the connection limit is reached or the
    /// node is shutting down, closes the connection and returns false.
    ///
    /// A client that the transport has already authenticated as `user` needs no password, and gets that
    /// user's permissions.
    pub fn open(shared: &SharedNode<S>, stream: S, peer: SocketAddr, user: Option<&str>) -> bool {
        let mut node = shared.borrow_mut();
        if node.open_sockets >= node.connections_max {
            node.limit_reached("connections_max", &peer.to_string());
            return false;
        }
        if node.stopping {
            return false;
        }
        node.open_sockets += 1;
        node.last_conn = node.last_conn.next();
        let conn = node.last_conn;
        node.handle(Input::ClientOpened { conn, peer: peer.to_string() });
        if let Some(user) = user {
            node.broker.prove_user(conn, user);
        }
        node.spawn_client_task(conn, stream);
        let now = node.clock.now();
        node.parking.track_new(conn, now);
        true
    }

    /// Reports the memory pressure to the core.
    pub(crate) fn set_memory(&mut self, memory: MemoryPressure) {
        let now = self.clock.now();
        self.broker.set_memory(now, memory);
        self.host_state().memory = memory;
        self.schedule_turn();
    }

    /// Accepts at most `count` connections beyond the core's connection limit. Used when the
    /// process has a low file descriptor limit.
    pub fn limit_refusal_slots(&mut self, count: u32) {
        let fewer = REFUSAL_SLOTS.saturating_sub(count as usize);
        self.connections_max = self.connections_max.saturating_sub(fewer);
    }

    /// Logs a failed accept. `listener` names the listener in the log line. Returns true if the
    /// error comes from the operating system rather than from one peer, in which case the listener
    /// should back off.
    pub fn on_accept_error(&mut self, listener: &'static str, error: io::Error) -> bool {
        let now = self.clock.now();
        match error.downcast::<RejectedConnection>() {
            Ok(rejected) => {
                let details = json!({ "address": rejected.peer.to_string(), "why": rejected.why });
                self.audit.record("refused", details);
                self.events.connection_rejected(now, &rejected);
                false
            }
            Err(error) => {
                self.events.cannot_accept(now, listener, &error);
                true
            }
        }
    }

    /// Starts a graceful shutdown. The [`TurnTask`] ends once all client connections are closed.
    pub(crate) fn shut_down(&mut self) {
        self.stopping = true;
        self.abort_archive_requests();
        self.handle(Input::Shutdown);
    }

    /// Flushes and closes the audit log.
    pub fn close_audit(&mut self) {
        self.audit.finish();
    }

    /// Sets the latency budget. It takes effect only in a runtime with the hooks of [`pacing::install`].
    pub fn set_latency_budget(&mut self, budget: Duration) {
        self.pacer = LoopPacer::new(budget);
    }

    /// Sets the audit log.
    pub fn set_audit(&mut self, audit: AuditLog) {
        self.audit = audit;
    }

    /// The cluster metadata (members and shard placement), as far as the core knows it.
    pub fn metadata(&self) -> Option<&ClusterMetadata> {
        self.broker.metadata()
    }

    /// Number of open client connections.
    pub(crate) fn connections(&self) -> usize {
        self.open_sockets
    }

    fn limit_reached(&mut self, limit: &'static str, client: &str) {
        self.events.limit_reached(self.clock.now(), limit, client);
    }

    fn on_received(&mut self, conn: ConnId, bytes: Bytes) {
        self.handle(Input::ClientBytes { conn, bytes });
    }

    fn on_sent(&mut self, conn: ConnId, bytes: usize) {
        self.handle(Input::ClientSent { conn, bytes });
    }

    /// Reports to the core that the socket of `conn` has failed, unless the core already closed the
    /// connection in the same turn.
    fn on_read_error(&mut self, conn: ConnId) {
        if self.clients.remove(&conn).is_some() {
            self.handle(Input::ClientClosed { conn });
        }
    }

    /// Reports end of stream on `conn` to the core. The core closes the connection once it has
    /// handled all bytes received earlier.
    fn on_eof(&mut self, conn: ConnId) {
        self.handle(Input::ClientClosed { conn });
    }

    fn authenticated(&mut self, conn: ConnId, decision: Decision) {
        self.handle(Input::Authenticated { conn, decision });
    }

    /// Records that a client connection has ended.
    fn on_socket_closed(&mut self) {
        self.open_sockets -= 1;
        if self.stopping {
            self.schedule_turn();
        }
    }

    fn handle(&mut self, input: Input) {
        let now = self.clock.now();
        if let Some(pacer) = &mut self.pacer {
            pacer.on_input(now, &input);
        }
        self.broker.handle(now, input);
        self.schedule_turn();
    }

    /// Schedules an event-loop turn.
    fn schedule_turn(&mut self) {
        if !self.is_turn_scheduled {
            self.is_turn_scheduled = true;
            self.turn_waker.wake_by_ref();
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.broker.deadline().map(|(at, _)| at)
    }

    fn is_finished(&self) -> bool {
        self.stopping && self.open_sockets == 0 && self.idle && self.broker.may_stop()
    }

    /// Runs one event-loop turn: reports completed disk writes to the core, executes the core's
    /// outputs, and flushes every connection that has new output.
    fn turn(&mut self, context: &mut Context<'_>) -> Result<(), StorageError> {
        if !self.turn_waker.will_wake(context.waker()) {
            self.turn_waker.clone_from(context.waker());
        }
        let completions = self.storage.poll(context)?;
        if !self.storage.is_full() {
            self.stalled.drain(..).for_each(|client| client.resume());
            self.peers.resume();
            self.resume_bridges();
        }
        let now = self.clock.now();
        if self.storage.take_snapshot_request() {
            self.broker.request_snapshot();
            // The cause of damage to the log may have damaged the other files too.
            if let Some(files) = self.segment_files() {
                files.check_all();
            }
            self.is_turn_scheduled = true;
        }
        let has_reported = self.exchange_segments() | self.report_disk_space(now);
        let due = self.deadline().is_some_and(|deadline| deadline <= now);
        if !self.is_turn_scheduled && !due && !has_reported && completions.is_empty() {
            return Ok(());
        }
        // Bypass `Self::handle`: these inputs belong to the current turn and need not schedule
        // another one.
        if let Some(write) = completions.persisted {
            self.broker.handle(now, Input::Persisted { write });
        }
        for upto in completions.snapshots {
            self.broker.handle(now, Input::SnapshotStored { upto });
        }
        if completions.needs_snapshot {
            self.broker.request_snapshot();
        }
        if due {
            self.broker.handle(now, Input::Wake);
        }
        self.broker.set_wall(self.clock.now(), clock::wall());
        if let Some(threads) = &mut self.offload_pool {
            threads.look(now);
        }
        self.is_turn_scheduled = false;
        // Settings that a peer has delivered must apply before the core answers a waiting CONNECT.
        self.poll_commands();
        let mut outputs = std::mem::take(&mut self.outputs);
        self.broker.drain(&mut outputs);
        self.poll_commands();
        self.storage.wake_on_sync(self.broker.needs_sync_wakeup());
        self.idle = outputs.is_empty();
        if let Some(pacer) = &mut self.pacer {
            pacing::set_interval(pacer.on_turn(now, &mut *self.broker, &outputs));
        }
        for output in outputs.drain(..) {
            self.execute(now, output);
        }
        self.outputs = outputs;
        if self.exchange_segments() {
            self.schedule_turn();
        }
        let mut requests = self.broker.take_auth_requests();
        requests.retain(|request| self.client(request.conn).is_some());
        for request in requests {
            let answer = self.authenticator.step_scram(&request);
            self.broker.answer_auth(now, request.conn, answer);
            self.schedule_turn();
        }
        self.report_disk_space(now);
        self.collect_traces(now);
        // Flush peers first, so that they process their frames while this node writes to clients.
        self.flush_peers();
        self.flush_clients();
        self.execute_bridge_commands();
        if self.stopping && !self.idle {
            // Schedule another event-loop turn, because shutdown completes only after a turn in
            // which the core produces no output.
            self.schedule_turn();
        }
        Ok(())
    }

    /// Exchanges I/O requests and completions for message segment files between the core and the storage.
    /// Returns true if the core has completions to handle.
    fn exchange_segments(&mut self) -> bool {
        let Some(port) = self.broker.segment_port() else { return false };
        self.storage.exchange_segments(port);
        !port.completions.is_empty()
    }

    /// Reports changes in available disk space, and any snapshot abandoned for lack of space, to
    /// the core. Returns true if anything was reported. The core's response can wait until the next
    /// turn.
    fn report_disk_space(&mut self, now: Instant) -> bool {
        let given_up = self.storage.take_given_up();
        given_up.into_iter().for_each(|upto| self.broker.snapshot_given_up(now, upto));
        let disk_space = self.storage.room();
        let has_changed = std::mem::replace(&mut self.disk_space, disk_space) != disk_space;
        if has_changed {
            self.broker.set_room(now, disk_space);
        }
        has_changed || given_up.is_some()
    }

    fn execute(&mut self, now: Instant, output: Output) {
        match output {
            Output::SendClient { conn, bytes } => {
                // Drop the bytes if the socket is gone; the core learns of the close separately.
                let Some(client) = self.client(conn) else { return };
                if client.push(bytes) {
                    let client = client.clone();
                    self.to_flush.push(client);
                }
            }
            Output::CloseClient { conn } => {
                self.client(conn);
                if let Some(client) = self.clients.remove(&conn) {
                    client.close();
                }
                self.authenticator.forget(conn);
                self.audit.forget(conn);
            }
            Output::ReadClient { conn, on } => {
                if let Some(client) = self.client(conn) {
                    client.set_reading(on);
                }
            }
            Output::SendPeer { peer, frame } => self.send_peer(peer, frame),
            Output::Authenticate { conn, credentials } => {
                self.audit.on_connect(conn, &credentials);
                self.authenticator.remember_user_without_client_id(conn, &credentials);
                self.pending_auth.push((conn, credentials));
            }
            Output::Persist { write, records, urgent } => self.storage.persist(write, records, urgent),
            Output::Snapshot(snapshot) => self.storage.snapshot(snapshot),
            Output::Members { version, members } => self.set_members(version, &members),
            Output::MembersChanged { request, result } => self.admin.decided(request, result),
            Output::Archive(output) => self.execute_archive_output(*output),
            Output::Event(mut event) => {
                self.add_cause(&mut event);
                self.record_invalid_connect(&event);
                if let Event::LeaderKnown { shard, .. } = event {
                    self.peers.leader_known(shard);
                }
                if let Event::Refused { .. } = event {
                    self.note_blocking_sessions();
                }
                if let Event::Disconnected { conn, code: NORMAL_DISCONNECTION, .. } = &event
                    && let Some(client) = self.clients.get(conn)
                {
                    client.mark_disconnect_received();
                }
                if let Event::Connected { conn, client_id, .. } = &event
                    && let Some(user) = self.authenticator.take_user_without_client_id(*conn)
                {
                    self.apply_permissions(*conn, client_id, user.as_deref());
                }
                self.audit.record_event(&event);
                self.events.write(now, &event);
            }
        }
    }
}

#[cfg(test)]
mod tests;
