//! An in-memory deployment without faults or latency, which counts the work of its nodes.
//!
//! The caller sends packets and calls [`Testbed::settle`], which runs the nodes until nothing is in
//! flight. The clock moves only in [`Testbed::advance_to`] and [`Testbed::restart`].

use broker_core::auth::{Decision, Permissions};
use broker_core::broker::{self, Node};
use broker_core::codec::{Framer, PACKET_BYTES_MAX, Packet, Version, decode, encode};
use broker_core::ids::{ConnId, NodeId, WriteId};
use broker_core::internal::base::rng::Rng;
use broker_core::internal::inspect::StateView;
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::Member;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::Recovered;
use broker_core::{Broker, ClusterSetup, Durability, FeatureLevel, Input, Output, Setup};
use bytes::BytesMut;
use sim::scenario::Architecture;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Upper bound on the duration of a start or restart, including the elections.
pub(super) const RESTART_MAX: Duration = Duration::from_secs(9);
/// The time for which a restarted node is down.
const DOWNTIME: Duration = Duration::from_millis(700);
/// The interval at which a start or stop is polled for completion.
const POLL: Duration = Duration::from_millis(100);
/// More turns than this at one instant are a livelock.
const TURNS_MAX: u64 = 2_000_000;
const WALL_AT_START: WallTime = WallTime::from_millis(1_700_000_000_000);

#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) architecture: Architecture,
    pub(super) nodes: usize,
    pub(super) limits: Limits,
    pub(super) snapshot_log_bytes: u64,
    pub(super) seed: u64,
    /// Whether the seed picks the next node and the size of its turn. Otherwise the nodes take
    /// turns, and handle all their queued inputs.
    pub(super) shuffle: bool,
}

/// An event on a client's connection.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) at: Instant,
    pub(super) conn: ConnId,
    /// A packet and its size on the wire, or `None` if the broker closed the connection.
    pub(super) packet: Option<(Packet, usize)>,
}

/// The work of all nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub(super) turns: u64,
    pub(super) records: u64,
    pub(super) record_bytes: u64,
    pub(super) frames: u64,
    pub(super) frame_bytes: u64,
    pub(super) client_bytes: u64,
}

#[derive(Default)]
struct Host {
    node: Option<Node>,
    disk: Recovered,
    inputs: VecDeque<Input>,
    /// The last write that is not urgent. It completes when nothing else is left to do.
    lazy_write: Option<WriteId>,
}

struct Socket {
    host: usize,
    version: Version,
    framer: Framer,
}

pub(super) struct Testbed {
    config: Config,
    hosts: Vec<Host>,
    sockets: BTreeMap<ConnId, Socket>,
    last_conn: u64,
    rng: Rng,
    now: Instant,
    pub(super) observations: Vec<Observation>,
    pub(super) work: Work,
}

impl Testbed {
    /// Starts all nodes, and waits until they serve.
    pub(super) fn start(config: Config) -> Self {
        let mut testbed = Testbed {
            hosts: (0..config.nodes).map(|_| Host::default()).collect(),
            sockets: BTreeMap::new(),
            last_conn: 0,
            rng: Rng::from_seed(config.seed),
            now: Instant::ZERO,
            observations: Vec::new(),
            work: Work::default(),
            config,
        };
        (0..testbed.hosts.len()).for_each(|host| testbed.open_node(host));
        testbed.wait_until_ready(Instant::ZERO);
        testbed
    }

    pub(super) fn now(&self) -> Instant {
        self.now
    }

    /// The running nodes.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.hosts.iter().enumerate().filter_map(|(index, host)| Some((node_id(index), host.node.as_ref()?)))
    }

    /// Opens a client connection to the node with index `host`.
    pub(super) fn open(&mut self, host: usize, version: Version) -> ConnId {
        self.last_conn += 1;
        let conn = ConnId(self.last_conn);
        self.sockets.insert(conn, Socket { host, version, framer: Framer::new(PACKET_BYTES_MAX) });
        self.hosts[host].inputs.push_back(Input::ClientOpened { conn, peer: String::new() });
        conn
    }

    /// Sends `packets` in one chunk, unless the broker has closed the connection.
    pub(super) fn send(&mut self, conn: ConnId, packets: &[Packet]) {
        let Some(socket) = self.sockets.get(&conn) else { return };
        let mut bytes = BytesMut::new();
        packets.iter().for_each(|packet| encode(socket.version, packet, &mut bytes));
        self.hosts[socket.host].inputs.push_back(Input::ClientBytes { conn, bytes: bytes.freeze() });
    }

    /// Closes a connection from the client's side.
    pub(super) fn close(&mut self, conn: ConnId) {
        if let Some(socket) = self.sockets.remove(&conn) {
            self.hosts[socket.host].inputs.push_back(Input::ClientClosed { conn });
        }
    }

    /// Runs the nodes until no input, write or due timer is left.
    pub(super) fn settle(&mut self) {
        let count = self.hosts.len();
        let mut first = 0;
        for _ in 0..TURNS_MAX {
            if self.config.shuffle {
                first = self.rng.below(count as u64) as usize;
            }
            let mut hosts = (0..count).map(|offset| (first + offset) % count);
            if let Some(host) = hosts.find(|host| !self.hosts[*host].inputs.is_empty()) {
                self.turn(host);
                first = host + 1;
            } else if !self.queue_background_inputs() {
                return;
            }
        }
        panic!("livelock: the nodes are still busy after {TURNS_MAX} turns at one instant");
    }

    /// Moves the clock to `end`, and fires each timer at its deadline.
    pub(super) fn advance_to(&mut self, end: Instant) {
        self.settle();
        while self.now < end {
            let deadlines = self.hosts.iter().filter_map(|host| host.node.as_ref()?.deadline());
            self.now = deadlines.map(|(at, _)| at).fold(end, Instant::min);
            self.settle();
        }
    }

    /// Stops `hosts` in an orderly way, starts them from their disks, and waits until all nodes serve.
    pub(super) fn restart(&mut self, hosts: &[usize]) {
        let began = self.now;
        hosts.iter().for_each(|host| self.hosts[*host].inputs.push_back(Input::Shutdown));
        self.settle();
        while !hosts.iter().all(|host| self.hosts[*host].node.as_ref().is_some_and(Node::may_stop)) {
            assert!(self.now < began + RESTART_MAX, "a node does not finish its shutdown");
            self.advance_to(self.now + POLL);
        }
        hosts.iter().for_each(|host| self.hosts[*host].node = None);
        for other in self.running() {
            let links = hosts.iter().map(|host| Input::PeerDown { peer: node_id(*host) });
            self.hosts[other].inputs.extend(links);
        }
        self.advance_to(self.now + DOWNTIME);
        hosts.iter().for_each(|host| self.open_node(*host));
        self.wait_until_ready(began);
    }

    fn running(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].node.is_some()).collect()
    }

    fn open_node(&mut self, host: usize) {
        let founders = (0..self.hosts.len()).map(node_id).map(|node| (node, Member::plain(node, "")));
        let cluster = |shards, replicas| ClusterSetup {
            founders: founders.clone().collect(),
            shards,
            replicas,
            groups: GroupLimits::default(),
        };
        let setup = Setup {
            node: node_id(host),
            seed: self.rng.next_u64(),
            limits: self.config.limits.clone(),
            durability: Durability::Sync,
            snapshot_log_bytes: self.config.snapshot_log_bytes,
            report_every: None,
            wall: self.wall(),
            cluster: match self.config.architecture {
                Architecture::Centralized => None,
                Architecture::Ownership { shards, replicas } => Some(cluster(shards, replicas)),
                Architecture::Federated(_) => Some(cluster(1, 1)),
            },
        };
        let disk = self.hosts[host].disk.clone();
        let node = match self.config.architecture {
            Architecture::Federated(federation) => broker::open_federated(federation, setup, disk, self.now),
            Architecture::Centralized | Architecture::Ownership { .. } => broker::open(setup, disk, self.now),
        };
        self.hosts[host].inputs.push_back(Input::Wake);
        for other in self.running() {
            self.hosts[host].inputs.push_back(Input::PeerUp { peer: node_id(other) });
            self.hosts[other].inputs.push_back(Input::PeerUp { peer: node_id(host) });
        }
        self.hosts[host].node = Some(node.unwrap_or_else(|error| panic!("a node refuses its data: {error}")));
    }

    fn wait_until_ready(&mut self, began: Instant) {
        let is_ready = |host: &Host| {
            let view = host.node.as_ref().and_then(Node::view);
            view.is_some_and(|view| view.shards().iter().all(|shard| shard.leader.is_some()))
        };
        self.settle();
        while !self.hosts.iter().all(is_ready) {
            assert!(self.now + POLL * 5 < began + RESTART_MAX, "a shard has no leader after a start");
            self.advance_to(self.now + POLL);
        }
        // Two heartbeat intervals, in which the nodes exchange their status and feature levels.
        self.advance_to(self.now + POLL * 4);
        while !self.is_at_newest_level() {
            assert!(self.now + POLL < began + RESTART_MAX, "a shard stays below the newest feature level");
            self.advance_to(self.now + POLL);
        }
    }

    /// Whether every shard has committed the newest feature level, which the reference model describes.
    fn is_at_newest_level(&self) -> bool {
        let mut is_raised = BTreeMap::new();
        for internals in self.hosts.iter().filter_map(|host| host.node.as_ref()?.internals()) {
            internals.visit_replicas(&mut |replica| {
                if let StateView::Shard(state) = replica.state {
                    *is_raised.entry(replica.group).or_insert(false) |= state.level() == FeatureLevel::NEWEST;
                }
            });
        }
        is_raised.into_values().all(|is_raised| is_raised)
    }

    fn wall(&self) -> WallTime {
        WALL_AT_START + self.now.saturating_since(Instant::ZERO)
    }

    /// Completes lazy writes and fires due timers. Returns whether there were any.
    fn queue_background_inputs(&mut self) -> bool {
        for host in &mut self.hosts {
            host.inputs.extend(host.lazy_write.take().map(|write| Input::Persisted { write }));
            if host.node.as_ref().and_then(Node::deadline).is_some_and(|(at, _)| at <= self.now) {
                host.inputs.push_back(Input::Wake);
            }
        }
        self.hosts.iter().any(|host| !host.inputs.is_empty())
    }

    fn turn(&mut self, index: usize) {
        let wall = self.wall();
        let host = &mut self.hosts[index];
        let node = host.node.as_mut().expect("only running nodes get inputs");
        let queued = host.inputs.len();
        let count = if self.config.shuffle { self.rng.between(1, queued as u64) as usize } else { queued };
        host.inputs.drain(..count).for_each(|input| node.handle(self.now, input));
        node.set_wall(self.now, wall);
        let mut outputs = Vec::new();
        node.drain(&mut outputs);
        self.work.turns += 1;
        outputs.into_iter().for_each(|output| self.execute(index, output));
    }

    fn execute(&mut self, index: usize, output: Output) {
        let (host, at) = (&mut self.hosts[index], self.now);
        match output {
            Output::SendClient { conn, bytes } => {
                let Some(socket) = self.sockets.get_mut(&conn) else { return };
                self.work.client_bytes += bytes.len() as u64;
                host.inputs.push_back(Input::ClientSent { conn, bytes: bytes.len() });
                socket.framer.push(bytes);
                while let Some(frame) = socket.framer.next_frame().expect("the broker sends whole packets") {
                    let size = frame.packet_bytes();
                    let packet = decode(socket.version, frame).expect("the broker sends valid packets");
                    self.observations.push(Observation { at, conn, packet: Some((packet, size)) });
                }
            }
            Output::CloseClient { conn } => {
                let closed = self.sockets.remove(&conn);
                self.observations.extend(closed.map(|_| Observation { at, conn, packet: None }));
            }
            Output::Authenticate { conn, .. } => {
                let decision = Decision::Allowed(Arc::new(Permissions::all()));
                host.inputs.push_back(Input::Authenticated { conn, decision });
            }
            Output::Persist { write, records, urgent } => {
                self.work.records += records.len() as u64;
                self.work.record_bytes += records.iter().map(|record| record.body.len() as u64).sum::<u64>();
                host.disk.records.extend(records);
                host.lazy_write = (!urgent).then_some(write);
                host.inputs.extend(urgent.then_some(Input::Persisted { write }));
            }
            Output::Snapshot(snapshot) => {
                self.work.record_bytes += snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
                host.inputs.push_back(Input::SnapshotStored { upto: snapshot.upto });
                host.disk.records.retain(|record| record.lsn > snapshot.upto);
                host.disk.snapshot = Some(snapshot);
            }
            Output::SendPeer { peer, frame } => {
                self.work.frames += 1;
                self.work.frame_bytes += frame.len() as u64;
                let recipient = &mut self.hosts[peer.0 as usize - 1];
                if recipient.node.is_some() {
                    recipient.inputs.push_back(Input::PeerFrame { peer: node_id(index), frame });
                }
            }
            // Clients send bounded batches, which count as already read when reading is paused.
            Output::ReadClient { .. }
            | Output::Members { .. }
            | Output::MembersChanged { .. }
            | Output::Event(_) => {}
        }
    }
}

fn node_id(host: usize) -> NodeId {
    NodeId(host as u32 + 1)
}
