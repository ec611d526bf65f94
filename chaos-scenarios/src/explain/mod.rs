//! Explains a run. [`shrink`] minimizes a failure, [`why`] finds the moment that decides it, and
//! [`report`] presents it as text or as a timeline.

pub mod diagram;
#[doc(hidden)]
pub mod labels;
pub mod report;
pub mod shrink;
pub mod why;
mod wire;
