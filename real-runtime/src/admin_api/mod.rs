//! The HTTP server of a node: a dashboard, a JSON API, Prometheus metrics, and
//! health checks.
//!
//! ```text
//!   browser, `quorate top` ──► routes ──► cluster ──┬─► this node: `Node::inspect`
//!   Prometheus ──────────────► routes ──► metrics   └─► other members, via the admin protocol
//! ```
//! Only the routes of [`v1`] can change anything. The server listens on the `[monitoring]` addresses
//! and on the admin [`socket`]. [`crate::admin_types`] defines the JSON.

mod access;
mod access_control;
mod balancing;
pub(crate) mod client;
mod cluster;
mod member_handlers;
mod merge;
mod overview;
mod response;
mod routes;
mod server;
mod shard_read;
pub(crate) mod socket;
mod state;
mod trace_stream;
mod v1;

pub(crate) use access::calls::ReloadFiles;
pub(crate) use access_control::{Guard, SharedGuard};
pub(crate) use balancing::ROUND_INTERVAL;
pub(crate) use server::start;
