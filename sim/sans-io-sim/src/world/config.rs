//! The parameters of one run.

use crate::fault::ScheduledFault;
use crate::net::LinkConfig;
use crate::rng::RandomRange;
use crate::time::{Duration, Instant};

/// All inputs of a simulation run, apart from the system under test.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SimConfig {
    /// The seed of all random streams.
    pub seed: u64,
    /// The nodes.
    pub nodes: Vec<NodeConfig>,
    /// The network between nodes.
    pub network: NetworkConfig,
    /// The number of clients that can open streams.
    pub clients: usize,
    /// The one-way latency between a client and a node, in microseconds.
    pub client_latency_us: RandomRange,
    /// The program version that a node runs when no [`Fault::Upgrade`](crate::fault::Fault::Upgrade)
    /// is pending for it.
    pub version: u32,
    /// The faults.
    pub faults: Vec<ScheduledFault>,
    /// The time at which all faults end and all nodes restart. No fault starts later.
    pub heal_at: Instant,
    /// The run ends at this time at the latest.
    pub end_at: Instant,
    /// The run ends as a livelock after this many trace events.
    pub trace_events_max: u64,
    /// The run ends as a livelock if it averages more events in a simulated second.
    pub events_per_second_max: u64,
    /// A time and a seed: from that time on, all random streams are reseeded with that seed.
    pub reseed: Option<(Instant, u64)>,
    /// Whether to keep the events of the trace, and not only their hash.
    pub keep_trace: bool,
    /// Whether to keep the injection points that the run reaches.
    pub keep_points: bool,
    /// Whether processes recover after `System::start` has returned. A crash in recovery then stays armed.
    pub(crate) recovers_after_start: bool,
}

impl SimConfig {
    /// The configuration for `nodes` linked nodes and no faults. The fault period ends after 10 s, and the
    /// run after 20 s.
    pub fn new(seed: u64, nodes: usize) -> Self {
        SimConfig {
            seed,
            nodes: (0..nodes).map(|node| NodeConfig::new(format!("node {node}"))).collect(),
            network: NetworkConfig::default(),
            clients: 0,
            client_latency_us: RandomRange { min: 50, max: 1_000 },
            version: 0,
            faults: Vec::new(),
            heal_at: Instant::from_millis(10_000),
            end_at: Instant::from_millis(20_000),
            trace_events_max: u64::MAX,
            events_per_second_max: 100_000,
            reseed: None,
            keep_trace: false,
            keep_points: false,
            recovers_after_start: false,
        }
    }
}

/// The parameters of one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeConfig {
    /// The name of the node's random stream. It must be unique.
    pub name: String,
    /// The wall clock at time zero, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The time that a supervisor takes to restart a process that has failed.
    pub restart_delay: Duration,
}

impl NodeConfig {
    /// A node whose supervisor restarts it after 100 ms.
    pub fn new(name: String) -> Self {
        NodeConfig { name, wall_ms: 1_800_000_000_000, restart_delay: Duration::from_millis(100) }
    }
}

/// The network between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NetworkConfig {
    /// Each pair of nodes has a link like a TCP connection: messages arrive in order until the link is
    /// lost, and a lost link is dialled again.
    Links(LinkConfig),
    /// Like UDP: a message can be lost, duplicated or reordered.
    Datagrams,
    /// Nodes cannot reach each other.
    None,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        NetworkConfig::Links(LinkConfig::default())
    }
}
