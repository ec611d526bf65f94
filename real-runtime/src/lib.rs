//! Drives the sans-IO core with real sockets and a real disk, and implements the commands of the
//! `quorate` binary. All broker logic is in the core.
//!
//! The asynchronous code runs on tokio. It also runs unchanged under simulated networks and clocks:
//! see [`attend`] and [`net`].

pub mod accept;
pub mod address;
pub mod admission;
pub mod alarm;
pub mod attend;
pub mod audit;
pub mod auth;
pub mod belongs;
pub mod clock;
pub mod config;
pub mod disk;
mod escape;
pub mod failure;
pub mod files;
pub mod lock;
pub mod log;
mod monitoring;
pub mod net;
pub mod node;
pub mod peers;
pub mod storage;
mod tasks;
pub mod text_file;
mod webhook_url;

// These modules deal with the OS process (commands, signals, resource limits) and are not built for
// simulations.
#[cfg(not(madsim))]
mod alerts;
#[cfg(not(madsim))]
pub mod certs;
#[cfg(not(madsim))]
pub mod check;
#[cfg(not(madsim))]
pub mod child;
#[cfg(not(madsim))]
pub mod cli;
#[cfg(not(madsim))]
pub mod dev;
#[cfg(not(madsim))]
mod discovery;
#[cfg(not(madsim))]
mod health;
#[cfg(all(not(madsim), any(target_os = "linux", target_os = "android")))]
mod idle_sockets;
#[cfg(not(madsim))]
pub mod import_acl;
#[cfg(not(madsim))]
pub mod invitation;
#[cfg(not(madsim))]
pub mod io_threads;
#[cfg(not(madsim))]
pub mod measure;
#[cfg(not(madsim))]
pub mod members;
#[cfg(not(madsim))]
pub mod memory;
#[cfg(not(madsim))]
pub mod passwd;
#[cfg(not(madsim))]
pub mod prepare;
#[cfg(not(madsim))]
pub mod process;
#[cfg(not(madsim))]
pub mod reload;
#[cfg(not(madsim))]
mod replica_count;
#[cfg(not(madsim))]
pub mod serve;
#[cfg(not(madsim))]
pub mod signals;
#[cfg(not(madsim))]
pub mod systemd;
#[cfg(not(madsim))]
pub mod tls;
#[cfg(not(madsim))]
mod top;
