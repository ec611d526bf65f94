//! The sans-IO core of Quorate: an MQTT 3.1.1 and 5.0 broker as a deterministic function of its
//! inputs.
//!
//! A driver (the simulator, or the runtime with real sockets) passes in [`Input`]s with the current
//! time, and ends each event-loop turn by draining [`Output`]s. The core uses no socket, clock,
//! thread, file or ambient randomness, so the sequence of inputs fully determines a run.

pub mod auth;
pub mod base;
pub mod broker;
pub mod cluster;
pub mod codec;
pub mod event;
pub mod face;
pub mod message;
pub mod replication;
pub mod routing;
pub mod session;
pub mod shard;
pub mod storage;
pub mod topic;
pub mod view;

pub use base::{ids, level, limits, rng, time};
pub use face::{Input, Output};
