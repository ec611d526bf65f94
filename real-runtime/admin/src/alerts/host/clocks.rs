//! Finds the members whose wall clocks differ from those of the others.

use broker_core::ids::NodeId;
use quorate_common::duration;
use std::time::Duration;

/// The largest difference between two clocks that raises no alert.
const DIFFERENCE_MAX: Duration = Duration::from_secs(30);

/// The members whose clocks agree with at most half of all `clocks`, each with its lead in seconds over the
/// median of the other members. The clocks are Unix milliseconds, and were read within `spread` of each other.
pub(crate) fn clock_offsets(clocks: &[(NodeId, u64)], spread: Duration) -> Vec<(NodeId, i64)> {
    let tolerance_ms = (DIFFERENCE_MAX + spread).as_millis();
    let offset = |&(node, own_ms): &(NodeId, u64)| {
        let agreeing =
            clocks.iter().filter(|(_, other_ms)| u128::from(own_ms.abs_diff(*other_ms)) <= tolerance_ms);
        if 2 * agreeing.count() > clocks.len() {
            return None;
        }
        let mut others = Vec::from_iter(clocks.iter().filter(|(other, _)| *other != node).map(|(_, ms)| *ms));
        others.sort_unstable();
        let lead_ms = own_ms.wrapping_sub(*others.get(others.len() / 2)?).cast_signed();
        Some((node, (lead_ms + 500).div_euclid(1_000)))
    };
    clocks.iter().filter_map(offset).collect()
}

/// The text of the alert `clock_differs`.
pub(super) fn describe(node: NodeId, offset_s: i64) -> String {
    let direction = if offset_s > 0 { "ahead of" } else { "behind" };
    format!(
        "the clock of node {node} is {} {direction} the other members' clocks, which distorts arrival \
         times and certificate checks; synchronise the clocks with NTP",
        duration::format(offset_s.unsigned_abs())
    )
}
