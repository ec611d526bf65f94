//! Deterministic simulation of sans-IO state machines, with seeded fault injection.
//!
//! The crate has two levels. [`Machine`] and [`Campaign`] cover systems that exchange messages and
//! serve requests; the guide below uses only these. Both are built on [`world`], the simulation
//! engine, and [`search`]. A system with byte streams, its own clients or its own faults implements
//! [`world::System`] instead. [`storage`] tests a storage engine at every crash point, and [`fs`]
//! replaces `std::fs` in the code under test.
//!
#![doc = include_str!("../README.md")]

mod campaign;
pub mod disk;
mod event_queue;
pub mod fault;
mod fault_class;
pub mod fs;
mod host;
pub mod linearizability;
mod machine;
#[doc(hidden)]
pub mod nemesis;
mod net;
pub mod panics;
pub mod parts;
pub mod rng;
pub mod search;
pub mod storage;
pub mod time;
pub mod timeline;
mod trace;
#[cfg(feature = "turmoil")]
pub mod turmoil;
pub mod world;

pub use campaign::{
    Campaign, CausalityReport, ClusterState, Failure, FailureGroup, FaultClass, NodeState, StateTransition,
    Strategy, Summary,
};
pub use host::Node;
pub use machine::{
    Client, Cluster, Event, History, Input, Io, Machine, Operation, ProcessError, Record, RequestId, SyncId,
    Violation,
};
pub use rng::Rng;
pub use time::{Duration, Instant};
pub use world::StopReason;
