//! The history of a run, as its clients observed it. It is the only input of the checkers.
//!
//! These types are the MQTT view of the engine's history, [`sans_io_sim::world::WorldHistory`]. The
//! engine records the run, and its entries are converted into [`Record`]s when the run ends.
//!
//! Records are in chronological order. A packet counts as received when the client *processed* it.
//! Bytes that were still in transit, or in the buffer of a client that crashed, are not recorded.
//! The broker's own events have a separate variant, for the few checkers that need recorded
//! reasons.

mod admin;
mod alerts;
mod archive;
mod backup;
mod bridge;
mod display;
mod packet;
mod properties;
mod socket;
mod state_violation;

pub use admin::AdminEvent;
pub use alerts::{AlertEvent, AlertFact, AlertNotification};
pub use archive::{
    ArchiveAnswer, ArchiveCopyStatus, ArchiveEvent, ArchiveExport, ArchivedReading, FileClaim,
    ReportedExcursion, RowChange, ValueFindings, WatchRule,
};
pub use backup::{BackupEvent, DamagedRange, ReportedLosses, RestoreRun, SalvageReport};
pub use bridge::{BridgeEvent, DeadLetterAction};
pub use display::group_name;
pub use packet::{
    Ack, AckReasons, ConnAck, Connect, Disconnect, MessageId, Packet, Publish, QoS, Subscribe, Subscription,
    Unsubscribe, Version, Will,
};
pub use sans_io_sim::fault::FaultId;
pub use socket::SocketTimes;
pub use state_violation::{StateInvariant, StateViolation};

use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use broker_core::view::health::Health;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// How often the simulator asks a running node for its health.
pub const HEALTH_SAMPLE_PERIOD: Duration = Duration::from_millis(500);

/// A client of the scenario, identified by its position in `Scenario::clients`. Several clients may
/// share one MQTT client identifier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientIndex(pub u32);

impl ClientIndex {
    /// The client's number as an index into the scenario's list of clients.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for ClientIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// The history of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct History {
    /// The records, in chronological order.
    pub records: Vec<Record>,
}

/// A timestamped event.
#[derive(Clone, Debug, Serialize)]
pub struct Record {
    /// The time of the event on the simulator's global clock. Clients and the network follow that clock, but
    /// a node's own clock may run at another rate.
    pub at: Instant,
    /// The event.
    #[serde(rename = "what")]
    pub kind: EventKind,
}

/// A history event. Connection numbers are unique within a run.
#[derive(Clone, Debug, Serialize)]
pub enum EventKind {
    /// A client opened a connection. It has not sent CONNECT yet.
    Opened {
        /// The client.
        client: ClientIndex,
        /// The new connection.
        conn: ConnId,
        /// The node.
        node: NodeId,
    },
    /// A connection ended, as the client saw it.
    Closed {
        /// The client.
        client: ClientIndex,
        /// The connection.
        conn: ConnId,
        /// The party that closed the connection.
        by: ClosedBy,
    },
    /// A client sent a packet: all of its bytes were written to the connection.
    Sent {
        /// The client.
        client: ClientIndex,
        /// The connection.
        conn: ConnId,
        /// The packet.
        packet: Packet,
    },
    /// A client processed a packet. For a PUBLISH, this is the delivery to the client's
    /// application. The exception is a QoS 2 PUBLISH whose identifier has not been released yet:
    /// that is a retransmission, not a second delivery.
    Received {
        /// The client.
        client: ClientIndex,
        /// The connection.
        conn: ConnId,
        /// The packet.
        packet: Packet,
    },
    /// A client's process died. Its operating system resets its connections.
    ClientDown {
        /// The client.
        client: ClientIndex,
        /// Whether the client's session store survives. The store holds the in-flight exchanges of
        /// both directions.
        keeps_session: bool,
    },
    /// A client process restarted after [`EventKind::ClientDown`].
    ClientUp {
        /// The client.
        client: ClientIndex,
    },
    /// A client received bytes that are not a valid packet. This is a broker bug under any fault.
    Undecodable {
        /// The client.
        client: ClientIndex,
        /// The connection.
        conn: ConnId,
        /// The error message of the client's codec.
        why: String,
    },
    /// A fault began.
    FaultStarted {
        /// The fault.
        fault: FaultId,
    },
    /// A fault ended.
    FaultEnded {
        /// The fault.
        fault: FaultId,
    },
    /// A starting node has read its WAL from disk, and does not serve clients yet. The record is the node's
    /// own report, not a client's observation.
    LogRead {
        /// The node.
        node: NodeId,
        /// The number of records after the snapshot.
        records: u64,
        /// Whether the end of the log held torn, unsynced writes, which were discarded.
        torn_tail: bool,
        /// The number of unreadable snapshots. Recovery fell back to an older snapshot.
        unreadable_snapshots: u32,
    },
    /// A node has started or restarted, and serves clients.
    NodeUp {
        /// The node.
        node: NodeId,
    },
    /// A node went down.
    NodeDown {
        /// The node.
        node: NodeId,
        /// The reason.
        why: DownReason,
    },
    /// A node has a link to another node. The node reports this itself.
    PeerUp {
        /// The node.
        node: NodeId,
        /// The other node.
        peer: NodeId,
    },
    /// A node lost its link to another node. The node reports this itself, so there is no record if
    /// the node went down.
    PeerDown {
        /// The node.
        node: NodeId,
        /// The other node.
        peer: NodeId,
    },
    /// A node could not start from its disk, and stays down.
    NodeRefused {
        /// The node.
        node: NodeId,
        /// The node's error message.
        why: String,
    },
    /// The safety phase is over. Every fault has ended, and no new work starts. Clients reconnect
    /// and complete their in-flight exchanges.
    Healed,
    /// The run is over.
    End {
        /// The clients that still had pending work, such as an unacknowledged packet or a
        /// connection that they could not establish. Empty if all clients were quiescent.
        restless: Vec<ClientIndex>,
    },
    /// An internal event of a broker node. Clients cannot observe it, and histories of third-party
    /// brokers have none.
    Broker {
        /// The node.
        node: NodeId,
        /// The event.
        event: Event,
    },
    /// A member's current view of the cluster's feature level and members. Recorded when the member starts,
    /// and at each change.
    Cluster {
        /// The node.
        node: NodeId,
        /// The cluster's feature level.
        level: FeatureLevel,
        /// The members, sorted by node id.
        members: Vec<NodeId>,
    },
    /// The health that a node of a cluster reports from now on. The simulator samples it every
    /// [`HEALTH_SAMPLE_PERIOD`], and records changes.
    Health(Box<Health>),
    /// The simulator found a violated invariant in the nodes' internal state. A run records at most one.
    StateViolation(Box<StateViolation>),
    /// Marks a history from the simulator, whose times are exact: every delay comes from the scenario or from
    /// a timer of the broker. Recorded once, just before [`EventKind::End`].
    ExactTiming,
    /// The progress of the operator's backup.
    Backup(BackupEvent),
    /// A packet arrived on a connection after a later CONNECT with the same client identifier. The client did
    /// not process it.
    Ignored {
        /// The client.
        client: ClientIndex,
        /// The older connection.
        conn: ConnId,
        /// The packet.
        packet: Packet,
    },
    /// An observation by the operator of bridged sites.
    Bridge(BridgeEvent),
    /// An administrative command of the operator, or its result.
    Admin(Box<AdminEvent>),
    /// The disk space that a node has for new messages from now on. Only disks with a limited size have such
    /// records.
    DiskSpace {
        /// The node.
        node: NodeId,
        /// A lower bound on the space, which is low by at most an eighth.
        bytes: u64,
    },
    /// The node's end of each client connection. Only the simulator records this, once, before
    /// [`EventKind::ExactTiming`].
    Sockets(BTreeMap<ConnId, SocketTimes>),
    /// A command for the archive, its result, or an event in a node's store.
    Archive(Box<ArchiveEvent>),
    /// A notification of an alert, or a change of the facts by which it is judged.
    Alert(AlertEvent),
}

/// The party that closed a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClosedBy {
    /// The client closed the connection, with or without a DISCONNECT.
    Client,
    /// The broker closed the connection gracefully: all data that it had sent was delivered.
    Broker,
    /// Neither end closed the connection: it was reset or refused, or one end crashed.
    Network,
}

/// Why a node went down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DownReason {
    /// The process was killed. Writes that the operating system had accepted survive.
    Killed,
    /// The host lost power. Unsynced writes are lost, torn or reordered.
    PowerLost,
    /// A disk call failed, with the node's error message.
    DiskFailed(String),
    /// The broker panicked, with this message. A panic always fails the run.
    Panicked(String),
    /// The node shut down gracefully on request.
    Stopped,
}

impl History {
    /// Adds a record.
    ///
    /// # Panics
    /// If time runs backwards.
    pub fn push(&mut self, at: Instant, kind: EventKind) {
        assert!(
            self.records.last().is_none_or(|last| last.at <= at),
            "history records must be in chronological order"
        );
        self.records.push(Record { at, kind });
    }

    /// The records that concern `client`.
    pub fn of_client(&self, client: ClientIndex) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(move |record| record.kind.client() == Some(client))
    }

    /// The broker's own events. Empty for a third-party broker.
    pub fn events(&self) -> impl Iterator<Item = (Instant, NodeId, &Event)> {
        self.records.iter().filter_map(|record| match &record.kind {
            EventKind::Broker { node, event } => Some((record.at, *node, event)),
            _ => None,
        })
    }
}

impl EventKind {
    /// The client that the record concerns.
    pub fn client(&self) -> Option<ClientIndex> {
        match self {
            EventKind::Opened { client, .. }
            | EventKind::Closed { client, .. }
            | EventKind::Sent { client, .. }
            | EventKind::Received { client, .. }
            | EventKind::Ignored { client, .. }
            | EventKind::ClientDown { client, .. }
            | EventKind::ClientUp { client }
            | EventKind::Undecodable { client, .. } => Some(*client),
            _ => None,
        }
    }

    /// The connection that the record concerns, as the client saw it.
    pub fn conn(&self) -> Option<ConnId> {
        match self {
            EventKind::Opened { conn, .. }
            | EventKind::Closed { conn, .. }
            | EventKind::Sent { conn, .. }
            | EventKind::Received { conn, .. }
            | EventKind::Ignored { conn, .. }
            | EventKind::Undecodable { conn, .. } => Some(*conn),
            _ => None,
        }
    }
}
