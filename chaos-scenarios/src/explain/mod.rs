//! Explains a failed run. [`shrink`] minimizes it, [`why`] finds when the failure became almost inevitable,
//! `account` traces the affected message or session through the nodes, and [`report`] renders text or a
//! timeline.

#[doc(hidden)]
pub mod account;
pub mod diagram;
mod established;
#[doc(hidden)]
pub mod labels;
#[doc(hidden)]
pub mod outline;
pub mod report;
pub mod shrink;
pub mod why;
mod wire;
