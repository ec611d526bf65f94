//! The client-facing gateway. It holds all state that ends with a connection: the handshake,
//! quotas, topic aliases, keep alive, outgoing in-flight windows, and clean sessions.
//!
//! The gateway makes no durable decisions and acknowledges nothing on its own. It turns packets
//! into [`Intent`]s and sends the responses that the routing layer confirms.

pub mod alias;
pub mod attach;
mod backpressure;
mod client;
mod client_errors;
mod cold_state;
pub mod confirm;
mod conn;
mod counters;
mod delivery_queues;
mod disconnect;
mod enhanced_auth;
pub mod feed;
mod gateway;
mod handshake;
mod hang_up;
pub mod hub;
mod inbound;
mod inbound_order;
pub mod intent;
mod latency_sampler;
pub mod link;
mod memory_pressure;
pub mod mirror;
pub mod outbound;
pub mod outbox;
mod pause_reasons;
mod peer_conn;
mod pending_inbound;
mod permissions;
mod publishing;
mod qos0_backlog;
mod queue_slice;
mod rate_limit;
mod refusal;
mod refusal_order;
mod retained_barrier;
mod session_owner;
mod shared;
mod successors;
mod sys_mosquitto;
mod sys_report;
mod timeouts;
mod token_bucket;
mod trace;
mod trace_buffer;
mod unconfirmed_refusals;
mod view;
pub mod window;

pub use counters::Led;
pub use feed::Parts;
pub use gateway::Gateway;
pub use intent::Intent;
