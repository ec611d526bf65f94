//! What happened in a run, as its clients saw it. Checkers read nothing else.
//!
//! Records are in the order of time. A packet counts as received when the client *processed* it.
//! Bytes that were still in transit, or in the buffer of a client that crashed, are not recorded.
//! The broker's own events are kept apart, for the few checkers that need recorded reasons.

mod index;
mod line;
mod packet;

pub use index::{Connection, Index, Session};
pub use packet::{
    Ack, ConnAck, Connect, Disconnect, Granted, Packet, Publish, Qos, Subscribe, Subscription, Tag,
    Unsubscribe, Version, Will,
};

use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use broker_core::view::health::Health;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How often the simulator asks a running node for its health.
pub const HEALTH_SAMPLE_PERIOD: Duration = Duration::from_millis(500);

/// A client of the scenario, identified by its position in `Scenario::clients`. Several clients may
/// share one MQTT client identifier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientNo(pub u32);

impl ClientNo {
    /// As an index into the scenario's clients.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for ClientNo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// A fault of the scenario, identified by its id there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FaultId(pub u32);

impl fmt::Display for FaultId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}", self.0)
    }
}

/// A run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct History {
    /// What happened, in the order of time.
    pub records: Vec<Record>,
}

/// One thing that happened.
#[derive(Clone, Debug, Serialize)]
pub struct Record {
    /// When it happened, in world time. Clients and the network follow world time, but a node's own
    /// clock may run at another rate.
    pub at: Instant,
    /// What happened.
    pub what: What,
}

/// Everything that can happen. A connection number is never used again within a run.
#[derive(Clone, Debug, Serialize)]
pub enum What {
    /// A client opened a connection. It has not sent CONNECT yet.
    Opened {
        /// The client.
        client: ClientNo,
        /// The new connection.
        conn: ConnId,
        /// The node.
        node: NodeId,
    },
    /// A connection ended, as the client saw it.
    Closed {
        /// The client.
        client: ClientNo,
        /// The connection.
        conn: ConnId,
        /// Who ended it.
        by: Closer,
    },
    /// A client sent a packet: the network took all of it.
    Sent {
        /// The client.
        client: ClientNo,
        /// The connection.
        conn: ConnId,
        /// The packet.
        packet: Packet,
    },
    /// A client processed a packet. For a PUBLISH, this is the delivery to the client's
    /// application. The exception is a QoS 2 PUBLISH whose identifier the client still remembers:
    /// that is a resend, not a second delivery.
    Received {
        /// The client.
        client: ClientNo,
        /// The connection.
        conn: ConnId,
        /// The packet.
        packet: Packet,
    },
    /// A client's process died. Its operating system resets its connections.
    ClientDown {
        /// The client.
        client: ClientNo,
        /// Whether the client's session store survives. The store holds the unfinished exchanges in
        /// both directions.
        keeps_session: bool,
    },
    /// A client process runs again after [`What::ClientDown`].
    ClientUp {
        /// The client.
        client: ClientNo,
    },
    /// A client read bytes that are not a packet. That is the broker's mistake, whatever the fault.
    Undecodable {
        /// The client.
        client: ClientNo,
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
    /// A node read its log from disk, before it serves clients. The node reports this itself, as
    /// with [`What::Broker`].
    LogRead {
        /// The node.
        node: NodeId,
        /// The number of records after the snapshot.
        records: u64,
        /// Whether the end of the log held torn, unsynced writes, which were discarded.
        torn_tail: bool,
        /// The number of snapshots that could not be read. An older one took their place.
        unreadable_snapshots: u32,
    },
    /// A node serves clients, for the first time or again.
    NodeUp {
        /// The node.
        node: NodeId,
    },
    /// A node went down.
    NodeDown {
        /// The node.
        node: NodeId,
        /// Why.
        why: NodeDown,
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
    /// and finish what is open.
    Healed,
    /// The run is over.
    End {
        /// The clients that were not at rest. Each of them knew of something unfinished: for
        /// example, a packet of its own was not acknowledged, or it wanted a connection and had
        /// none. Empty if all clients came to rest.
        restless: Vec<ClientNo>,
    },
    /// An event that a node recorded. Clients cannot see it, and histories of foreign brokers have
    /// none.
    Broker {
        /// The node.
        node: NodeId,
        /// What it recorded.
        event: Event,
    },
    /// A member's view of its cluster from now on. The member reports it when it has started, and
    /// at each change.
    Cluster {
        /// The node.
        node: NodeId,
        /// The level that the cluster uses.
        level: FeatureLevel,
        /// The members, in the order of their names.
        members: Vec<NodeId>,
    },
    /// The health that a node of a cluster reports from now on. The simulator samples it every
    /// [`HEALTH_SAMPLE_PERIOD`], and records changes.
    Health(Box<Health>),
}

/// Who ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Closer {
    /// The client, with or without a DISCONNECT.
    Client,
    /// The broker, with an orderly close: everything that it had sent before arrived.
    Broker,
    /// Nobody on purpose: a reset, a crash at either end, or a refused connection.
    Network,
}

/// Why a node went down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeDown {
    /// The process was killed. Writes that the operating system had accepted survive.
    Killed,
    /// The machine lost power. Unsynced writes are lost, torn or reordered.
    PowerLost,
    /// A disk call failed. This is the node's error message.
    DiskFailed(String),
    /// The broker panicked. This is its panic message. A panic is always a finding.
    Panicked(String),
    /// The node was told to stop, and shut down cleanly.
    Stopped,
}

impl History {
    /// Adds a record.
    ///
    /// # Panics
    /// If time runs backwards.
    pub fn push(&mut self, at: Instant, what: What) {
        assert!(self.records.last().is_none_or(|last| last.at <= at), "a history is in the order of time");
        self.records.push(Record { at, what });
    }

    /// Connections and sessions of the run.
    pub fn index(&self) -> Index<'_> {
        Index::new(self)
    }

    /// The records that concern `client`.
    pub fn of_client(&self, client: ClientNo) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(move |record| record.what.client() == Some(client))
    }

    /// When the safety phase ended, if it did.
    pub fn healed_at(&self) -> Option<Instant> {
        self.records.iter().find(|record| matches!(record.what, What::Healed)).map(|record| record.at)
    }

    /// The broker's own events. Empty for a foreign broker.
    pub fn events(&self) -> impl Iterator<Item = (Instant, NodeId, &Event)> {
        self.records.iter().filter_map(|record| match &record.what {
            What::Broker { node, event } => Some((record.at, *node, event)),
            _ => None,
        })
    }
}

impl What {
    /// The client that the record concerns.
    pub fn client(&self) -> Option<ClientNo> {
        match self {
            What::Opened { client, .. }
            | What::Closed { client, .. }
            | What::Sent { client, .. }
            | What::Received { client, .. }
            | What::ClientDown { client, .. }
            | What::ClientUp { client }
            | What::Undecodable { client, .. } => Some(*client),
            _ => None,
        }
    }

    /// The connection that the record concerns, as the client saw it.
    pub fn conn(&self) -> Option<ConnId> {
        match self {
            What::Opened { conn, .. }
            | What::Closed { conn, .. }
            | What::Sent { conn, .. }
            | What::Received { conn, .. }
            | What::Undecodable { conn, .. } => Some(*conn),
            _ => None,
        }
    }
}
