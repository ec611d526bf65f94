//! The input and the output of the nemesis.

use super::site_budgets::InjectionSite;
use crate::fault::{Fault, PointKind};
use crate::host::Node;
use crate::time::{Duration, Instant};

/// One occurrence of an injection point.
#[derive(Clone, Copy)]
pub struct InjectionPointVisit<'a> {
    pub at: Instant,
    pub site: InjectionSite,
    pub kind: PointKind,
    pub node: Node,
    /// The other node of a message or link.
    pub peer: Option<Node>,
    pub hazard: Option<VulnerableMoment>,
    /// For a marker, the percentage of runs that reach it.
    pub reach_percent: Option<u64>,
    /// The nodes with unsynced writes, if known.
    pub unsynced: &'a [Node],
    /// Whether a crash may interrupt the node's handler. Otherwise faults start after
    /// [`InjectionPointVisit::at`].
    pub is_interruptible: bool,
    /// Whether a mutated run diverges here from the run that it has replayed.
    pub is_branch: bool,
}

impl InjectionPointVisit<'_> {
    pub fn new(at: Instant, site: InjectionSite, kind: PointKind, node: Node) -> Self {
        InjectionPointVisit {
            at,
            site,
            kind,
            node,
            peer: None,
            hazard: None,
            reach_percent: None,
            unsynced: &[],
            is_interruptible: false,
            is_branch: false,
        }
    }
}

/// A reason why a particular fault is likely to do harm at an injection point.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum VulnerableMoment {
    /// The node is about to sync its writes.
    Sync,
    /// The node sends a message or a response while it has unsynced writes. Writes are stranded if a kill or
    /// a failed sync has left them unsynced.
    UnsyncedOutput { is_stranded: bool },
    /// The node promises durability while some node has unsynced writes.
    Acknowledgement,
    /// Peers that miss the node's next messages disagree with the other peers about the quorum.
    QuorumChange,
}

/// A fault that starts at or after an injection point.
#[derive(Clone, Debug)]
pub struct FaultInjection {
    /// The time from reaching the injection point to the start of the fault.
    pub delay: Duration,
    pub duration: Duration,
    /// See [`ScheduledFault::exclusive`](crate::fault::ScheduledFault::exclusive).
    pub exclusive: bool,
    pub fault: Fault,
}

/// A part of the nemesis's reaction to an injection point.
#[derive(Clone, Debug)]
pub enum NemesisStep {
    Fault(FaultInjection),
    /// The system under test is to carry out its own action with this number.
    Custom {
        number: usize,
        node: Node,
        delay: Duration,
        duration: Duration,
    },
}

impl NemesisStep {
    pub(super) fn duration(&self) -> Duration {
        match *self {
            NemesisStep::Fault(FaultInjection { duration, .. }) | NemesisStep::Custom { duration, .. } => {
                duration
            }
        }
    }
}
