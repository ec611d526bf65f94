//! What people and programs can see of a node and its cluster: a dashboard, an interface for
//! programs, metrics for Prometheus, and whether the node is well.
//!
//! ```text
//!   browser, `quorate top` ──► server ──► cluster ──┬─► this node: `Node::look`
//!   Prometheus ──────────────► server ──► metrics   └─► other members, as an operator asks them
//! ```
//! Everything is read only. Nothing is gathered while nobody asks.

pub(crate) mod inquiry;
pub(crate) mod machine;
pub(crate) mod traces;

#[cfg(not(madsim))]
pub(crate) mod client;
#[cfg(not(madsim))]
mod cluster;
#[cfg(not(madsim))]
mod guard;
#[cfg(not(madsim))]
mod merge;
#[cfg(not(madsim))]
mod metrics;
#[cfg(not(madsim))]
mod overview;
#[cfg(not(madsim))]
mod page;
#[cfg(not(madsim))]
mod server;
#[cfg(not(madsim))]
mod trace;

#[cfg(not(madsim))]
pub(crate) use start::{Access, start};
#[cfg(not(madsim))]
mod start;
