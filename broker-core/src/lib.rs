//! The sans-IO core of Quorate: an MQTT 3.1.1 and 5.0 broker as a deterministic function of its
//! inputs.
//!
//! A driver (the simulator, or the runtime with real sockets) passes in [`Input`]s with the current
//! time, and ends each event-loop turn by draining [`Output`]s. The core uses no socket, clock,
//! thread, file or ambient randomness, so the sequence of inputs fully determines a run.

pub mod api;
pub mod architecture;
pub mod auth;
pub mod base;
pub mod broker;
pub mod codec;
#[doc(hidden)]
mod compat;
pub mod event;
pub mod gateway;
pub mod membership;
pub mod message;
pub mod raft;
pub mod replication;
pub mod shard;
pub mod topic;
pub mod view;
pub mod wal;

pub use api::{Input, Output};
pub use base::{feature_level, ids, limits, rng, time};

#[doc(hidden)]
pub use crate::compat::modules::*;
