//! Cluster membership and data placement: a consistent-hash ring of nodes, the Raft groups placed
//! on it, and the metadata that records both.
//!
//! The mapping of topics and sessions to shards depends only on the number of shards and the shard key. It
//! must be the same on every platform and in every version, because stored data was placed by it.

pub(crate) mod identity;
pub(crate) mod layout;
pub(crate) mod metadata;
mod peer_hello;
mod plan;
pub(crate) mod ring;
pub(crate) mod rollback;
pub(crate) mod settings;
pub(crate) mod topic_sharding;
mod xxh64;

pub use metadata::{
    ClusterMetadata, META, Member, MemberChange, MemberChangeError, MemberState, ReplicaAssignment,
    ReplicaCountError,
};
pub use peer_hello::{FeatureLevels, IdentityMismatch, PeerHello};
pub use ring::{NodeWeight, Ring, RingParams};
pub use topic_sharding::{FilterShards, ShardMap};
