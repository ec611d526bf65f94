//! Details of a failing run: every step, the state at a given time, and when the failure was decided.

mod options;
mod transitions;
mod why;

pub use transitions::{ClusterState, NodeState, StateTransition};
pub use why::CausalityReport;

pub(super) use options::InspectionOptions;
pub(super) use transitions::RunRecording;
