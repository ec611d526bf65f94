//! The history of a run: the engine's events and the system's own records, in the order of time.

use crate::disk::DataLoss;
use crate::fault::{Fault, FaultId};
use crate::host::Node;
use crate::time::Instant;
use std::fmt;

/// The history of a run. `R` is the system's [`Record`](super::System::Record) type.
pub type WorldHistory<R> = Vec<HistoryEntry<R>>;

/// An entry of the history.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HistoryEntry<R> {
    /// The time of the event.
    pub at: Instant,
    /// The event.
    pub event: HistoryEvent<R>,
}

/// An event of the history.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum HistoryEvent<R> {
    /// A process has recovered and runs.
    NodeUp(Node),
    /// A process has ended, or has failed to start.
    NodeDown(Node, StopReason),
    /// A process refused to start, with this message. The node stays down.
    NodeRefused(Node, String),
    /// The power loss that was just recorded undid an unsynced change.
    DataLost(Node, DataLoss),
    /// The first node has a link to the second.
    LinkUp(Node, Node),
    /// The first node has lost its link to the second.
    LinkDown(Node, Node),
    /// A fault has started. Its node numbers are absolute, even if it was scheduled with relative ones.
    FaultStarted(FaultId, Fault),
    /// A fault has ended.
    FaultEnded(FaultId),
    /// All faults have ended, and no further fault starts.
    Healed,
    /// A record that the system under test added with `WorldContext::record`.
    System(R),
}

/// The reason for the end of a process.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The process was killed.
    Killed,
    /// The host lost power.
    PowerLost,
    /// The process exited with this error.
    Halted(String),
    /// The process panicked with this message.
    Panicked(String),
    /// The process shut down gracefully.
    Stopped,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopReason::Killed => f.write_str("killed"),
            StopReason::PowerLost => f.write_str("power loss"),
            StopReason::Halted(error) => write!(f, "exited with an error: {error}"),
            StopReason::Panicked(message) => write!(f, "panicked: {message}"),
            StopReason::Stopped => f.write_str("shut down"),
        }
    }
}
