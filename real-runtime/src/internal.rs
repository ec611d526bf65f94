//! Implementation modules, for the other crates and the tests of this workspace.
//!
//! **Not covered by the compatibility promise:** anything here may change in any commit.

pub use crate::{auth, node, storage};

#[cfg(not(madsim))]
pub mod commands {
    pub use crate::commands::*;
}

#[cfg(not(madsim))]
pub mod loadgen {
    pub use crate::loadgen::*;
}

pub mod observability {
    pub use crate::observability::*;
}

pub mod os {
    pub use crate::os::*;
}

pub mod peer {
    pub use crate::peer::*;
}

pub mod transport {
    pub use crate::transport::*;
}

pub mod util {
    pub use crate::util::*;
}
