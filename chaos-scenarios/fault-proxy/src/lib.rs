//! Tests any MQTT client behind a fault proxy. Internal to Quorate: `chaos client` runs a [`ClientTest`].
//! See docs/guide/clients.md.
//!
//! ```text
//! program or device <--> proxy <--> built-in or external broker
//!                        ^   |
//!                 schedule   history --> outcomes, invariants, advice --> report, timeline
//! ```
//!
//! The proxy and the checks are sans-IO. Only `run`, `broker`, `program`, `listener` and `sockets` use the
//! network and processes.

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
mod listener;
mod monitor;
mod observer;
mod outcomes;
mod payload;
mod plan;
mod program;
mod progress;
mod proxy;
mod report;
mod run;
mod schedule;
mod sockets;
mod summary;
mod supervisor;
#[cfg(test)]
mod tests;
mod timeline;
mod transport;

pub use client_test::{ClientTest, ClientTestOptions, ClientTestReport, ClientTestVerdict};
pub use history::Timeouts;
pub use observer::TestObserver;
pub use payload::Payload;
pub use run::TestSetup;
pub use transport::tls::{BrokerTls, ProxyTls};
