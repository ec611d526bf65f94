//! Drives the sans-IO core with real sockets and a real disk, and implements the commands of the
//! `quorate` binary. All broker logic is in the core.
//!
//! The asynchronous code runs on tokio. It also runs unchanged under simulated networks and clocks:
//! see [`node::run`] and [`transport`].

#[cfg(not(madsim))]
mod admin_api;
#[cfg(not(madsim))]
mod admin_client;
pub mod auth;
#[doc(hidden)]
mod compat;
pub mod config;
#[cfg(not(madsim))]
mod dashboard;
pub mod error;
pub mod node;
pub mod observability;
pub mod os;
pub mod peer;
pub mod storage;
pub mod transport;
pub mod util;

#[cfg(not(madsim))]
pub mod commands;
#[cfg(not(madsim))]
mod discovery;
#[cfg(not(madsim))]
pub mod loadgen;

#[doc(hidden)]
pub use crate::compat::modules::*;
