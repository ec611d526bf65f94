//! Details of a failing run: every step, the state at a given time, and when the failure was decided.

mod options;
mod transitions;
mod why;

pub use transitions::{ClusterState, NodeState, Transition};
pub use why::Why;

pub(super) use options::Inspection;
pub(super) use transitions::Recording;
