//! The services around a running node: admin API, dashboard, metrics, alerts and discovery.
//!
//! **Internal to Quorate,** and not covered by the compatibility promise.

#![allow(missing_docs, reason = "most items are public only for the other crates of the workspace")]

#[cfg(madsim)]
extern crate quorate_madsim as tokio;

pub mod admin_api;
pub mod admin_client;
pub mod alerts;
pub mod dashboard;
pub mod discovery;
mod metrics;
pub mod rejoin;
