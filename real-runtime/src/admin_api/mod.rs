//! HTTP monitoring of a node and its cluster: a dashboard, a JSON API, Prometheus metrics, and
//! health checks.
//!
//! ```text
//!   browser, `quorate top` ──► routes ──► cluster ──┬─► this node: `Node::inspect`
//!   Prometheus ──────────────► routes ──► metrics   └─► other members, via the admin protocol
//! ```
//! All routes are read-only, and data is collected only on request. [`crate::admin_types`] defines
//! the JSON.

mod access_control;
pub(crate) mod client;
mod cluster;
mod merge;
mod overview;
mod routes;
mod server;
mod state;
mod trace_stream;

pub(crate) use server::{Access, start};
