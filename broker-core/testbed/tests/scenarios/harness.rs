//! A standalone node on the testbed, with named clients and a timeline of their traffic.

use super::render::{render, render_event};
use broker_core::auth::{AuthRequest, AuthResponse};
use broker_core::broker::Node;
use quorate_testbed::prelude::*;
use quorate_testbed::{NodeScheduling, TestbedEvent};

use broker_core::time::WallTime;
use broker_core::{Broker, Durability, Input, MemoryPressure};
use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt::{Display, Write as _};
use std::sync::Arc;

const NODE: u32 = 1;

pub(crate) struct Harness {
    pub(crate) bed: Testbed,
    /// The scripted results of enhanced authentication steps, in order.
    pub(crate) auth_answers: VecDeque<AuthResponse>,
    pub(crate) records_auth_requests: bool,
    /// Whether the timeline also shows dropped messages, reached limits and ended sessions.
    pub(crate) records_events: bool,
    /// All connections, oldest first. A name refers to its latest connection.
    names: Vec<(&'static str, ConnId)>,
    timeline: String,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Harness::with_limits(Limits::default())
    }

    pub(crate) fn with_limits(limits: Limits) -> Self {
        Harness::with(limits, Durability::Sync)
    }

    pub(crate) fn with(limits: Limits, durability: Durability) -> Self {
        let mut bed = Testbed::stopped(Config {
            schedule: NodeScheduling::Batched,
            defers_timers: true,
            wall_at_zero: WallTime::from_millis(1_000_000),
            snapshot_log_bytes: 2_000,
            limits,
            durability,
            ..Config::minimal(SINGLE)
        });
        bed.transcript = Some(Vec::new());
        let mut harness = Harness {
            bed,
            auth_answers: VecDeque::new(),
            records_auth_requests: false,
            records_events: false,
            names: Vec::new(),
            timeline: String::new(),
        };
        harness.start();
        harness
    }

    pub(crate) fn node(&mut self) -> &mut Node {
        self.bed.node_mut(NODE)
    }

    pub(crate) fn conn(&self, name: &str) -> ConnId {
        self.names.iter().rfind(|(known, _)| *known == name).expect("the connection was opened").1
    }

    pub(crate) fn is_open(&self, name: &str) -> bool {
        self.names.iter().any(|(known, _)| *known == name) && self.bed.is_open(self.conn(name))
    }

    /// Opens a connection and sends nothing.
    pub(crate) fn open(&mut self, name: &'static str, version: Version) {
        self.names.push((name, self.bed.open(NODE, version)));
        self.settle();
    }

    /// Opens a connection and sends CONNECT.
    pub(crate) fn connect(&mut self, name: &'static str, connect: Connect) {
        self.open(name, connect.version);
        self.send(name, Packet::Connect(Box::new(connect)));
    }

    /// Connects, and subscribes to one filter.
    pub(crate) fn connect_subscriber(
        &mut self,
        name: &'static str,
        connect: Connect,
        filter: &str,
        qos: QoS,
    ) {
        self.connect(name, connect);
        self.send(name, subscribe(filter, qos));
    }

    pub(crate) fn send(&mut self, name: &str, packet: Packet) {
        self.send_all(name, &[packet]);
    }

    /// Sends packets in a single chunk.
    pub(crate) fn send_all(&mut self, name: &str, packets: &[Packet]) {
        packets.iter().for_each(|packet| self.record(format_args!("{name} > {}", render(packet))));
        self.bed.write(self.conn(name), packets);
        self.settle();
    }

    /// Sends raw bytes, without recording them.
    pub(crate) fn send_bytes(&mut self, name: &str, bytes: Bytes) {
        self.bed.write_bytes(self.conn(name), bytes);
        self.settle();
    }

    /// Closes a connection without DISCONNECT, as a network failure would.
    pub(crate) fn drop_connection(&mut self, name: &str) {
        self.record(format_args!("{name} x lost"));
        self.bed.close(self.conn(name));
        self.settle();
    }

    /// Applies the testbed's permissions to all connected clients, and revokes access for `revoked`.
    pub(crate) fn update_permissions(&mut self, revoked: &[&str]) {
        let permissions = Arc::new(self.bed.permissions.clone());
        for client in self.node().connected() {
            let is_revoked = revoked.iter().any(|name| self.conn(name) == client.conn);
            self.node().set_permissions(client.conn, (!is_revoked).then(|| permissions.clone()));
        }
        self.wake();
    }

    pub(crate) fn set_memory(&mut self, memory: MemoryPressure) {
        self.record(format_args!("=== memory: {memory:?}"));
        let now = self.bed.now;
        self.node().set_memory(now, memory);
        self.wake();
    }

    /// Requests a graceful shutdown.
    pub(crate) fn shut_down(&mut self) {
        self.record("=== stop");
        self.bed.input(NODE, Input::Shutdown);
        self.settle();
    }

    /// Crashes the node, losing all pending writes, and restarts it after `outage`.
    pub(crate) fn power_loss(&mut self, outage: Duration) {
        self.record("=== power loss");
        self.bed.power_off(NODE);
        // The monotonic clock starts over.
        self.bed.config.wall_at_zero = self.bed.wall() + outage;
        self.bed.now = Instant::ZERO;
        self.start();
    }

    /// Advances time, and wakes the node at each of its deadlines.
    pub(crate) fn advance(&mut self, duration: Duration) {
        self.record(format_args!("--- {} ms", duration.as_millis()));
        self.bed.advance(duration);
        self.settle();
    }

    /// Advances time before waking the node, as if its process or host had been suspended.
    pub(crate) fn suspend(&mut self, duration: Duration) {
        self.record(format_args!("--- suspended for {} ms", duration.as_millis()));
        self.bed.now = self.bed.now + duration;
        self.wake();
    }

    /// Steps the wall clock by `by_s` seconds.
    pub(crate) fn step_clock(&mut self, by_s: i64) {
        let wall = &mut self.bed.config.wall_at_zero;
        *wall = WallTime::from_millis(wall.as_millis().checked_add_signed(by_s * 1_000).expect("after 1970"));
    }

    /// From now on, writes complete only on request.
    pub(crate) fn stall_disk(&mut self) {
        self.bed.write_latency.insert(NODE, Duration::MAX);
    }

    /// Completes all pending writes, and ends [`Harness::stall_disk`].
    pub(crate) fn resume_disk(&mut self) {
        self.bed.write_latency.clear();
        self.settle();
    }

    /// Completes all pending writes.
    pub(crate) fn sync(&mut self) {
        self.bed.sync(NODE);
        self.settle();
    }

    /// Completes pending writes up to the last urgent one. Returns false if none is urgent.
    pub(crate) fn sync_if_urgent(&mut self) -> bool {
        let was_urgent = self.bed.sync_if_urgent(NODE);
        self.settle();
        was_urgent
    }

    /// Checks the internal consistency of the node's state.
    pub(crate) fn check(&self) {
        self.bed.check();
        if !self.bed.has_pending_writes(NODE) {
            let node = self.bed.node(NODE);
            let attached = node.shard_states()[0].sessions().filter(|it| it.gateway.is_some()).count();
            assert!(attached <= node.connections(), "every attached session has a connection");
        }
    }

    /// Takes the timeline recorded since the last call.
    pub(crate) fn timeline(&mut self) -> String {
        std::mem::take(&mut self.timeline)
    }

    /// Gives the node a turn, after a direct call to it or to the testbed.
    pub(crate) fn wake(&mut self) {
        self.bed.input(NODE, Input::Wake);
        self.settle();
    }

    /// Every start has the same seed, so the node itself must avoid repeating its random choices.
    fn start(&mut self) {
        self.bed.try_start(NODE, 7).expect("the node must recover its own data");
        self.settle();
    }

    /// Runs the node until it is idle, records its outputs, and answers its authentication steps.
    fn settle(&mut self) {
        self.bed.settle();
        for (_, observed) in self.bed.transcript.replace(Vec::new()).unwrap_or_default() {
            self.describe(observed).into_iter().for_each(|line| self.record(line));
        }
        for AuthRequest { conn, data, is_first, .. } in self.node().take_auth_requests() {
            let (name, step) = (self.name(conn), if is_first { "begins" } else { "continues" });
            self.record(format_args!("{name} authentication {step}: {}", data.escape_ascii()));
            let (now, answer) = (self.bed.now, self.auth_answers.pop_front());
            self.node().answer_auth(now, conn, answer.expect("the test scripts an answer for each step"));
            self.wake();
        }
    }

    fn describe(&self, observed: TestbedEvent) -> Option<String> {
        Some(match observed {
            TestbedEvent::Packet(conn, packet, _) => format!("{} < {}", self.name(conn), render(&packet)),
            TestbedEvent::Closed(conn) => format!("{} x closed by the broker", self.name(conn)),
            TestbedEvent::Reading(conn, true) => format!("{} reading resumed", self.name(conn)),
            TestbedEvent::Reading(conn, false) => format!("{} reading paused", self.name(conn)),
            TestbedEvent::Authenticate(credentials) if self.records_auth_requests => {
                format!("! may {:?} connect?", credentials.user_name)
            }
            TestbedEvent::Event(event) if self.records_events => render_event(&event)?,
            TestbedEvent::Authenticate(_) | TestbedEvent::Event(_) => return None,
        })
    }

    fn name(&self, conn: ConnId) -> &'static str {
        self.names.iter().rfind(|(_, known)| *known == conn).expect("the connection was opened").0
    }

    fn record(&mut self, line: impl Display) {
        let _ = writeln!(self.timeline, "{line}");
    }
}
