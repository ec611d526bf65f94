//! A simulated broker process: the core, its write-ahead log, and the work that a runtime does around
//! them.

mod context;
mod group_commit;
mod health;
mod permissions;
mod process;

pub(crate) use context::NodeContext;
pub(crate) use process::Process;
