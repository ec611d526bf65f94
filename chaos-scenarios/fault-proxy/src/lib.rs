//! Tests any MQTT client behind a fault proxy. Internal to Quorate: `chaos client` runs a [`ClientTest`].
//! See docs/guide/clients.md.
//!
//! ```text
//! program or device <--> proxy <--> built-in or external broker
//!                        ^   |
//!                 schedule   history --> invariants, advice --> report, timeline
//! ```
//!
//! The proxy and the checks are sans-IO. Only `run`, `broker`, `program` and `sockets` use the network,
//! processes and the clock.

mod advice;
mod broker;
mod campaign;
mod checks;
mod client_test;
mod connection;
mod generate;
mod history;
mod invariants;
mod limits;
mod monitor;
mod observer;
mod program;
mod proxy;
mod report;
mod run;
mod schedule;
mod sockets;
#[cfg(test)]
mod tests;
mod timeline;

pub use client_test::{ClientTest, Options, Report, Verdict};
pub use history::Timing;
pub use observer::Observer;
pub use run::Setup;
