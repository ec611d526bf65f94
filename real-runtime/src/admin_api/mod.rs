//! HTTP monitoring of a node and its cluster: a dashboard, a JSON API, Prometheus metrics, and
//! health checks.
//!
//! ```text
//!   browser, `quorate top` ──► server ──► cluster ──┬─► this node: `Node::look`
//!   Prometheus ──────────────► server ──► metrics   └─► other members, via the operator protocol
//! ```
//! All endpoints are read-only. Data is collected only on request.

mod access_control;
pub(crate) mod client;
mod cluster;
mod merge;
mod overview;
mod routes;
mod server;
mod trace_stream;

pub(crate) use start::{Access, start};
mod start;
