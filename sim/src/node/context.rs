//! The environment of a broker process during one event.

use crate::cluster_view::ClusterView;
use crate::context::{BrokerTimeScheduler, NodeEvent, SimContext, SimEvent};
use crate::markers::CoreHooks;
use crate::monitor::StateMonitor;
use crate::scenario::{NodeSpec, Scenario};
use crate::time;
use broker_core::time::{Duration, Instant, WallTime};
use sans_io_sim::world::{ProcessId, SimHost};

pub(crate) struct NodeContext<'a> {
    pub(crate) process: ProcessId,
    pub(crate) scenario: &'a Scenario,
    pub(crate) spec: &'a NodeSpec,
    pub(crate) host: &'a mut SimHost,
    pub(crate) context: &'a mut SimContext,
    pub(crate) view: &'a mut ClusterView,
    pub(crate) monitor: &'a mut StateMonitor,
    pub(crate) hooks: &'a CoreHooks,
}

impl NodeContext<'_> {
    /// The simulated time.
    pub(super) fn now(&self) -> Instant {
        self.context.core_now()
    }

    /// The node's monotonic clock.
    pub(crate) fn local_now(&self) -> Instant {
        time::to_core(self.host.clock.local(self.context.now()))
    }

    pub(super) fn wall_now(&self) -> WallTime {
        WallTime::from_millis(self.host.clock.wall(self.context.now()))
    }

    /// Draws the duration of a sync.
    pub(super) fn sync_time(&mut self) -> Duration {
        self.host.sync_time(self.spec.sync_us)
    }

    pub(super) fn schedule_at(&mut self, at: Instant, event: NodeEvent) {
        self.context.schedule_for(self.process, time::to_engine(at), SimEvent::Node(event));
    }

    pub(super) fn schedule_in(&mut self, delay: Duration, event: NodeEvent) {
        self.schedule_at(self.now() + delay, event);
    }

    /// The node's number in the trace.
    pub(super) fn index(&self) -> u64 {
        self.process.node.0 as u64
    }
}
