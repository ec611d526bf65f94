//! An in-memory driver of the broker core: nodes, their disks and links, a clock and MQTT clients.
//!
//! A test scripts every step, and nothing fails or takes time unless the test says so. For random faults,
//! use the simulator. Nodes are numbered from 1.
//!
//! ```text
//! use quorate_testbed::prelude::*;
//!
//! let mut bed = Testbed::with(THREE, |config| config.limits.queue_messages_max = 10);
//! bed.add_absent_subscriber("logger", "lab/#");
//! let sensor = bed.connect_at(2, clean("sensor"));
//! bed.publish(sensor, message("lab/heat", "21.5"));
//! bed.kill(1);
//! bed.advance(Duration::from_secs(5));
//! assert_eq!(bed.payloads_of("logger"), ["21.5"]);
//! ```

mod admin;
pub mod bridge;
mod clients;
mod config;
mod connections;
mod disk;
pub mod length;
mod memory_disk;
pub mod network;
mod nodes;
pub mod packets;
pub mod prelude;
mod schedule;
mod slow_links;

pub use config::{ClusterSize, Config, DiskContents, FIVE, NodeScheduling, SINGLE, START, THREE};
pub use memory_disk::MemoryDisk;
pub use schedule::TICK;

use broker_core::auth::{Credentials, Permissions};
use broker_core::codec::Packet;
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant, WallTime};
use std::collections::BTreeMap;

/// A standalone node or a cluster, with its clients.
pub struct Testbed {
    /// The configuration. A change applies to the nodes that start afterwards.
    pub config: Config,
    /// The monotonic clock. Setting it wakes no node, unlike [`Testbed::advance`].
    pub now: Instant,
    /// The permissions of the clients that connect from now on.
    pub permissions: Permissions,
    /// The frames in flight, and the faults of links.
    pub network: network::TestNetwork,
    /// The write latency of each node with a slow disk. A write completes at the next tick or timer after it.
    pub write_latency: BTreeMap<u32, Duration>,
    /// How long the writes that are not urgent wait for an urgent one.
    pub sync_delay: Duration,
    /// The number of syncs of each node, without those that a test requests.
    pub syncs: BTreeMap<u32, u32>,
    /// The seconds by which the wall clock of a node is ahead of [`Testbed::wall`].
    pub clock_errors_s: BTreeMap<u32, i64>,
    /// The faults of the connection that a backup or a restore uses.
    pub backup_calls: admin::BackupCallFaults,
    /// The source of the choices of [`NodeScheduling::Shuffled`].
    pub rng: Rng,
    /// The events of all nodes.
    pub events: Vec<NodeEvent>,
    /// If set, all packets and events are appended here, in place of the clients' inboxes and `events`.
    pub transcript: Option<Vec<(Instant, TestbedEvent)>>,
    /// The counters of event-loop turns and I/O, summed over all nodes.
    pub work: WorkCounters,
    hosts: Vec<nodes::TestHost>,
    connections: connections::TestConnections,
    bridge_sockets: Vec<bridge::BridgeSocket>,
}

/// An event that a node has reported.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeEvent {
    /// The time of the report.
    pub at: Instant,
    /// The reporting node.
    pub node: u32,
    /// The event.
    pub event: Event,
}

/// An entry of [`Testbed::transcript`].
#[derive(Debug)]
pub enum TestbedEvent {
    /// A client received a packet with this size on the wire.
    Packet(ConnId, Packet, usize),
    /// The broker closed a connection.
    Closed(ConnId),
    /// The broker resumed (`true`) or paused reading from a connection.
    Reading(ConnId, bool),
    /// The broker asked whether a client may connect.
    Authenticate(Credentials),
    /// A node reported an event.
    Event(Event),
}

/// Counters of turns and I/O.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkCounters {
    /// Event-loop turns.
    pub turns: u64,
    /// WAL records.
    pub records: u64,
    /// The bytes of WAL records and snapshots.
    pub record_bytes: u64,
    /// The frames sent to peers.
    pub frames: u64,
    /// The bytes of those frames.
    pub frame_bytes: u64,
    /// The bytes sent to clients.
    pub client_bytes: u64,
}

impl Testbed {
    /// Starts all nodes with the default configuration, and waits for their elections.
    pub fn new(shape: ClusterSize) -> Self {
        Testbed::with(shape, |_| {})
    }

    /// Like [`Testbed::new`], after `configure` has changed the configuration.
    pub fn with(shape: ClusterSize, configure: impl FnOnce(&mut Config)) -> Self {
        let mut bed = Testbed::stopped(Config::new(shape));
        configure(&mut bed.config);
        bed.restart();
        bed
    }

    /// Like [`Testbed::with`], and waits until the shards have their preferred leaders.
    pub fn balanced(shape: ClusterSize, configure: impl FnOnce(&mut Config)) -> Self {
        let mut bed = Testbed::with(shape, configure);
        bed.advance(Duration::from_secs(20));
        bed
    }

    /// A testbed in which no node is running yet.
    pub fn stopped(config: Config) -> Self {
        Testbed {
            now: Instant::ZERO,
            permissions: Permissions::all(),
            network: Default::default(),
            write_latency: BTreeMap::new(),
            sync_delay: Duration::ZERO,
            syncs: BTreeMap::new(),
            clock_errors_s: BTreeMap::new(),
            backup_calls: Default::default(),
            rng: Rng::from_seed(config.seed),
            events: Vec::new(),
            transcript: None,
            work: WorkCounters::default(),
            hosts: Vec::new(),
            connections: Default::default(),
            bridge_sockets: Vec::new(),
            config,
        }
    }

    /// The correct wall-clock time.
    pub fn wall(&self) -> WallTime {
        self.config.wall_at_zero + self.now.saturating_since(Instant::ZERO)
    }

    /// The number of matching events.
    pub fn count_events(&self, matches: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|reported| matches(&reported.event)).count()
    }

    /// Whether any node has reported a matching event.
    pub fn has_event(&self, matches: impl Fn(&Event) -> bool) -> bool {
        self.count_events(matches) > 0
    }

    fn wall_of(&self, node: u32) -> WallTime {
        let error_ms = self.clock_errors_s.get(&node).map_or(0, |seconds| seconds * 1_000);
        WallTime::from_millis(self.wall().as_millis().saturating_add_signed(error_ms))
    }

    fn observe(&mut self, node: u32, observed: TestbedEvent) {
        match (&mut self.transcript, observed) {
            (Some(transcript), observed) => transcript.push((self.now, observed)),
            (None, TestbedEvent::Packet(conn, packet, _)) => {
                self.connections.get(conn).inbox.push_back(packet);
            }
            (None, TestbedEvent::Reading(conn, on)) => self.connections.get(conn).is_read_paused = !on,
            (None, TestbedEvent::Event(event)) => self.events.push(NodeEvent { at: self.now, node, event }),
            (None, TestbedEvent::Closed(_) | TestbedEvent::Authenticate(_)) => {}
        }
    }
}
