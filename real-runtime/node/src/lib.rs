//! The event loop of a node, with its transports, peer links, authentication and storage. The simulators
//! run this crate on their own networks.
//!
//! **Internal to Quorate,** and not covered by the compatibility promise.

#![allow(missing_docs, reason = "most items are public only for the other crates of the workspace")]

#[cfg(madsim)]
extern crate quorate_madsim as tokio;

pub mod access;
pub mod auth;
pub mod certs;
pub mod mqtt_client;
pub mod node;
pub mod observability;
pub mod os;
pub mod peer;
pub mod production;
pub mod queries;
pub mod simulation;
pub mod storage;
pub mod transport;
pub mod util;
