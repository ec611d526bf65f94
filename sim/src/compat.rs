//! Released items that have since been replaced. No other code in the workspace uses them; see
//! `docs/compatibility.md`.

use crate::scenario::FaultKind;

impl FaultKind {
    /// The names of the kinds that release `0726505` had. The length is part of the type, so this
    /// array cannot grow.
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
