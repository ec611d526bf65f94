//! Released names that have since been replaced. No other code in the workspace uses them; see
//! `docs/compatibility.md`.

pub(crate) mod modules;
pub(crate) mod names;
