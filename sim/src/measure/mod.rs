//! Runs that measure performance. Computation takes time in them, and clients are located at sites.
//!
//! They skip the state monitor and the core's audits.

mod link_queue;
mod traffic;
mod wan;

pub use link_queue::ScenarioClock;
pub use traffic::{LinkBytes, PacketStream, SiteNetwork};
pub use wan::{SiteLink, Wan};

use crate::history::{ClientIndex, QoS};
use crate::scenario::PublishSpec;
use broker_core::extension::RoutingOptions;
use broker_core::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The settings of a performance measurement that a scenario cannot express, such as CPU costs.
#[derive(Clone, Debug, Default)]
pub struct MeasurementEnvironment {
    /// The processor of each node. Without one, computation takes no time.
    pub cpu: Option<CpuModel>,
    /// Makes the processors pay for TLS and passwords.
    pub security: Option<SecurityCosts>,
    /// Replaces Raft's minimum election timeout, in ticks of 100 ms. It must be at least 3.
    pub election_ticks: Option<usize>,
    /// The location of nodes and clients.
    pub wan: Wan,
    /// The `[routing]` section of each node.
    pub routing: RoutingOptions,
    /// Closed-loop load: maps a subscriber to a publisher and a message, which that publisher sends each time
    /// the subscriber receives a delivery.
    pub closed_loop: BTreeMap<ClientIndex, (ClientIndex, PublishSpec)>,
    /// The clients that imitate a real library.
    pub libraries: BTreeMap<ClientIndex, ClientLibrary>,
}

/// How a real client library differs from the simulator's own client.
///
/// Each library pings after a whole keep-alive, backs off without jitter, and queues any number of
/// publishes. Its application tries the next node after each lost connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientLibrary {
    /// Whether it pings once in each keep-alive period, even if other packets flow.
    pub pings_periodically: bool,
    /// How long it waits for PINGRESP, in percent of the keep-alive.
    pub ping_timeout_percent: u16,
    /// For each QoS, whether it accepts a workload's publish while it has no connection.
    pub buffers_qos: [bool; 3],
    /// Whether it resends unacknowledged publishes even if the session has ended.
    pub resends_without_session: bool,
}

/// One processor core, which runs all threads of a node.
#[derive(Clone, Debug)]
pub struct CpuModel {
    /// The CPU time of each operation, in microseconds.
    pub costs_us: PerCpuOperation,
    /// The CPU time that a node gets in each period, and that period, as in a Linux cgroup.
    pub quota: Option<(Duration, Duration)>,
    /// The time from which operations cost CPU time.
    pub charged_from: Instant,
    /// The measurement window: CPU operations and [`RunStats::frames`](crate::RunStats::frames) count only
    /// within it.
    pub counted: Range<Instant>,
}

/// The additional CPU time, in microseconds, if all connections use TLS and each client has a password.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SecurityCosts {
    /// A full TLS handshake with a client.
    pub handshake_us: f64,
    /// The encryption or decryption for one socket call.
    pub socket_call_us: f64,
    /// A password check with Argon2id.
    pub first_login_us: f64,
    /// A password check that the cluster's cache answers.
    pub cached_login_us: f64,
    /// Earlier handshakes and logins are free. They stand for clients that connected long ago.
    pub logins_charged_from: Instant,
}

/// A count or a cost for each kind of operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PerCpuOperation {
    /// Iterations of the node's event loop.
    pub turns: f64,
    /// Socket reads and writes. Each socket has at most one read and one write per event loop iteration.
    pub socket_calls: f64,
    /// MQTT packets from and to clients.
    pub packets: f64,
    /// Frames from and to other nodes.
    pub frames: f64,
    /// Log entries that a replica applies.
    pub entries: f64,
    /// Syncs of the log.
    pub syncs: f64,
    /// Updates of a durable session's queue on a replica. Messages that are delivered together share one.
    pub queues: f64,
    /// MQTT packets in the frames between federated nodes.
    pub forwards: f64,
}

impl PerCpuOperation {
    /// The number of kinds of operations, which is the number of fields of [`PerCpuOperation`].
    pub const KINDS: usize = 8;

    /// The value for each kind of operation, in the order in which the fields are declared.
    pub fn to_array(self) -> [f64; Self::KINDS] {
        let PerCpuOperation { turns, socket_calls, packets, frames, entries, syncs, queues, forwards } = self;
        [turns, socket_calls, packets, frames, entries, syncs, queues, forwards]
    }

    /// The inverse of [`PerCpuOperation::to_array`].
    pub fn from_array(values: [f64; Self::KINDS]) -> Self {
        let [turns, socket_calls, packets, frames, entries, syncs, queues, forwards] = values;
        PerCpuOperation { turns, socket_calls, packets, frames, entries, syncs, queues, forwards }
    }

    /// The CPU time of these operations, in microseconds.
    pub fn cost_us(self, costs_us: PerCpuOperation) -> f64 {
        self.to_array().iter().zip(costs_us.to_array()).map(|(count, cost)| count * cost).sum()
    }
}

impl std::ops::Add for PerCpuOperation {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        PerCpuOperation::from_array(std::array::from_fn(|kind| {
            self.to_array()[kind] + other.to_array()[kind]
        }))
    }
}

/// A message that an application produced. Its client may send it later, or never.
#[derive(Clone, Copy, Debug)]
pub struct SentReading {
    /// The publisher.
    pub client: ClientIndex,
    /// The publisher's sequence number for the message. `None` if the client's buffer was full.
    pub number: Option<u32>,
    /// When the application produced the message.
    pub at: Instant,
    /// The QoS of the publish.
    pub qos: QoS,
    /// Whether the client was connected or trying to connect.
    pub is_online: bool,
}

/// The observations of a measured run, in addition to its history.
#[derive(Clone, Debug, Default)]
pub struct Measurements {
    /// All messages that the clients' applications produced, in chronological order.
    pub readings: Vec<SentReading>,
    /// The counts of each node's CPU-consuming operations, in the order of the topology.
    pub operations: Vec<PerCpuOperation>,
    /// The CPU time of each node in each second of the run, up to its last busy one. It includes
    /// [`SecurityCosts`].
    pub cpu_time: Vec<Vec<Duration>>,
    /// The bytes that each site has sent to each other site.
    pub traffic: BTreeMap<(usize, usize), LinkBytes>,
}
