//! Released names and methods of this crate's types; see `docs/compatibility.md`. `real-runtime` has the
//! released paths.

#![allow(deprecated, reason = "this module defines the deprecated items")]

#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod audit_methods;
pub(crate) mod names;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod node_methods;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod process_methods;
