//! The client-facing gateway. It holds all state that ends with a connection: the handshake,
//! quotas, topic aliases, keep alive, outgoing in-flight windows, and clean sessions.
//!
//! The gateway makes no durable decisions and acknowledges nothing on its own. It turns packets
//! into [`Intent`]s and sends the responses that the routing layer confirms.

pub mod alias;
pub mod attach;
mod behind;
mod client;
pub mod confirm;
mod conn;
mod counters;
mod enhanced;
pub mod feed;
mod gateway;
mod handshake;
mod held;
pub mod hub;
mod hung_up;
mod inbound;
pub mod intent;
pub mod link;
mod memory;
pub mod mirror;
mod monitor;
mod of_node;
mod order;
pub mod outbound;
pub mod outbox;
mod owned;
mod paced;
mod pause;
mod pauses;
mod publishing;
mod rare;
mod rates;
mod refusal;
mod refusal_order;
mod refuse;
mod report;
mod rights;
mod sample;
mod shared;
mod spent;
mod stretch;
mod successors;
mod trace;
mod traced;
mod trouble;
mod unconfirmed_refusals;
mod view;
mod waiting;
mod wake;
pub mod window;

pub use counters::Led;
pub use feed::Parts;
pub use gateway::Gateway;
pub use intent::Intent;
