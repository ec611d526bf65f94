//! Building blocks of the engine, for tests that model a single component.

pub use crate::net::{PipeSegment, SimPipe};
