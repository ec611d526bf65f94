//! The raw metrics that a node collects for the admin API and for Prometheus.

use crate::os::host_stats::HostStats;
use broker_core::view::{Latency, NodeView};

/// A snapshot of all of a node's metrics.
#[derive(Debug)]
pub(crate) struct NodeMetrics {
    /// The core's metrics.
    pub(crate) view: NodeView,
    /// Histogram of fsync latency.
    pub(crate) fsync_latency: Latency,
    /// CPU, memory and disk usage.
    pub(crate) host: HostStats,
    /// Process uptime in seconds.
    pub(crate) uptime_s: u64,
}
