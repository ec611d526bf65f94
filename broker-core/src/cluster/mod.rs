//! Cluster membership and data placement: a consistent-hash ring of nodes, the Raft groups placed
//! on it, and the directory that records both.
//!
//! The mapping of topics and sessions to shards depends only on the number of shards. It must be
//! the same on every platform and in every version, because stored data was placed by it.

pub mod directory;
mod hash;
pub(crate) mod identity;
mod introduction;
mod layout;
pub mod placement;
mod plan;
pub mod ring;

pub use directory::{Assignment, Change, Directory, META, Member, Refusal, ReplicaCountError, Standing};
pub use introduction::{Introduction, Levels, Stranger};
pub use placement::{FilterShards, Placement};
pub use ring::{Ring, Stand, Weight};
