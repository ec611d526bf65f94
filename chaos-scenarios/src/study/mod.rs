//! Measurements of latency, loss and traffic.
//!
//! A site file ([`deployment`]) or a scenario file becomes one experiment for each seed. A sweep runs the
//! experiments of several variants of a file, simulated or on real nodes, and holds their results. A verdict
//! searches such variants for the cheapest design.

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
pub(crate) mod verdict;
