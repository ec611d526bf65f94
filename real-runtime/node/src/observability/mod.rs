//! Logs, the audit trail, and the node's input to metrics and alerts.

pub mod alert_history;
pub mod alert_source;
pub mod audit;
pub mod host_state;
pub mod log;
pub mod node_metrics;
