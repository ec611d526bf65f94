//! Explains a failed run. [`shrink`] minimizes it, [`why`] finds when the failure became almost inevitable,
//! [`violation_trace`] traces the affected message or session through the nodes, and [`report`] renders
//! text or a timeline.

pub mod diagram;
mod established;
pub(crate) mod labels;
pub(crate) mod outline;
pub mod report;
pub mod shrink;
pub mod violation_trace;
pub mod why;
mod wire;
