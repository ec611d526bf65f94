//! Released names within modules that still exist. Each of those modules re-exports its entry here.

pub(crate) mod node {
    pub use crate::node::{
        AuthLimits as CheckBounds, EventLoopLimits as Bounds, IdleSockets as Shelf, NodeParts as Parts,
        OffloadPool as Spread, ParkOutcome as Put, ParkingTask as Rounds, TurnTask as Turns,
    };
}

pub(crate) mod storage {
    pub use crate::storage::{Completions as Reports, DiskQueueLimits as DiskBounds};
}
