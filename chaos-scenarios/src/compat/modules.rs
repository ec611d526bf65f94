//! The released top-level modules. `lib.rs` re-exports them.

pub use crate::check::{architectures, case, checkers, coverage, model, situations, trial};
pub use crate::explain::{diagram, report, shrink, why};
pub use crate::generate::{families, generator, scenario_file, seeded_bugs};
pub use crate::run::{campaign, engines, regressions};
pub use crate::study::{compare, deployment, failover};

/// Now [`crate::generate::seeded_bugs`].
pub mod mistakes {
    pub use crate::generate::seeded_bugs::SeededBug as Mistake;
}

/// Now [`crate::generate::families`].
pub mod stories {
    pub use crate::generate::families::{ALL, ScenarioFamily as Story, by_architecture, cluster, find, turn};
}
