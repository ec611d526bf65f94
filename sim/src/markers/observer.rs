//! Passes the internal trace events (probes) of all broker cores in a run to an observer.

use broker_core::ids::NodeId;
use broker_core::internal::probe::ProbeEvent;
use broker_core::internal::shard::ShardState;
use broker_core::time::Instant;

/// Receives the trace events of all nodes in the order in which they happen. Times are on the simulator's
/// global clock.
pub trait ProbeObserver {
    /// A process starts on `node`.
    fn on_start(&mut self, node: NodeId);

    /// Called for each trace event (`probe`) that the broker core of `node` emits.
    fn on_probe(&mut self, at: Instant, node: NodeId, probe: ProbeEvent);

    /// Called when `node` reports the current `state` of one of its shards.
    fn on_state(&mut self, at: Instant, node: NodeId, state: &ShardState);
}
