//! Released forms and methods of this crate's types; see `docs/compatibility.md`. `real-runtime` has the
//! released paths.

#![allow(deprecated, reason = "this module defines the deprecated items")]

pub(crate) mod config;
#[deprecated(note = "renamed or replaced; the source of this wrapper shows the current method")]
mod methods;
