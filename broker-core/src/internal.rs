//! Implementation modules, for the other crates and the tests of this workspace.
//!
//! **Not covered by the compatibility promise:** anything here may change in any commit.

pub use crate::{base, message, replication, shard, topic};

pub mod architecture {
    pub use crate::architecture::*;
}

pub mod gateway {
    pub use crate::gateway::*;
}

#[cfg(feature = "simulation")]
pub mod markers {
    pub use crate::markers::{BuggifyPoint, Hooks, Installed, Marker, install};
}

pub mod raft {
    pub use crate::raft::*;
}
