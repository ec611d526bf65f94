//! The paths and signatures of released items that have since been moved, renamed or replaced.
//!
//! Everything here is hidden from the documentation and exists only so that programs written for an
//! earlier release still compile. No other code in the workspace uses it. `tests/released-api`
//! checks that it is complete; see `docs/compatibility.md`.

#![allow(deprecated, reason = "this module defines and re-exports the deprecated items")]

#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod audit_methods;
#[cfg(not(madsim))]
mod cli;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod config;
pub(crate) mod modules;
pub(crate) mod names;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod node_methods;
#[cfg(not(madsim))]
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod process_methods;
