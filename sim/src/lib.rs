//! Simulates the broker. The engine, [`sans_io_sim::world`], supplies time, hosts, the network and fault
//! injection. This crate adds the MQTT side: the driver of the broker core, the clients, and scenarios.
//!
//! A [`scenario::Scenario`] is data. [`run`] turns it into a [`history::History`], and checkers
//! read only that history. A run depends on nothing but its scenario: the same scenario gives the
//! same [`TraceHash`].
//!
//! # Example
//!
//! One client publishes to a single node. A second run reproduces the first exactly.
//!
//! ```
//! use broker_core::time::Instant;
//! use sim::history::{QoS, Version};
//! use sim::scenario::{Action, ClientSpec, PublishSpec, Scenario, Trigger};
//! use sim::{CoreFactory, RunOptions};
//!
//! let mut scenario = Scenario::single_node("example", 7);
//! let client = scenario.client(ClientSpec::durable("sensor", Version::V5));
//! let publish = Action::Publish(PublishSpec::new("temperature", QoS::AtLeastOnce));
//! scenario.step(Trigger::At(Instant::from_millis(100)), client, publish);
//!
//! let outcome = sim::run(&scenario, &CoreFactory, RunOptions::default());
//! assert_eq!(outcome.stats.published, 1);
//! assert_eq!(outcome.trace, sim::run(&scenario, &CoreFactory, RunOptions::default()).trace);
//! ```

mod archive;
mod backup;
mod broker_factory;
mod client;
mod clients;
mod cluster_view;
mod context;
pub mod disk;
pub mod history;
mod markers;
pub mod measure;
mod monitor;
mod nemesis;
mod node;
mod operator;
mod run;
pub mod scenario;
pub mod scenario_driver;
mod script;
mod system;
pub mod time;
mod world_config;

pub use broker_factory::{BrokerFactory, CoreFactory};
pub use markers::{MarkerCounts, ProbeObserver};
pub use run::{RunOptions, RunOutcome, RunStats, run, run_guided, run_measured, run_probed};
pub use sans_io_sim::panics;
pub use sans_io_sim::world::{TraceEvent, TraceHash};
