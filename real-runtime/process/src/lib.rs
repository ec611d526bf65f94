//! Starts, observes and ends broker processes, for `quorate dev`, `chaos`, `bench`, the tests and xtask.
//!
//! A [`Process`] owns a child process, and kills it on drop. Its output goes to a file ([`log_to`]), or is
//! collected in memory ([`Output`]). [`StatusLine`] parses the lines by which a node reports that it is
//! ready. For event loops, `quorate_node::os::child` adapts a [`Process`] to tokio.
//!
//! **Internal to Quorate.** This crate is not covered by the compatibility promise.

mod cpu_quota;
mod output;
mod process;
mod status_line;

pub use cpu_quota::CpuQuota;
pub use output::{Output, Stream, WaitError, log_to};
pub use process::Process;
pub use rustix::process::Signal;
pub use status_line::StatusLine;
