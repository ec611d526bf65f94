//! Starts a node from its configuration, reloads its files, and shuts it down. `quorate serve` runs this
//! code on a real host, and `chaos` on a simulated host.
//!
//! **Internal to Quorate,** and not covered by the compatibility promise.

#![allow(missing_docs, reason = "most items are public only for the other crates of the workspace")]

#[cfg(madsim)]
extern crate quorate_madsim as tokio;

pub mod inheritance;
pub mod output;
pub mod runtime;
pub mod serve;
