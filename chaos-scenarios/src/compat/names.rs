//! Released names that have since been replaced. No other code in the workspace uses them; see
//! `docs/compatibility.md`. Each module that keeps its name re-exports its entry here.

pub(crate) mod modules {
    /// Now [`crate::seeded_bugs`].
    pub mod mistakes {
        pub use crate::seeded_bugs::SeededBug as Mistake;
    }

    /// Now [`crate::families`].
    pub mod stories {
        pub use crate::families::{ALL, ScenarioFamily as Story, by_architecture, cluster, find, turn};
    }
}

pub(crate) mod compare {
    pub use crate::compare::FaultClass as Trouble;
}

pub(crate) mod engines {
    pub use crate::engines::subprocess as apart;
}

pub(crate) mod subprocess {
    pub use crate::engines::subprocess::RunReport as Account;
}

#[cfg(not(madsim))]
pub(crate) mod process {
    pub use crate::engines::process::{AbortOn as Watch, ProcessOptions as Means};
}

pub(crate) mod trial {
    pub use crate::trial::ViolatedInvariant as Broken;
}
