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
//! use sim::history::{Qos, Version};
//! use sim::scenario::{Action, ClientSpec, PublishSpec, Scenario, When};
//! use sim::{Production, RunOptions};
//!
//! let mut scenario = Scenario::single_node("example", 7);
//! let client = scenario.client(ClientSpec::durable("sensor", Version::V5));
//! let publish = Action::Publish(PublishSpec::new("temperature", Qos::AtLeastOnce));
//! scenario.step(When::At(Instant::from_millis(100)), client, publish);
//!
//! let outcome = sim::run(&scenario, &Production, RunOptions::default());
//! assert_eq!(outcome.stats.published, 1);
//! assert_eq!(outcome.trace, sim::run(&scenario, &Production, RunOptions::default()).trace);
//! ```

mod backup;
mod client;
mod clients;
mod cluster_view;
pub mod conductor;
mod context;
pub mod disk;
pub mod history;
mod markers;
#[doc(hidden)]
pub mod measure;
mod monitor;
mod nemesis;
mod node;
mod opener;
mod operator;
mod run;
pub mod scenario;
mod script;
mod system;
mod time;
mod trace;
mod world_config;

#[doc(hidden)]
pub use markers::{Observer, Reach};
pub use opener::{Opener, Production};
#[doc(hidden)]
pub use run::{ObservedRun, run_guided, run_measured, run_observed, run_probed};
pub use run::{Outcome, RunOptions, Stats, run};
pub use sans_io_sim::panics;
pub use sans_io_sim::world::TraceHash;
pub use trace::TraceEvent;
