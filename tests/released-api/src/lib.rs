//! Uses every public item of each release, at every path and with its signature.
//!
//! `cargo xtask api` fails if a change would break a program written for a release.
//! Restore the item in the `compat` module of its crate; do not edit the checks. Each module below
//! is generated once, by `cargo xtask api COMMIT`, and omits the checks of earlier releases. See
//! `docs/compatibility.md`.

#![cfg(feature = "checks")]
#![allow(warnings, clippy::all, reason = "generated code that never runs")]

#[rustfmt::skip]
mod release_0726505;
#[rustfmt::skip]
mod release_8076adcb;
#[rustfmt::skip]
mod release_f3eb56d0;
#[rustfmt::skip]
mod release_8570a3e1;
