//! HTTP monitoring of a node and its cluster: a dashboard, a JSON API, Prometheus metrics, and
//! health checks.
//!
//! ```text
//!   browser, `quorate top` ──► server ──► cluster ──┬─► this node: `Node::look`
//!   Prometheus ──────────────► server ──► metrics   └─► other members, via the operator protocol
//! ```
//! All endpoints are read-only. Data is collected only on request.

pub(crate) mod request;
pub(crate) mod trace_buffers;

#[cfg(not(madsim))]
mod access_control;
#[cfg(not(madsim))]
pub(crate) mod client;
#[cfg(not(madsim))]
mod cluster;
#[cfg(not(madsim))]
mod merge;
#[cfg(not(madsim))]
mod overview;
#[cfg(not(madsim))]
mod routes;
#[cfg(not(madsim))]
mod trace_stream;

#[cfg(not(madsim))]
pub(crate) use start::{Access, start};
#[cfg(not(madsim))]
mod start;
