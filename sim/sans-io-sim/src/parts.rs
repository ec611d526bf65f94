//! Building blocks of the engine, for tests that model a single component. Unlike the rest of the
//! crate, these items may change in any version.

pub use crate::event_queue::EventQueue;
pub use crate::net::{PipeSegment, SimPipe};
