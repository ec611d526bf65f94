//! The released forms of internal types, for the facade and the compatibility layers of the other crates.

pub use crate::compat::config::*;
