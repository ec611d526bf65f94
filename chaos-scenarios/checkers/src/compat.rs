//! Released names that have since been replaced. No other code in the workspace uses them; see
//! `docs/compatibility.md`. A module that still exists re-exports its former names from here.

pub(crate) mod checkers {
    pub use crate::checkers::Violation as Because;
}

pub(crate) mod model {
    pub use crate::model::{
        FaultTimeline as Ground, LifetimeId as LifeNo, RecordIndex as Place, SessionLifetime as Life,
    };
}
