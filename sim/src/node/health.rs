//! Records the health that a member reports, and a node's disk space, so that a checker can compare them
//! with the behaviour of the cluster.
//!
//! Sampling schedules nothing and draws no random numbers, so it does not change a run.

use crate::context::{BrokerTimeScheduler, SimContext};
use crate::history::{EventKind, HEALTH_SAMPLE_PERIOD};
use broker_core::Broker;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use broker_core::view::MonitoringView;
use broker_core::view::health::Health;
use broker_core::wal::DiskSpace;

/// Samples the health of one process.
#[derive(Debug, Default)]
pub(super) struct HealthSampler {
    next_at: Instant,
    /// The version of the cluster metadata at the last sample.
    version: Option<u64>,
    recorded: Option<Health>,
    recorded_bytes: Option<u64>,
}

impl HealthSampler {
    /// Records a lower bound on the space for new messages, unless the previous bound is still close.
    pub(super) fn on_disk_space(&mut self, node: NodeId, space: DiskSpace, context: &mut SimContext) {
        let free = space.bytes.saturating_sub(space.reserve);
        if self.recorded_bytes.is_none_or(|bound| !(free / 8 * 7..=free).contains(&bound)) {
            let bytes = *self.recorded_bytes.insert(free - free / 16);
            context.record(EventKind::DiskSpace { node, bytes });
        }
    }

    /// Records the node's reported health if a sample is due, or the metadata has changed. Called after each
    /// event loop iteration. Only members of Raft clusters are sampled: their heartbeats guarantee several
    /// iterations a second.
    pub(super) fn sample(&mut self, broker: &dyn Broker, context: &mut SimContext) {
        let Some(metadata) = broker.metadata() else { return };
        if self.version.replace(metadata.version()) == Some(metadata.version())
            && context.core_now() < self.next_at
        {
            return;
        }
        self.next_at = context.core_now() + HEALTH_SAMPLE_PERIOD;
        let mut health = broker.view().map(MonitoringView::health);
        // Ignores the reported backlog, which changes with every message and would make each sample a new
        // history record.
        health.iter_mut().for_each(|health| health.backlog = None);
        if let Some(health) = health.filter(|health| self.recorded.as_ref() != Some(health)) {
            context.record(EventKind::Health(Box::new(health.clone())));
            self.recorded = Some(health);
        }
    }
}
