//! Implementation modules, for the other crates and the tests of this workspace.
//!
//! **Not covered by the compatibility promise:** anything here may change in any commit.

pub mod commands {
    pub use crate::commands::*;
}
