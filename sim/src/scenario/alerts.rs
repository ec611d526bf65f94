//! The causes of alerts, and the faults of their destinations.

use broker_core::ids::NodeId;
use broker_core::time::Duration;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The simulated time that stands for one second in the timeouts and the guarantee of the alerts.
pub const ALERT_SECOND: Duration = Duration::from_millis(100);
/// The seconds within which the destinations must show the state of an alert. See `docs/guide/monitoring.md`.
pub const ALERT_DEADLINE_S: u32 = 60;

/// An input of one node's alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AlertFault {
    /// The node observes a condition.
    Cause {
        /// The number of a condition that other nodes can observe too. `None` for one of the node's own.
        subject: Option<u8>,
        /// Whether the condition outlasts the fault, until the end of the run.
        is_permanent: bool,
    },
    /// The destinations refuse the node's connections.
    DestinationDown,
    /// The node's notifications take longer to arrive.
    DestinationSlow {
        /// The extra time in milliseconds.
        extra_ms: u64,
    },
    /// The node's notifications arrive, but its attempts fail.
    LostReply,
}

/// The subject of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlertSubject {
    /// A condition that any member can observe.
    Shared(u8),
    /// A condition that only this node can observe.
    Node(NodeId),
}

/// A receiver of notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum AlertDestination {
    /// Every node has it.
    Common,
    /// Only the nodes with even IDs have it in their files.
    OfEvenNodes,
}

impl AlertDestination {
    /// The destinations that `node` can notify.
    pub fn of(node: NodeId) -> impl Iterator<Item = Self> {
        [Self::Common].into_iter().chain(node.0.is_multiple_of(2).then_some(Self::OfEvenNodes))
    }
}

impl fmt::Display for AlertSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AlertSubject::Shared(number) => write!(f, "shared condition {number}"),
            AlertSubject::Node(node) => write!(f, "the condition of node {node}"),
        }
    }
}

impl fmt::Display for AlertDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AlertDestination::Common => "the common destination",
            AlertDestination::OfEvenNodes => "the destination of the even nodes",
        })
    }
}
