//! Starts, observes and ends broker processes, for `quorate dev`, `chaos`, `bench`, the tests and xtask.
//!
//! A [`Cluster`] configures, starts and awaits real nodes. Each [`Node`] can be killed, frozen, wiped and
//! restarted, and logs to a file. A caller that must follow the output line by line uses
//! [`Node::start_piped`] instead. The module [`loopback`] finds free addresses.
//!
//! On a [modelled disk](Node::add_disk), a node can have slow storage and [lose its power](Cluster::cut_power).
//!
//! A [`ChildProcess`] owns a child process, and kills it on drop. Its output goes to a file ([`log_to`]), or
//! is collected in memory ([`OutputLines`]). [`StatusLine`] parses the lines by which a node reports that it
//! is ready. For event loops, `quorate_node::os::child` adapts a [`ChildProcess`] to tokio.
//!
//! **Internal to Quorate.** This crate is not covered by the compatibility promise.

mod cluster;
mod cpu_quota;
mod disk;
pub mod loopback;
mod node;
mod output;
mod process;
mod serve;
mod status_line;
mod wall_clock;

pub use cluster::Cluster;
pub use cpu_quota::CpuQuota;
pub use disk::{DiskModel, DiskUsage};
pub use node::{Node, StartupStage};
pub use output::{OutputLines, Stream, WaitError, log_to};
pub use process::{ChildProcess, check_success, describe_exit, output_text, succeed};
pub use rustix::process::Signal;
pub use serve::{cluster_table, node_config, serve};
pub use status_line::StatusLine;
pub use wall_clock::FakeClock;
