//! Measurements in simulated time: [`compare`] for architectures, [`deployment`] for a user's own
//! site, and [`failover`] for leader changes.

pub mod compare;
pub mod deployment;
#[doc(hidden)]
pub mod docs_report;
pub(crate) mod experiment;
pub mod failover;
#[cfg(not(madsim))]
pub(crate) mod real;
#[cfg(not(madsim))]
pub(crate) mod recording;
pub(crate) mod sweep;
