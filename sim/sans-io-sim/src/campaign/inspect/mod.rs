//! Closer looks at a failure: every step, the state at a time, and the decisive moment.

mod options;
mod transitions;
mod why;

pub use transitions::{ClusterState, NodeState, Transition};
pub use why::Why;

pub(super) use options::Inspection;
pub(super) use transitions::Recording;
