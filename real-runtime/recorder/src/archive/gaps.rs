//! The periods in which a copy may lack readings, and how they shrink when copies are merged.

use quorate_common::admin_types::archive::{ArchiveGap, ArchivePolicy, GapReason};

/// Beyond this number, the two closest gaps become one.
const GAPS_MAX: usize = 1_000;

/// The cause of a gap, as a clause.
pub fn cause(reason: GapReason) -> &'static str {
    match reason {
        GapReason::Starting => "the archive was starting",
        GapReason::NoCopy => "the copy of that time is missing",
        GapReason::NotSubscribed => "a filter was added while the node was away",
        GapReason::SessionLost => "the archive's queue was deleted",
        GapReason::Restored => "an older state was restored, or the disk has lost the latest writes",
        GapReason::QueueFull => "the archive's queue was full",
        GapReason::DiskBudget => "the archive had reached its disk budget",
        GapReason::WrongClock => "readings were stamped by a wrong clock, and had expired on arrival",
        GapReason::MissedImport => "the readings of an import are missing",
        GapReason::Damaged => "the archive's file was damaged",
    }
}

/// A gap that another copy may be able to fill. A wrong clock can have reversed its times.
pub(super) fn open(from_ms: i64, to_ms: i64, reason: GapReason) -> ArchiveGap {
    ArchiveGap { from_ms: from_ms.min(to_ms), to_ms: to_ms.max(from_ms), reason, is_final: false }
}

/// Joins the overlapping gaps of each kind, and sorts them by time.
pub(super) fn normalize(gaps: &mut Vec<ArchiveGap>) {
    gaps.sort_by_key(|gap| (gap.reason, gap.is_final, gap.from_ms));
    let is_same_kind = |a: &ArchiveGap, b: &ArchiveGap| (a.reason, a.is_final) == (b.reason, b.is_final);
    gaps.dedup_by(|next, last| {
        let is_joined = is_same_kind(next, last) && next.from_ms <= last.to_ms + 1;
        if is_joined {
            last.to_ms = last.to_ms.max(next.to_ms);
        }
        is_joined
    });
    while gaps.len() > GAPS_MAX {
        let neighbours = (1..gaps.len()).filter(|index| is_same_kind(&gaps[index - 1], &gaps[*index]));
        let Some(index) = neighbours.min_by_key(|index| gaps[*index].from_ms - gaps[index - 1].to_ms) else {
            break;
        };
        gaps[index - 1].to_ms = gaps.remove(index).to_ms;
    }
    gaps.sort_by_key(|gap| (gap.from_ms, gap.to_ms, gap.reason));
}

/// The gaps of a copy that has fetched all rows of another one, whose gaps are `theirs`.
pub(super) fn intersect(own: &[ArchiveGap], theirs: &[ArchiveGap]) -> Vec<ArchiveGap> {
    let common = |own: &ArchiveGap, other: &ArchiveGap| {
        let (from_ms, to_ms) = (own.from_ms.max(other.from_ms), own.to_ms.min(other.to_ms));
        // A copy that was absent knows nothing about the cause.
        let was_absent =
            matches!(own.reason, GapReason::NoCopy | GapReason::NotSubscribed | GapReason::MissedImport);
        let reason = match (own.reason, other.reason) {
            (GapReason::Starting, _) | (_, GapReason::Starting) => GapReason::Starting,
            _ if was_absent && other.is_final => other.reason,
            _ => own.reason,
        };
        (from_ms <= to_ms).then_some(ArchiveGap {
            from_ms,
            to_ms,
            reason,
            is_final: own.is_final || other.is_final,
        })
    };
    let mut gaps =
        Vec::from_iter(own.iter().flat_map(|own| theirs.iter().filter_map(|other| common(own, other))));
    normalize(&mut gaps);
    gaps
}

/// Marks the parts of open gaps in which the archive or a filter was not in effect yet.
pub(super) fn mark_starts(gaps: &mut Vec<ArchiveGap>, policy: &ArchivePolicy) {
    let archive =
        [GapReason::NoCopy, GapReason::Restored].map(|reason| Some((reason, 0, policy.started_ms?)));
    let filters =
        policy.filters.iter().filter_map(|it| Some((GapReason::NotSubscribed, it.added_ms, it.since_ms?)));
    for (reason, added_ms, since_ms) in archive.into_iter().flatten().chain(filters) {
        let mut rests = Vec::new();
        for gap in gaps.iter_mut().filter(|gap| gap.reason == reason && !gap.is_final) {
            if (added_ms.min(since_ms)..=since_ms).contains(&gap.from_ms) {
                rests.extend((gap.to_ms > since_ms).then_some(ArchiveGap { from_ms: since_ms + 1, ..*gap }));
                (gap.reason, gap.to_ms) = (GapReason::Starting, gap.to_ms.min(since_ms));
            }
        }
        gaps.append(&mut rests);
    }
    normalize(gaps);
}
