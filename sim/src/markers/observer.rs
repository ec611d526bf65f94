//! Passes the probes of all cores in a run to an observer.

use broker_core::ids::NodeId;
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::ShardState;
use broker_core::time::Instant;

/// Receives the steps of all nodes in the order in which they happen. Times are in world time.
pub trait Observer {
    /// A process starts on `node`.
    fn on_start(&mut self, node: NodeId);

    /// `node` has taken a step.
    fn on_probe(&mut self, at: Instant, node: NodeId, probe: Probe);

    /// `node` holds `state`.
    fn on_state(&mut self, at: Instant, node: NodeId, state: &ShardState);
}
