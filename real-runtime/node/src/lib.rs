//! The event loop of a node, with its transports, peer links, authentication and storage. The simulators
//! run this crate on their own networks.
//!
//! **Internal to Quorate.** Only the items that `real-runtime` re-exports and documents are covered by the
//! compatibility promise.

#![allow(missing_docs, reason = "most items are public only for the other crates of the workspace")]
#![cfg_attr(
    madsim,
    allow(dead_code, unused_imports, reason = "TLS and the admin API are not built under madsim")
)]

pub mod access;
pub mod auth;
#[cfg(not(madsim))]
pub mod certs;
#[cfg(not(madsim))]
pub mod mqtt_client;
pub mod node;
pub mod observability;
pub mod os;
pub mod peer;
#[cfg(not(madsim))]
pub mod production;
#[cfg(not(madsim))]
pub mod queries;
pub mod storage;
pub mod transport;
pub mod util;

mod compat;
