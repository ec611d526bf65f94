//! Cluster membership and data placement: a consistent-hash ring of nodes, the Raft groups placed
//! on it, and the directory that records both.
//!
//! The mapping of topics and sessions to shards depends only on the number of shards and the shard key. It
//! must be the same on every platform and in every version, because stored data was placed by it.

pub(crate) mod directory;
pub(crate) mod identity;
mod introduction;
pub(crate) mod layout;
mod plan;
pub(crate) mod ring;
pub(crate) mod rollback;
pub(crate) mod settings;
pub(crate) mod topic_sharding;
mod xxh64;

pub use directory::{Assignment, Change, Directory, META, Member, MemberState, Refusal, ReplicaCountError};
pub use introduction::{FeatureLevels, IdentityMismatch, Introduction};
pub use ring::{Ring, RingParams, Weight};
pub use topic_sharding::{FilterShards, Placement};
