//! The process and its host: signals, resource limits, child processes and systemd.

#[cfg(not(madsim))]
pub mod child;
pub mod fd_budget;
pub mod host_stats;
#[cfg(not(madsim))]
pub mod limits;
pub mod shutdown;
#[cfg(not(madsim))]
pub mod signals;
#[cfg(not(madsim))]
pub mod systemd;
