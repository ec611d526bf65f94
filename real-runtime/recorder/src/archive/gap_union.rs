//! Combines the gaps from before and after a read.
//!
//! A gap that repair fills during the read is missing afterwards, although the read may have passed its rows. A gap
//! that begins during the read is missing before. So a reader must be told of both.

use quorate_common::admin_types::archive::ArchiveGap;

/// The gaps of both lists, sorted by time, without those that a gap of the other list covers.
pub(crate) fn union(before: Vec<ArchiveGap>, after: Vec<ArchiveGap>) -> Vec<ArchiveGap> {
    union_by_key(before, after, |gap| (gap.from_ms, gap.to_ms, gap.reason))
}

/// Like [`union`], for any representation. `key` returns the start, the end and the reason of a gap.
pub(crate) fn union_by_key<G, R: Ord>(
    mut before: Vec<G>,
    mut after: Vec<G>,
    key: impl Fn(&G) -> (i64, i64, R),
) -> Vec<G> {
    let remove_covered = |gaps: &mut Vec<G>, others: &[G]| {
        let others = Vec::from_iter(others.iter().map(&key));
        gaps.retain(|gap| {
            let (from_ms, to_ms, reason) = key(gap);
            !others.iter().any(|other| other.0 <= from_ms && to_ms <= other.1 && other.2 == reason)
        });
    };
    remove_covered(&mut before, &after);
    remove_covered(&mut after, &before);
    after.append(&mut before);
    after.sort_by_key(key);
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
