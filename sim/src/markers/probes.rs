//! Records the probes of all cores in a run: the internal steps that help to diagnose a failure.

use broker_core::ids::NodeId;
use broker_core::internal::probe::Probe;
use broker_core::time::Instant;

/// An internal step that a node's core has reported, with its simulated time.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProbeRecord {
    /// The time.
    pub at: Instant,
    /// The node.
    pub node: NodeId,
    /// The internal step that the core reported.
    pub probe: Probe,
}

/// The records of a run so far.
#[derive(Debug)]
pub(crate) struct ProbeLog {
    /// The time of the event that a node is handling.
    pub(crate) now: Instant,
    pub(crate) records: Vec<ProbeRecord>,
}

impl ProbeLog {
    pub(crate) fn new() -> Self {
        ProbeLog { now: Instant::ZERO, records: Vec::new() }
    }

    pub(crate) fn push(&mut self, node: NodeId, probe: Probe) {
        self.records.push(ProbeRecord { at: self.now, node, probe });
    }
}
