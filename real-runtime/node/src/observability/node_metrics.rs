//! The raw metrics that a node collects for the admin API and for Prometheus.

use crate::os::host_stats::HostStats;
use broker_core::view::{LatencyHistogram, NodeView};

/// A snapshot of all of a node's metrics.
#[derive(Debug)]
pub struct NodeMetrics {
    /// The core's metrics.
    pub view: NodeView,
    /// Histogram of fsync latency.
    pub fsync_latency: LatencyHistogram,
    /// CPU, memory and disk usage.
    pub host: HostStats,
    /// Process uptime in seconds.
    pub uptime_s: u64,
}
