//! Logs, the audit trail, and the node's input to metrics and alerts.

#[cfg(not(madsim))]
pub mod alert_history;
#[cfg(not(madsim))]
pub mod alert_routing;
#[cfg(not(madsim))]
pub mod alert_tracker;
pub mod audit;
pub mod host_state;
pub mod log;
pub mod node_metrics;
