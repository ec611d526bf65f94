//! The sans-IO core of Quorate: an MQTT 3.1.1 and 5.0 broker as a deterministic function of its
//! inputs.
//!
//! The core uses no socket, clock, thread, file or ambient randomness. A *driver*, such as the
//! simulator or the tokio runtime, owns all of these and runs an event loop:
//!
//! 1. Open the [`wal`], and pass the recovered data and a [`Setup`] to [`broker::open`].
//! 2. Pass each [`Input`] to [`Broker::handle`], with the current time.
//! 3. End each turn with [`Broker::drain`], and execute the [`Output`]s in order.
//! 4. Pass [`Input::Wake`] when [`Broker::deadline`] is due.
//!
//! | module | contents |
//! |---|---|
//! | [`broker`] | opens a standalone node, a cluster member or a federated node |
//! | [`auth`] | credentials, authentication decisions and topic permissions |
//! | [`wal`] | the write-ahead log, on any implementation of [`wal::disk::Disk`] |
//! | [`membership`] | the cluster metadata and membership changes |
//! | [`extension`] | routing strategies and placement policies of other crates |
//! | [`event`], [`view`] | events for logs and metrics; read-only queries for monitoring |
//! | [`codec`] | MQTT packets, usable without the broker |
//! | [`ids`], [`limits`], [`time`] | identifiers, resource limits and clock types |
//!
//! # Examples
//!
//! A minimal driver accepts a client:
//!
//! ```
//! use broker_core::auth::{Decision, Permissions};
//! use broker_core::ids::{ConnId, NodeId};
//! use broker_core::time::{Instant, WallTime};
//! use broker_core::wal::Recovered;
//! use broker_core::{Broker, Durability, Input, Output, Setup, broker};
//! use std::sync::Arc;
//!
//! let setup = Setup {
//!     node: NodeId(1),
//!     seed: 42,
//!     limits: Default::default(),
//!     durability: Durability::Sync,
//!     snapshot_log_bytes: 1 << 20,
//!     report_every: None,
//!     wall: WallTime::from_millis(0),
//!     cluster: None,
//! };
//! let now = Instant::ZERO;
//! let mut node = broker::open(setup, Recovered::default(), now)?;
//!
//! let conn = ConnId(1);
//! let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01a"; // MQTT 3.1.1, client "a"
//! node.handle(now, Input::ClientOpened { conn, peer: "192.0.2.1:50000".into() });
//! node.handle(now, Input::ClientBytes { conn, bytes: connect[..].into() });
//!
//! let mut sent = Vec::new();
//! loop {
//!     let mut outputs = Vec::new();
//!     node.drain(&mut outputs);
//!     if outputs.is_empty() {
//!         break;
//!     }
//!     for output in outputs {
//!         match output {
//!             Output::Authenticate { conn, .. } => {
//!                 let decision = Decision::Allowed(Arc::new(Permissions::all()));
//!                 node.handle(now, Input::Authenticated { conn, decision });
//!             }
//!             // A real driver first appends the records to the log and syncs it.
//!             Output::Persist { write, .. } => node.handle(now, Input::Persisted { write }),
//!             Output::SendClient { bytes, .. } => sent.extend_from_slice(&bytes),
//!             _ => {}
//!         }
//!     }
//! }
//! assert_eq!(sent, [0x20, 2, 0, 0]); // CONNACK: accepted
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The codec encodes a packet, finds its boundaries in a byte stream and decodes it:
//!
//! ```
//! use broker_core::codec::packet::Publish;
//! use broker_core::codec::{Framer, Packet, Version, decode, encode};
//!
//! let packet = Packet::Publish(Publish::new("sensors/1/temperature", "21.5"));
//! let mut stream = bytes::BytesMut::new();
//! encode(Version::V5, &packet, &mut stream);
//!
//! let mut framer = Framer::new(1024);
//! framer.push(stream.split_to(5).freeze());
//! assert!(framer.next_frame()?.is_none());
//! framer.push(stream.freeze());
//! let frame = framer.next_frame()?.expect("the packet is complete");
//! assert_eq!(decode(Version::V5, frame)?, packet);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// First, so that their macros are in scope in all other modules.
#[macro_use]
mod markers;
#[macro_use]
mod probe;

pub mod auth;
pub mod broker;
pub mod codec;
pub mod event;
pub mod extension;
pub mod membership;
pub mod view;
pub mod wal;

mod activity;
mod admin;
mod admin_error;
mod alerts;
mod api;
mod architecture;
mod archive;
mod archiver;
mod backup;
mod base;
mod bridge;
mod gateway;
mod message;
mod raft;
mod replication;
mod shard;
mod topic;
mod values;
#[cfg(feature = "simulation")]
mod variants;

#[doc(hidden)]
pub mod internal;

pub use api::{
    Availability, Broker, ClientPrincipal, ClusterSetup, Durability, Federation, ForwardPolicy, Input,
    MemoryPressure, Output, PartitionPolicy, RateLimits, RoutingPolicy, SHARDS_MAX, Setup, TimerKind,
};
#[doc(inline)]
pub use base::{feature_level::FeatureLevel, ids, limits, time};
#[doc(inline)]
pub use topic::{TopicFilter, TopicName};
