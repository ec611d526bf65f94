//! Explains a run. [`shrink`] minimizes a failure, [`why`] finds the moment that decides it, `account` traces
//! the affected message or session through the nodes, and [`report`] renders text or a timeline.

#[doc(hidden)]
pub mod account;
pub mod diagram;
mod established;
#[doc(hidden)]
pub mod labels;
pub mod report;
pub mod shrink;
pub mod why;
mod wire;
