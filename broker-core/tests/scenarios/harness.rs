//! A test harness: one node, packet-level clients, a disk whose writes complete under the test's
//! control, and a timeline of the clients' traffic.

use super::render::render;
use broker_core::auth::{AuthAnswer, AuthRequest, ClientIds, Decision, Permissions};
use broker_core::broker::Node;
use broker_core::codec::Framer;
use broker_core::codec::packet::{Connect, Packet, Publish, QoS, Subscribe, SubscribeFilter, Version};
use broker_core::event::Event;
use broker_core::ids::{ConnId, Lsn, NodeId, PacketId, WriteId};
use broker_core::limits::Limits;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::{Record, Recovered, Snapshot};
use broker_core::{Broker, Durability, Input, MemoryPressure, Output, RateLimits, Setup, broker, codec};
use bytes::{Bytes, BytesMut};
use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

struct Client {
    name: &'static str,
    version: Version,
    framer: Framer,
}

/// One node under test.
pub(crate) struct Harness {
    pub(crate) node: Node,
    /// The limits to use at the node's next restart.
    pub(crate) limits: Limits,
    durability: Durability,
    pub(crate) permissions: Arc<Permissions>,
    now: Instant,
    /// The wall-clock time at node startup, adjusted for all clock steps since then.
    wall: WallTime,
    clients: BTreeMap<ConnId, Client>,
    names: BTreeMap<&'static str, ConnId>,
    next_conn: u64,
    /// Records that are durable.
    durable: Vec<Record>,
    snapshot: Option<Snapshot>,
    /// Writes that are submitted but not yet durable, each with its `urgent` flag.
    pending: Vec<(WriteId, Vec<Record>, bool)>,
    /// The driver's scripted results for enhanced authentication steps, in order.
    pub(crate) auth_answers: VecDeque<AuthAnswer>,
    pub(crate) records_auth_requests: bool,
    /// Whether writes complete immediately.
    pub(crate) disk_is_fast: bool,
    /// Whether the timeline also shows dropped messages, reached limits and ended sessions.
    pub(crate) records_events: bool,
    /// Whether client sockets accept output immediately.
    pub(crate) sockets_accept_bytes: bool,
    /// The bytes that sockets have not accepted yet, per write.
    waiting: Vec<(ConnId, usize)>,
    timeline: String,
}

fn setup(limits: &Limits, durability: Durability, wall: WallTime) -> Setup {
    Setup {
        node: NodeId(1),
        seed: 7,
        limits: limits.clone(),
        durability,
        snapshot_log_bytes: 2_000,
        report_every: None,
        wall,
        cluster: None,
    }
}

impl Harness {
    pub(crate) fn new() -> Self {
        Harness::with_limits(Limits::default())
    }

    pub(crate) fn with_limits(limits: Limits) -> Self {
        Harness::with(limits, Durability::Sync)
    }

    pub(crate) fn with(limits: Limits, durability: Durability) -> Self {
        let wall = WallTime::from_millis(1_000_000);
        let node = broker::open(setup(&limits, durability, wall), Recovered::default(), Instant::ZERO)
            .expect("an empty disk opens");
        let mut harness = Harness {
            node,
            limits,
            durability,
            permissions: Arc::new(Permissions::all()),
            now: Instant::ZERO,
            wall,
            clients: BTreeMap::new(),
            names: BTreeMap::new(),
            next_conn: 1,
            durable: Vec::new(),
            snapshot: None,
            pending: Vec::new(),
            auth_answers: VecDeque::new(),
            records_auth_requests: false,
            disk_is_fast: true,
            records_events: false,
            sockets_accept_bytes: true,
            waiting: Vec::new(),
            timeline: String::new(),
        };
        harness.turn();
        harness
    }

    /// Sets the policy that binds client identifiers to users.
    pub(crate) fn bind_client_ids(&mut self, client_ids: ClientIds) {
        self.node.bind_client_ids(client_ids);
    }

    /// Accepts subscriptions whose filter is broader than the client's read permissions.
    pub(crate) fn accept_wide_subscriptions(&mut self) {
        self.node.accept_wide_subscriptions(true);
    }

    /// Enables an enhanced authentication method.
    pub(crate) fn offer_auth_method(&mut self, method: &'static str) {
        self.node.offer_auth_methods(&[method]);
    }

    /// Sets the per-client rate limits.
    pub(crate) fn limit_rates(&mut self, rates: RateLimits) {
        self.node.limit_rates(rates);
    }

    /// Reports the level of memory pressure to the node.
    pub(crate) fn set_memory(&mut self, memory: MemoryPressure) {
        let _ = writeln!(self.timeline, "=== memory: {memory:?}");
        self.node.set_memory(self.now, memory);
        self.turn();
    }

    /// Applies `permissions` to all connected clients, and revokes access for those in `out`.
    pub(crate) fn update_permissions(&mut self, out: &[&'static str]) {
        for client in self.node.connected() {
            let is_out = out.iter().any(|name| self.names[name] == client.conn);
            self.node.set_permissions(client.conn, (!is_out).then(|| self.permissions.clone()));
        }
        self.turn();
    }

    /// Opens a connection named `name` and sends CONNECT.
    pub(crate) fn connect(&mut self, name: &'static str, connect: Connect) {
        self.open(name, connect.version);
        self.send(name, Packet::Connect(Box::new(connect)));
    }

    /// Opens a connection named `name` and sends nothing.
    pub(crate) fn open(&mut self, name: &'static str, version: Version) {
        let conn = ConnId(self.next_conn);
        self.next_conn += 1;
        let framer = Framer::new(codec::PACKET_BYTES_MAX);
        self.clients.insert(conn, Client { name, version, framer });
        self.names.insert(name, conn);
        self.input(Input::ClientOpened { conn, peer: "bench".to_owned() });
        self.turn();
    }

    /// Marks the connection named `name` as authenticated by a certificate of `user`.
    pub(crate) fn prove_user(&mut self, name: &'static str, user: &str) {
        self.node.prove_user(self.names[name], user);
    }

    /// Sends a packet on the connection named `name`.
    pub(crate) fn send(&mut self, name: &'static str, packet: impl Borrow<Packet>) {
        self.send_all(name, &[packet.borrow()]);
    }

    /// Sends packets on the connection named `name` in a single chunk.
    pub(crate) fn send_all(&mut self, name: &'static str, packets: &[impl Borrow<Packet>]) {
        let conn = self.names[name];
        let mut bytes = BytesMut::new();
        for packet in packets {
            codec::encode(self.clients[&conn].version, packet.borrow(), &mut bytes);
            let _ = writeln!(self.timeline, "{name} > {}", render(packet.borrow()));
        }
        self.input(Input::ClientBytes { conn, bytes: bytes.freeze() });
        self.turn();
    }

    /// Sends raw bytes on the connection named `name`, without recording them.
    pub(crate) fn send_bytes(&mut self, name: &'static str, bytes: Bytes) {
        let conn = self.names[name];
        self.input(Input::ClientBytes { conn, bytes });
        self.turn();
    }

    /// Requests a graceful shutdown.
    pub(crate) fn stop(&mut self) {
        let _ = writeln!(self.timeline, "=== stop");
        self.input(Input::Shutdown);
        self.turn();
    }

    /// Drops a connection without DISCONNECT, as a network failure would.
    pub(crate) fn lose(&mut self, name: &'static str) {
        let conn = self.names[name];
        self.clients.remove(&conn);
        let _ = writeln!(self.timeline, "{name} x lost");
        self.input(Input::ClientClosed { conn });
        self.turn();
    }

    /// Advances time, and wakes the node at each of its deadlines.
    pub(crate) fn pass(&mut self, duration: Duration) {
        let end = self.now + duration;
        let _ = writeln!(self.timeline, "--- {} ms", duration.as_millis());
        while let Some((at, _)) = self.node.deadline().filter(|(at, _)| *at <= end) {
            self.now = self.now.max(at);
            self.input(Input::Wake);
            self.turn();
        }
        self.now = end;
    }

    /// Advances time before waking the node, as if its process or host had been suspended.
    pub(crate) fn suspend(&mut self, duration: Duration) {
        let _ = writeln!(self.timeline, "--- suspended for {} ms", duration.as_millis());
        self.now = self.now + duration;
        self.input(Input::Wake);
        self.turn();
    }

    /// Steps the wall clock by `by_s` seconds.
    pub(crate) fn set_clock(&mut self, by_s: i64) {
        let wall_ms = self.wall.as_millis().checked_add_signed(by_s * 1_000).expect("after 1970");
        self.wall = WallTime::from_millis(wall_ms);
    }

    /// Completes all pending writes.
    pub(crate) fn sync(&mut self) {
        while !self.pending.is_empty() {
            self.sync_first(self.pending.len());
        }
    }

    /// Completes pending writes up to the last urgent one. Returns false if none is urgent.
    pub(crate) fn sync_if_urgent(&mut self) -> bool {
        let last = self.pending.iter().rposition(|(_, _, urgent)| *urgent);
        last.into_iter().for_each(|last| self.sync_first(last + 1));
        last.is_some()
    }

    fn sync_first(&mut self, writes: usize) {
        for (write, records, _) in self.pending.drain(..writes).collect::<Vec<_>>() {
            self.durable.extend(records);
            self.input(Input::Persisted { write });
        }
        self.turn_without_sync();
    }

    /// Crashes the node, losing all pending writes, and restarts it after `outage`.
    pub(crate) fn power_loss(&mut self, outage: Duration) {
        let _ = writeln!(self.timeline, "=== power loss");
        self.pending.clear();
        self.clients.clear();
        self.wall = self.wall + self.now.saturating_since(Instant::ZERO) + outage;
        self.now = Instant::ZERO;
        let upto = self.snapshot.as_ref().map_or(Lsn(0), |snapshot| snapshot.upto);
        let records = self.durable.iter().filter(|record| record.lsn > upto).cloned().collect();
        let recovered = Recovered { snapshot: self.snapshot.clone(), records };
        self.node = broker::open(setup(&self.limits, self.durability, self.wall), recovered, Instant::ZERO)
            .expect("the node must recover its own data");
        self.turn();
    }

    /// Unblocks the client sockets, so that they accept all buffered and future output.
    pub(crate) fn unblock_sockets(&mut self) {
        self.sockets_accept_bytes = true;
        for (conn, bytes) in std::mem::take(&mut self.waiting) {
            self.input(Input::ClientSent { conn, bytes });
        }
        self.turn();
    }

    /// Whether the connection named `name` is open.
    pub(crate) fn is_open(&self, name: &'static str) -> bool {
        self.names.get(name).is_some_and(|conn| self.clients.contains_key(conn))
    }

    /// Checks the internal consistency of the node's state.
    pub(crate) fn check(&self) {
        self.node.shard_states()[0].check();
        if self.pending.is_empty() {
            let attached =
                self.node.shard_states()[0].sessions().filter(|record| record.gateway.is_some()).count();
            assert!(attached <= self.node.connections(), "every attached session has a connection");
        }
    }

    /// Takes the timeline recorded since the last call.
    pub(crate) fn timeline(&mut self) -> String {
        std::mem::take(&mut self.timeline)
    }

    fn input(&mut self, input: Input) {
        self.node.handle(self.now, input);
    }

    fn turn(&mut self) {
        self.turn_without_sync();
        if self.disk_is_fast {
            self.sync();
        }
    }

    fn turn_without_sync(&mut self) {
        let mut again = true;
        while std::mem::take(&mut again) {
            let mut out = Vec::new();
            self.node.set_wall(self.now, self.wall + self.now.saturating_since(Instant::ZERO));
            self.node.drain(&mut out);
            for output in out {
                again |= self.execute(output);
            }
            for AuthRequest { conn, data, is_first, .. } in self.node.take_auth_requests() {
                let name = self.clients[&conn].name;
                let step = if is_first { "begins" } else { "continues" };
                let _ = writeln!(self.timeline, "{name} authentication {step}: {}", data.escape_ascii());
                let answer =
                    self.auth_answers.pop_front().expect("the test must script an answer for each step");
                self.node.answer_auth(self.now, conn, answer);
                again = true;
            }
        }
    }

    /// Executes one output. Returns true if that produced an input, so the node must be drained
    /// again.
    fn execute(&mut self, output: Output) -> bool {
        match output {
            Output::SendClient { conn, bytes } => {
                let length = bytes.len();
                self.receive(conn, bytes);
                if !self.sockets_accept_bytes {
                    self.waiting.push((conn, length));
                    return false;
                }
                self.input(Input::ClientSent { conn, bytes: length });
                true
            }
            Output::CloseClient { conn } => {
                if let Some(client) = self.clients.remove(&conn) {
                    let _ = writeln!(self.timeline, "{} x closed by the broker", client.name);
                }
                false
            }
            Output::SendPeer { .. } | Output::Members { .. } | Output::MembersChanged { .. } => {
                unreachable!("a standalone node has no peers")
            }
            Output::Authenticate { conn, credentials } => {
                if self.records_auth_requests {
                    let _ = writeln!(self.timeline, "! may {:?} connect?", credentials.user_name);
                }
                let decision = Decision::Allowed(self.permissions.clone());
                self.node.handle(self.now, Input::Authenticated { conn, decision });
                true
            }
            Output::Persist { write, records, urgent } => {
                self.pending.push((write, records, urgent));
                false
            }
            Output::Snapshot(snapshot) => {
                let upto = snapshot.upto;
                self.snapshot = Some(snapshot);
                self.input(Input::SnapshotStored { upto });
                true
            }
            Output::ReadClient { conn, on } => {
                let name = self.clients.get(&conn).map_or("?", |client| client.name);
                let _ = writeln!(
                    self.timeline,
                    "{name} {}",
                    if on { "reading resumed" } else { "reading paused" }
                );
                false
            }
            Output::Event(event) => {
                if self.records_events {
                    self.record_event(&event);
                }
                false
            }
        }
    }

    fn record_event(&mut self, event: &Event) {
        let _ = match event {
            Event::Dropped { client_id, topic, payload, reason } => {
                let payload = String::from_utf8_lossy(payload);
                let client = client_id.as_deref().unwrap_or("anybody");
                writeln!(self.timeline, "! {topic}={payload} does not reach {client}: {reason:?}")
            }
            Event::LimitReached { limit, client_id } => {
                let client = client_id.as_deref().unwrap_or("somebody");
                writeln!(self.timeline, "! {client} reaches {limit}")
            }
            Event::SessionEnded { client_id, why } => {
                writeln!(self.timeline, "! the session of {client_id} ends: {why:?}")
            }
            _ => Ok(()),
        };
    }

    fn receive(&mut self, conn: ConnId, bytes: Bytes) {
        let Some(client) = self.clients.get_mut(&conn) else { return };
        client.framer.push(bytes);
        while let Some(frame) = client.framer.next_frame().expect("the broker writes whole packets") {
            let packet = codec::decode(client.version, frame).expect("the broker writes valid packets");
            let _ = writeln!(self.timeline, "{} < {}", client.name, render(&packet));
        }
    }
}

/// A CONNECT without clean start, whose session expires after `expiry_s`.
pub(crate) fn durable(client_id: &'static str, expiry_s: u32) -> Connect {
    let mut connect = Connect::new(Version::V5, client_id);
    connect.clean_start = false;
    connect.properties.session_expiry_s = Some(expiry_s);
    connect
}

/// A CONNECT whose session ends with the connection.
pub(crate) fn clean(client_id: &'static str) -> Connect {
    Connect::new(Version::V5, client_id)
}

/// A PUBLISH. Use `id` 0 for QoS 0.
pub(crate) fn publish(topic: &'static str, payload: &'static str, qos: QoS, id: u16) -> Packet {
    let mut publish = Publish::new(topic, payload.as_bytes());
    publish.qos = qos;
    publish.id = PacketId::new(id);
    Packet::Publish(publish)
}

/// PUBLISH with RETAIN.
pub(crate) fn retain(topic: &'static str, payload: &'static str, qos: QoS, id: u16) -> Packet {
    let Packet::Publish(mut publish) = publish(topic, payload, qos, id) else {
        unreachable!("it is a PUBLISH")
    };
    publish.retain = true;
    Packet::Publish(publish)
}

/// SUBSCRIBE to one filter.
pub(crate) fn subscribe(filter: &'static str, qos: QoS) -> Packet {
    let mut asked = SubscribeFilter { filter: filter.into(), options: Default::default() };
    asked.options.qos = qos;
    let id = PacketId::new(1).expect("not 0");
    Packet::Subscribe(Subscribe { id, properties: Default::default(), filters: vec![asked] })
}

/// A successful acknowledgement of packet identifier `id`.
pub(crate) fn ack(id: u16) -> codec::packet::Ack {
    codec::packet::Ack::new(PacketId::new(id).expect("not 0"), codec::ReasonCode::Success)
}
