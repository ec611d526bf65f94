//! The paths and signatures of released items that have since been moved, renamed or replaced.
//!
//! Everything here is hidden from the documentation and exists only so that programs written for an
//! earlier release still compile. No other code in the workspace uses it. `tests/released-api`
//! checks that it is complete; see `docs/compatibility.md`.

mod cli;
pub(crate) mod modules;
pub(crate) mod names;
mod reload;
