//! Explains a run. [`shrink`] minimizes a failure, [`why`] finds the moment that decides it, `account`
//! follows its subject through the nodes, and [`report`] presents it as text or as a timeline.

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
