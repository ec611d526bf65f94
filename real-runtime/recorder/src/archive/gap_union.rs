//! Combines the gaps from before and after a read.
//!
//! A gap that repair fills during the read is missing afterwards, although the read may have passed its rows. A gap
//! that begins during the read is missing before. So a reader must be told of both.

use quorate_common::admin_types::archive::ArchiveGap;

/// The gaps of both lists, sorted by time, without those that a gap of the other list covers.
pub(crate) fn union(mut before: Vec<ArchiveGap>, mut after: Vec<ArchiveGap>) -> Vec<ArchiveGap> {
    let covers = |outer: &ArchiveGap, gap: &ArchiveGap| {
        outer.from_ms <= gap.from_ms && gap.to_ms <= outer.to_ms && outer.reason == gap.reason
    };
    before.retain(|gap| !after.iter().any(|other| covers(other, gap)));
    after.retain(|gap| !before.iter().any(|other| covers(other, gap)));
    after.append(&mut before);
    after.sort_by_key(|gap| (gap.from_ms, gap.to_ms, gap.reason));
    after
}

#[cfg(test)]
mod tests {
    use super::{ArchiveGap, union};
    use quorate_common::admin_types::archive::GapReason;

    #[test]
    fn filled_grown_shrunk_and_new_gaps_are_reported_once() {
        let gap = |(from_ms, to_ms)| ArchiveGap::open(from_ms, to_ms, GapReason::QueueFull);
        let before = [(0, 9), (20, 29), (40, 49), (60, 69)].map(gap).to_vec();
        let after = [(10, 15), (20, 29), (40, 55), (62, 64)].map(gap).to_vec();
        assert_eq!(union(before, after), [(0, 9), (10, 15), (20, 29), (40, 55), (60, 69)].map(gap));
    }
}
