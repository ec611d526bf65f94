//! Checks one run. The [`model`] reads its history, the [`checkers`] verify the invariants, and
//! [`coverage_points`] counts the coverage points that it reached. A [`trial`] combines these results.

pub mod case;
pub mod fault_free;
pub(crate) mod first_site;
pub(crate) mod operations;
pub mod pairs;
pub mod trial;

#[doc(inline)]
pub use chaos_checkers::{architectures, checkers, coverage, coverage_points, model, registry::Registry};
pub use chaos_checkers::{checkers::cases, latency};
