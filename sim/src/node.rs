//! A simulated broker process: the core, its write-ahead log, and the work that a runtime does around
//! them.

mod admin;
mod commands;
mod context;
mod cpu;
mod cpu_counts;
mod directory_copy;
mod enhanced_auth;
mod group_commit;
mod health;
mod logins;
mod permissions;
mod process;
mod protection;
mod segment_audit;
mod segment_io;
mod trace;
mod wal_maintenance;

pub(crate) use commands::{QueuedCommand, is_blocked};
pub(crate) use context::NodeContext;
pub(crate) use cpu::SimCpu;
pub(crate) use cpu_counts::packets;
pub(crate) use directory_copy::DirectoryCopy;
pub(crate) use enhanced_auth::AUTH_METHOD;
pub(crate) use logins::LoginModel;
pub(crate) use process::Process;
