//! The deterministic simulator of the broker. It runs the real core in a world of virtual time,
//! faulty disks and faulty links. What such a world needs for any state machine is in
//! [`sans_io_sim`]. Here is what belongs to MQTT: clients, packets, sessions, access lists.
//!
//! A [`scenario::Scenario`] is data. [`run`] turns it into a [`history::History`], and checkers
//! read only that history. A run depends on nothing but its scenario: the same scenario gives the
//! same [`TraceHash`].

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
