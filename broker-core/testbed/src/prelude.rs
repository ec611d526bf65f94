//! The names that most tests need.

pub use super::packets::*;
pub use super::{ClusterSize, Config, FIVE, SINGLE, THREE, TICK, Testbed};
pub use broker_core::codec::packet::{Connect, Publish, QoS, SubscriptionOptions, Will};
pub use broker_core::codec::{Packet, ReasonCode, Version};
pub use broker_core::event::Event;
pub use broker_core::ids::{ConnId, NodeId, ShardId};
pub use broker_core::limits::Limits;
pub use broker_core::time::{Duration, Instant};
