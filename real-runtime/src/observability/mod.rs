//! Logs, the audit trail, metrics and alerts.

#[cfg(not(madsim))]
pub(crate) mod alerts;
pub mod audit;
pub mod log;
#[cfg(not(madsim))]
pub(crate) mod metrics;
pub(crate) mod node_metrics;
