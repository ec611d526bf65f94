//! The process and its host: signals, resource limits, child processes and systemd.

pub mod child;
pub mod fd_budget;
pub mod host_stats;
pub mod limits;
pub mod shutdown;
pub mod signals;
pub mod systemd;
