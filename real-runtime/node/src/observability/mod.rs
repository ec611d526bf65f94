//! Logs, the audit trail, and the node's input to metrics and alerts.

mod alert_condition;
pub mod alert_history;
pub mod alert_routing;
pub mod alert_tracker;
pub mod audit;
pub mod host_state;
pub mod log;
pub mod node_metrics;
