//! A node or cluster in memory with MQTT 5.0 clients, which a backup or a restore can call.

mod links;
mod members;
mod packets;

pub(crate) use packets::{ack, durable, id, message, payload, subscription};
pub(crate) mod memory_disk;
pub(crate) mod remote;

use self::memory_disk::MemoryDisk;
use broker_core::FeatureLevel;
use broker_core::auth::{Decision, Permissions};
use broker_core::broker::{self, Node};
use broker_core::codec::packet::{Connect, Publish, QoS};
use broker_core::codec::{Framer, Packet, ReasonCode, Version, decode, encode};
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, WriteId};
use broker_core::internal::admin::{Admin, AdminError, Command, Outcome, SettingsChange};
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::internal::backlog::{BacklogOptions, BacklogPolicy, Overflow};
use broker_core::internal::backup::{self, BackupError, BackupRequest, BackupResponse, CallError, Cluster};
use broker_core::internal::backup::{Restored, SettingsEntries};
use broker_core::internal::bridge::{BridgeConfig, BridgePort};
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::Member;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::{DataId, Wal, WalOptions};
use broker_core::{Broker, ClusterSetup, Durability, Federation, Input, Output, Setup};
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::io::Cursor;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const TICK: Duration = Duration::from_millis(100);
/// The variant of a frame, which follows its version byte.
const COALESCED_HEARTBEAT: u8 = 42;
pub(crate) const START: WallTime = WallTime::from_millis(1_800_000_000_000);

/// The members, shards and replicas of a cluster. No members means a standalone node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape(pub(crate) u32, pub(crate) u16, pub(crate) u8);

pub(crate) const SINGLE: Shape = Shape(0, 1, 1);
pub(crate) const THREE: Shape = Shape(3, 4, 3);
pub(crate) const FIVE: Shape = Shape(5, 7, 3);

pub(crate) struct Testbed {
    shape: Shape,
    nodes: BTreeMap<NodeId, (Node, Wal<MemoryDisk>)>,
    frames: VecDeque<(NodeId, NodeId, Bytes)>,
    now: Instant,
    pub(crate) start: WallTime,
    pub(crate) limits: Limits,
    /// The protocol of all packets from now on.
    pub(crate) version: Version,
    /// Makes the nodes that start from now on federated.
    pub(crate) federation: Option<Federation>,
    /// The permissions of the clients that connect from now on.
    pub(crate) permissions: Permissions,
    /// The frames from the first node to the second stay in flight.
    pub(crate) delayed: Option<(u32, u32)>,
    /// The delay starts with the first frame of at least this size.
    pub(crate) delayed_from_bytes: usize,
    /// The node whose links are all down.
    isolated: Option<NodeId>,
    pub(crate) links: links::SlowLinks,
    /// Changes each frame on arrival.
    pub(crate) rewrite: fn(Bytes) -> Bytes,
    pub(crate) key: FoundingKey,
    /// The newest level of the nodes that start from now on.
    pub(crate) max_level: FeatureLevel,
    /// The number of frames that nodes have received, without coalesced heartbeats. The number of those
    /// depends on whether the quorum checks of a node's groups coincide.
    pub(crate) frame_count: usize,
    /// The bytes of all frames that have arrived, and of all WAL records.
    pub(crate) frame_bytes: usize,
    pub(crate) record_bytes: usize,
    pub(crate) groups: GroupLimits,
    /// By default, a few messages fill a segment.
    pub(crate) backlog: BacklogPolicy,
    pub(crate) events: Vec<Event>,
    /// The bridges of the nodes that start from now on.
    pub(crate) bridges: Vec<BridgeConfig>,
    sockets: Vec<remote::Socket>,
    pub(crate) snapshot_log_bytes: u64,
    received: BTreeMap<ConnId, (NodeId, Framer)>,
    /// The number of calls after which the connection of a backup or a restore fails for good.
    pub(crate) calls_left: usize,
    /// Every call with a multiple of this number takes effect, but its response is lost.
    pub(crate) loses_every: usize,
    calls: usize,
    /// The time that a WAL write takes at each node with a slow disk.
    pub(crate) sync_time: BTreeMap<u32, Duration>,
    /// The writes in flight at those nodes, each with its start.
    unsynced: Vec<(NodeId, Instant, WriteId)>,
}

impl Testbed {
    pub(crate) fn new(shape: Shape) -> Self {
        Testbed::stopped(shape).started()
    }

    pub(crate) fn stopped(shape: Shape) -> Self {
        Testbed {
            shape,
            nodes: BTreeMap::new(),
            frames: VecDeque::new(),
            now: Instant::ZERO,
            start: START,
            limits: Limits::default(),
            version: Version::V5,
            key: FoundingKey::DEFAULT,
            max_level: FeatureLevel::NEWEST,
            federation: None,
            permissions: Permissions::all(),
            delayed: None,
            isolated: None,
            delayed_from_bytes: 0,
            links: Default::default(),
            rewrite: |frame| frame,
            frame_count: 0,
            frame_bytes: 0,
            record_bytes: 0,
            groups: GroupLimits::default(),
            backlog: BacklogPolicy {
                segment_bytes: 600,
                memory_bytes: 1_200,
                is_unlimited: true,
                overflow: Overflow::DropNewest,
            },
            events: Vec::new(),
            bridges: Vec::new(),
            sockets: Vec::new(),
            snapshot_log_bytes: 1 << 20,
            received: BTreeMap::new(),
            calls_left: usize::MAX,
            loses_every: usize::MAX,
            calls: 0,
            sync_time: BTreeMap::new(),
            unsynced: Vec::new(),
        }
    }

    pub(crate) fn started(mut self) -> Self {
        (1..=self.shape.0.max(1)).for_each(|node| self.start(node, MemoryDisk::default()));
        self.advance(Duration::from_secs(5));
        self
    }

    pub(crate) fn start(&mut self, node: u32, disk: MemoryDisk) {
        let (Shape(members, shards, replicas), node) = (self.shape, NodeId(node));
        // A node that joins later knows no founders.
        let founders = (1..=members).filter(|_| node.0 <= members).map(NodeId);
        let founders = founders.map(|node| (node, Member::plain(node, ""))).collect();
        let setup = Setup {
            node,
            seed: self.now.as_millis() + u64::from(node.0) + self.start.as_millis(),
            limits: self.limits.clone(),
            durability: Durability::Sync,
            snapshot_log_bytes: self.snapshot_log_bytes,
            report_every: None,
            wall: self.wall(),
            cluster: (members > 0).then_some(ClusterSetup {
                founders,
                shards,
                replicas,
                groups: self.groups,
            }),
        };
        let options = WalOptions { node, data_id: DataId(node.0.into()), segment_bytes: 64 << 10 };
        let (mut wal, recovered) = Wal::open(disk, options).expect("the log opens");
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        let mut broker = match self.federation {
            Some(federation) => broker::open_federated(federation, setup, recovered, self.now),
            None => broker::open_with_key(self.max_level, self.key, setup, recovered, self.now),
        }
        .expect("the node opens");
        let options = BacklogOptions { policy: self.backlog, margin_bytes: 1 << 30 };
        broker
            .segment_port()
            .expect("a port")
            .connect(options, wal.recover_message_segments().expect("the disk works"));
        BridgePort::of(&mut broker).expect("a port").configure(self.bridges.clone(), wal.data_id());
        self.nodes.insert(node, (broker, wal));
        for other in others {
            self.input(node, Input::PeerUp { peer: other });
            self.input(other, Input::PeerUp { peer: node });
        }
    }

    /// Kills a node, and returns its disk.
    pub(crate) fn kill(&mut self, node: u32) -> MemoryDisk {
        let (_, wal) = self.nodes.remove(&NodeId(node)).expect("the node is running");
        for other in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.input(other, Input::PeerDown { peer: NodeId(node) });
        }
        wal.into_disk()
    }

    /// Kills and restarts all nodes.
    pub(crate) fn restart(&mut self) {
        let disks: Vec<_> = (1..=self.shape.0.max(1)).map(|node| (node, self.kill(node))).collect();
        self.frames.clear();
        disks.into_iter().for_each(|(node, disk)| self.start(node, disk));
        self.advance(Duration::from_secs(5));
    }

    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TICK;
            self.complete_slow_writes();
            self.links.on_tick();
            self.nodes
                .keys()
                .copied()
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|node| self.input(node, Input::Wake));
            self.settle();
        }
    }

    fn settle(&mut self) {
        let mut delayed = VecDeque::new();
        while let Some((from, to, frame)) = self.frames.pop_front() {
            if self.delayed == Some((from.0, to.0))
                && (frame.len() >= self.delayed_from_bytes || !delayed.is_empty())
                || !self.links.carries((from.0, to.0), frame.len())
            {
                delayed.push_back((from, to, frame));
            } else if [from, to].iter().all(|end| self.nodes.contains_key(end) && self.isolated != Some(*end))
            {
                self.frame_count += usize::from(frame.get(1) != Some(&COALESCED_HEARTBEAT));
                self.frame_bytes += frame.len();
                self.input(to, Input::PeerFrame { peer: from, frame: (self.rewrite)(frame) });
            }
        }
        self.frames = delayed;
    }

    fn input(&mut self, to: NodeId, input: Input) {
        let (node, wal) = self.nodes.get_mut(&to).expect("the node is running");
        let (mut inputs, mut outputs) = (VecDeque::from([input]), Vec::new());
        while let Some(input) = inputs.pop_front() {
            node.handle(self.now, input);
            node.drain(&mut outputs);
            remote::execute(&mut self.sockets, to, node);
            let port = node.segment_port().expect("a port");
            port.completions.extend(
                port.requests.drain(..).filter_map(|request| wal.execute(request).expect("the disk works")),
            );
            inputs.extend((!port.completions.is_empty()).then_some(Input::Wake));
            for output in outputs.drain(..) {
                match output {
                    Output::Persist { write, records, .. } => {
                        self.record_bytes += records.iter().map(|record| record.body.len()).sum::<usize>();
                        wal.append(&records).and_then(|()| wal.sync()).expect("the disk works");
                        if self.sync_time.contains_key(&to.0) {
                            self.unsynced.push((to, self.now, write));
                        } else {
                            inputs.push_back(Input::Persisted { write });
                        }
                    }
                    Output::Snapshot(snapshot) => {
                        wal.store_snapshot(&snapshot).expect("the disk works");
                        inputs.push_back(Input::SnapshotStored { upto: snapshot.upto });
                    }
                    Output::SendPeer { peer, frame } => self.frames.push_back((to, peer, frame)),
                    Output::Authenticate { conn, .. } => {
                        let decision = Decision::Allowed(Arc::new(self.permissions.clone()));
                        inputs.push_back(Input::Authenticated { conn, decision });
                    }
                    Output::SendClient { conn, bytes } => {
                        inputs.push_back(Input::ClientSent { conn, bytes: bytes.len() });
                        self.received.get_mut(&conn).expect("the connection was opened").1.push(bytes);
                    }
                    Output::Event(event) => self.events.push(event),
                    _ => {}
                }
            }
        }
    }

    /// Checks the invariants of every replica.
    pub(crate) fn check(&self) {
        self.nodes.values().flat_map(|(node, _)| node.shard_states()).for_each(|state| state.check());
    }

    pub(crate) fn admin(&mut self, node: u32) -> &mut dyn Admin {
        &mut self.nodes.get_mut(&NodeId(node)).expect("the node is running").0
    }

    /// The reason why node 1 is not ready.
    pub(crate) fn why_unready(&self) -> Option<String> {
        self.health(1).why_unready()
    }

    /// Runs a command at the running node with the lowest ID.
    pub(crate) fn execute(&mut self, command: Command) -> Result<Outcome, AdminError> {
        let (node, now) = (*self.nodes.keys().next().expect("a node is running"), self.now);
        let request = self.admin(node.0).submit(now, command);
        self.input(node, Input::Wake);
        self.settle();
        for _ in 0..100 {
            if let Some((_, outcome)) =
                self.admin(node.0).take_outcomes().into_iter().find(|(of, _)| *of == request)
            {
                return outcome;
            }
            self.advance(TICK);
        }
        Err(AdminError::Undecided)
    }

    pub(crate) fn backup(&mut self) -> Vec<u8> {
        let (mut file, id) = (Cursor::new(Vec::new()), self.now.as_millis());
        let summary =
            complete(backup::take(self, &mut file, id, "test".to_owned())).expect("the backup succeeds");
        file.get_mut().truncate(summary.bytes as usize);
        file.into_inner()
    }

    pub(crate) fn restore(&mut self, file: &[u8]) -> Result<Restored, BackupError> {
        let result = complete(backup::restore(self, Cursor::new(file)));
        self.check();
        result
    }

    /// Sends CONNECT to the nodes in turn, and returns the reason and Session Present.
    pub(crate) fn connect_with(&mut self, connect: Connect) -> (ConnId, ReasonCode, bool) {
        let node = self.nodes.keys().cycle().nth(self.received.len() + 1).expect("a node is running");
        self.connect_at(node.0, connect)
    }

    /// Sends CONNECT without waiting for the answer.
    pub(crate) fn open_at(&mut self, node: u32, connect: Connect) -> ConnId {
        let (conn, node) = (ConnId(self.received.len() as u64 + 1), NodeId(node));
        self.received.insert(conn, (node, Framer::new(1 << 24)));
        self.input(node, Input::ClientOpened { conn, peer: String::new() });
        self.send(conn, Packet::Connect(Box::new(connect)));
        conn
    }

    pub(crate) fn connect_at(&mut self, node: u32, connect: Connect) -> (ConnId, ReasonCode, bool) {
        let conn = self.open_at(node, connect);
        match self.next(conn) {
            Some(Packet::ConnAck(ack)) => (conn, ack.reason, ack.session_present),
            other => panic!("expected CONNACK, got {other:?}"),
        }
    }

    /// Connects to a durable session, which must exist if and only if `is_present`.
    pub(crate) fn connect(&mut self, client_id: &str, is_present: bool) -> ConnId {
        let (conn, reason, present) = self.connect_with(durable(client_id));
        assert_eq!((reason, present), (ReasonCode::Success, is_present), "CONNACK for {client_id}");
        conn
    }

    pub(crate) fn send(&mut self, conn: ConnId, packet: Packet) {
        self.send_together(vec![(conn, packet)]);
    }

    /// Sends all packets before any frame travels between the nodes.
    pub(crate) fn send_together(&mut self, packets: Vec<(ConnId, Packet)>) {
        for (conn, packet) in packets {
            let mut bytes = BytesMut::new();
            encode(self.version, &packet, &mut bytes);
            self.input(self.received[&conn].0, Input::ClientBytes { conn, bytes: bytes.freeze() });
        }
        self.settle();
    }

    /// The next packet that the client receives within a second.
    pub(crate) fn next(&mut self, conn: ConnId) -> Option<Packet> {
        for _ in 0..10 {
            let framer = &mut self.received.get_mut(&conn).expect("the connection was opened").1;
            if let Some(frame) = framer.next_frame().expect("the broker frames its packets") {
                return Some(decode(self.version, frame).expect("the broker's packets are valid"));
            }
            self.advance(TICK);
        }
        None
    }

    pub(crate) fn hang_up(&mut self, conn: ConnId) {
        self.input(self.received[&conn].0, Input::ClientClosed { conn });
        self.settle();
    }

    pub(crate) fn subscribe(&mut self, conn: ConnId, filter: &str) {
        self.send(conn, subscription(filter));
        assert!(matches!(self.next(conn), Some(Packet::SubAck(_))), "SUBACK for {filter}");
    }

    /// Creates a disconnected session with a subscription.
    pub(crate) fn add_absent_subscriber(&mut self, client_id: &str, filter: &str) {
        let conn = self.connect(client_id, false);
        self.subscribe(conn, filter);
        self.hang_up(conn);
    }

    /// Publishes with QoS 1, and waits for the acknowledgement.
    pub(crate) fn publish(&mut self, conn: ConnId, publish: Publish) {
        self.send(conn, Packet::Publish(Publish { qos: QoS::AtLeastOnce, id: Some(id(1)), ..publish }));
        assert!(matches!(self.next(conn), Some(Packet::PubAck(ack)) if !ack.reason.is_error()));
    }

    /// Acknowledges all deliveries, and returns them.
    pub(crate) fn drain(&mut self, conn: ConnId) -> Vec<Publish> {
        let mut delivered = Vec::new();
        while let Some(packet) = self.next(conn) {
            match packet {
                Packet::Publish(publish) => {
                    let answer =
                        if publish.qos == QoS::AtLeastOnce { Packet::PubAck } else { Packet::PubRec };
                    publish.id.into_iter().for_each(|id| self.send(conn, answer(ack(id))));
                    delivered.push(publish);
                }
                Packet::PubRel(release) => self.send(conn, Packet::PubComp(ack(release.id))),
                Packet::SubAck(_) => {}
                other => panic!("unexpected {other:?}"),
            }
        }
        delivered
    }

    /// Resumes a session, and returns the sorted payloads that it receives.
    pub(crate) fn payloads_of(&mut self, client_id: &str) -> Vec<String> {
        let conn = self.connect(client_id, true);
        let mut payloads: Vec<String> = self.drain(conn).iter().map(payload).collect();
        payloads.sort();
        payloads
    }

    pub(crate) fn disk(&mut self, node: u32) -> &mut MemoryDisk {
        self.nodes.get_mut(&NodeId(node)).expect("the node is running").1.disk_mut()
    }
}

impl Cluster for Testbed {
    async fn call(&mut self, request: BackupRequest) -> Result<BackupResponse, CallError> {
        self.calls_left = self.calls_left.checked_sub(1).ok_or(CallError::Fatal("interrupted".to_owned()))?;
        self.calls += 1;
        match self.execute(Command::Backup(request)).map_err(CallError::Node)? {
            _ if self.calls.is_multiple_of(self.loses_every) => Err(CallError::Connection("lost".to_owned())),
            Outcome::Backup(response) => Ok(response),
            other => panic!("unexpected {other:?}"),
        }
    }

    async fn export_settings(&mut self) -> Result<SettingsEntries, CallError> {
        let (node, _) = self.nodes.values().next().expect("a node is running");
        Ok(node.settings().iter().map(|(key, value)| (key.to_owned(), value.clone())).collect())
    }

    async fn import_settings(&mut self, entries: SettingsEntries) -> Result<(), CallError> {
        let entries = entries.into_iter().map(|(key, value)| (key, Some(value))).collect();
        let change = SettingsChange { expected_revision: None, entries };
        self.execute(Command::ChangeSettings(change)).map(drop).map_err(CallError::Node)
    }

    async fn back_off(&mut self, _: &CallError, failures: u32) -> bool {
        self.advance(TICK);
        failures < 20
    }

    fn wall(&self) -> WallTime {
        self.start + self.now.saturating_since(Instant::ZERO)
    }
}

/// Runs a future that never waits.
fn complete<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the testbed answers every call at once"),
    }
}
