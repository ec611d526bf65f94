//! The members of a cluster and what they hold: a ring of nodes, the groups placed on it, and the
//! directory that records both.
//!
//! What belongs to which shard depends on the number of shards alone, on every machine, in every
//! version, for ever: data on disk was placed by it.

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
