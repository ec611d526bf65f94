//! Explains a failed run. [`shrink`] minimizes it, [`why`] finds when the failure became almost inevitable,
//! `account` traces the affected message or session through the nodes, and [`report`] renders text or a
//! timeline.

pub mod diagram;
mod established;
#[doc(hidden)]
pub mod labels;
#[doc(hidden)]
pub mod outline;
pub mod report;
pub mod shrink;
#[doc(hidden)]
pub mod violation_trace;
pub mod why;
mod wire;
