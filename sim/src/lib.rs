//! The deterministic simulator of the broker. It runs the real core in a world of virtual time,
//! faulty disks and faulty links. What such a world needs for any state machine is in
//! [`sans_io_sim`]. Here is what belongs to MQTT: clients, packets, sessions, access lists.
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

mod active;
mod client;
mod compat;
pub mod conductor;
mod crowd;
pub mod disk;
pub mod history;
mod link;
mod moment;
mod node;
mod packet_loss;
mod run;
pub mod scenario;
mod script;
mod stage;
mod trace;
mod world;

pub use run::{Opener, Outcome, Production, RunOptions, Stats, run};
pub use sans_io_sim::parts::panics;
pub use sans_io_sim::parts::trace::TraceHash;
pub use trace::TraceEvent;
