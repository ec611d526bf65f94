//! The HTTP server of a node: a dashboard, a JSON API, Prometheus metrics, and
//! health checks.
//!
//! ```text
//!   browser, `quorate top` ──► routes ──► cluster ──┬─► this node: `Node::inspect`
//!   Prometheus ──────────────► routes ──► metrics   └─► other members, via the admin protocol
//! ```
//! Only the routes of [`v1`] can change anything. The server listens on the `[monitoring]` addresses
//! and on the admin [`socket`]. [`quorate_common::admin_types`] defines the JSON.

mod access;
mod access_control;
mod activity;
mod alert_calls;
mod archive;
mod balancing;
pub mod client;
mod cluster;
pub mod failover;
pub(crate) mod member_handlers;
pub mod member_relay;
mod member_responses;
mod merge;
mod overview;
mod payload_access;
mod response;
mod routes;
mod server;
mod shard_read;
pub mod socket;
mod state;
mod trace_stream;
mod v1;

pub use access::calls::ReloadFiles;
pub use access::password_tags::PasswordTagSync;
pub use access_control::{SharedTokenChecker, TokenChecker};
pub use activity::file::ActivityFile;
pub use alert_calls::start_alerts;
pub use archive::{ArchiveFile, await_initial_filters};
pub use balancing::ROUND_INTERVAL;
pub use server::start;
