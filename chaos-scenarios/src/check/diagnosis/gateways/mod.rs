//! Diagnoses a gateway's refusals, and a node's view of the leaders and their state.

pub(super) mod admission;
pub(super) mod disagreement;
mod frames;
pub(super) mod leaders;
