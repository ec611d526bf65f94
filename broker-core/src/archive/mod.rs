//! The data of the archive, its rules, and its interface to the driver. See `docs/internals/archive.md`.
//!
//! Nothing here waits or keeps time. `archiver` is the state machine that uses these types.

pub(crate) mod api;
pub(crate) mod budget;
pub mod conformance;
pub(crate) mod copy_state;
pub(crate) mod counts;
pub(crate) mod error;
pub(crate) mod exclusions;
pub(crate) mod gaps;
pub(crate) mod inventory;
pub(crate) mod policy;
pub(crate) mod policy_change;
mod retention;
pub(crate) mod row;
pub(crate) mod store;
pub(crate) mod tail;
