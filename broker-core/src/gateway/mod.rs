//! The client-facing gateway. It holds all state that ends with a connection: the handshake,
//! quotas, topic aliases, keep alive, outgoing in-flight windows, and clean sessions.
//!
//! The gateway makes no durable decisions and acknowledges nothing on its own. It turns packets
//! into [`Intent`]s and sends the responses that the routing layer confirms.

mod client;
mod cold_state;
pub mod connect;
pub mod connected_client;
mod connection;
pub(crate) mod flow_control;
pub mod hub;
pub mod inbound;
pub mod intent;
pub mod outbound;
mod peer_connection;
mod permissions;
mod shared;
mod state;
pub(crate) mod stats;
mod timeouts;
pub mod topic_alias;

pub use intent::Intent;
pub use outbound::delivery_cursor::PacketIdRanges;
pub use state::Gateway;
pub use stats::counters::LeaderTotals;
