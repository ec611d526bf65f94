//! Superseded public items, kept for backward compatibility. No other code in the workspace uses them; see
//! `docs/compatibility.md`.

use crate::scenario::FaultKind;

impl FaultKind {
    /// The names of the fault kinds in release `0726505`. The array's length is part of its public type, so
    /// newer kinds cannot be added.
    #[doc(hidden)]
    #[deprecated(note = "use `FaultKind::ALL_NAMES`, which includes newer kinds")]
    pub const NAMES: [&str; 43] = [
        "bit rot",
        "block between nodes",
        "bridge",
        "client crash",
        "client stall",
        "clock rate",
        "clogged node",
        "crash at disk op",
        "crash in recovery",
        "crash of a leader",
        "drained node",
        "failing sync",
        "failing write",
        "flapping link between nodes",
        "fragments",
        "full disk",
        "half-open",
        "isolated leader",
        "isolated node",
        "kill",
        "late acknowledgements",
        "latency",
        "latency between nodes",
        "lost node that is replaced",
        "narrow road between nodes",
        "no acknowledgements",
        "node that joins",
        "node that leaves",
        "partition",
        "pause",
        "power loss",
        "replaced node",
        "reset",
        "reset between nodes",
        "ring of majorities",
        "slow reader",
        "slow sync",
        "stall",
        "stop",
        "stranger",
        "upgrade",
        "wall clock jump",
        "wiped disk",
    ];
}
