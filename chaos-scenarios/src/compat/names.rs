//! Released names of items in modules that still exist. Each module re-exports its entry here.

pub(crate) mod compare {
    pub use crate::study::compare::FaultClass as Trouble;
}

pub(crate) mod engines {
    pub use crate::run::engines::subprocess as apart;
}

pub(crate) mod subprocess {
    pub use crate::run::engines::subprocess::RunReport as Account;
}

#[cfg(not(madsim))]
pub(crate) mod process {
    pub use crate::run::engines::process::{AbortOn as Watch, ProcessOptions as Means};
}

pub(crate) mod trial {
    pub use crate::check::trial::ViolatedInvariant as Broken;
}
