//! The periods in which a copy may lack readings, and how they shrink when copies are merged.

use super::policy::ArchivePolicy;
use super::row::LATEST_MS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Beyond this number, the two closest gaps become one.
const GAPS_MAX: usize = 1_000;

/// A period whose readings can be missing. It includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveGap {
    /// The start.
    pub from_ms: i64,
    /// The end.
    pub to_ms: i64,
    /// The cause.
    pub reason: GapReason,
    /// Whether no other copy has the readings either.
    pub is_final: bool,
}

/// The cause of a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GapReason {
    /// The archive or a filter was not in effect yet. Nothing is missing, so such a gap is not reported.
    Starting,
    /// The copy did not exist.
    NoCopy,
    /// The copy had not subscribed to a new filter.
    NotSubscribed,
    /// The copy's session and its queue were deleted.
    SessionLost,
    /// An older state was put back.
    Restored,
    /// The copy's queue was full.
    QueueFull,
    /// The copy had reached its disk budget.
    DiskBudget,
    /// The file was damaged.
    Damaged,
    /// Readings had expired on arrival, because a node's clock was wrong.
    WrongClock,
    /// The copy has not stored the readings of an import.
    MissedImport,
}

impl ArchiveGap {
    /// A gap that another copy may be able to fill. A wrong clock can have reversed its times.
    pub fn open(from_ms: i64, to_ms: i64, reason: GapReason) -> Self {
        let [from_ms, to_ms] = [from_ms, to_ms].map(|time_ms| time_ms.clamp(0, LATEST_MS));
        ArchiveGap { from_ms: from_ms.min(to_ms), to_ms: to_ms.max(from_ms), reason, is_final: false }
    }

    /// Whether the times are possible. Gaps from other programs are checked before any arithmetic.
    pub(crate) fn is_valid(&self) -> bool {
        0 <= self.from_ms && self.from_ms <= self.to_ms && self.to_ms <= LATEST_MS
    }

    /// Whether users are told of the gap.
    pub fn is_reported(&self) -> bool {
        self.reason != GapReason::Starting
    }

    /// Whether the readings of a listed import can be missing.
    pub(super) fn affects_imports(&self) -> bool {
        matches!(self.reason, GapReason::MissedImport | GapReason::Damaged)
    }

    /// Whether the gap is a loss whose times depend on a node's clock.
    pub(crate) fn depends_on_clock(&self) -> bool {
        self.is_reported() && self.reason != GapReason::MissedImport
    }

    /// Extends the gap to its place on a clock that is ahead by `skew_ms`.
    pub(crate) fn widen(&mut self, skew_ms: i64) {
        if self.depends_on_clock() {
            self.from_ms = (self.from_ms + skew_ms.min(0)).max(0);
            self.to_ms = (self.to_ms + skew_ms.max(0)).min(LATEST_MS);
        }
    }

    /// Whether the gap makes its copy incomplete.
    pub(crate) fn is_unresolved(&self) -> bool {
        !self.is_final && self.is_reported()
    }

    /// Whether each millisecond of the gap lies in one of `others`, which are sorted by their starts.
    pub(crate) fn is_covered_by(&self, others: &[ArchiveGap]) -> bool {
        let uncovered_ms =
            others.iter().fold(self.from_ms, |next_ms, other| match other.from_ms <= next_ms {
                true => next_ms.max(other.to_ms + 1),
                false => next_ms,
            });
        uncovered_ms > self.to_ms
    }

    /// The length of the part that lies in the period from `since_ms` to before `until_ms`.
    pub fn overlap_ms(&self, since_ms: i64, until_ms: i64) -> i64 {
        (self.to_ms + 1).min(until_ms).saturating_sub(self.from_ms.max(since_ms)).max(0)
    }
}

/// The cause as a clause.
impl fmt::Display for GapReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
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
        })
    }
}

/// Bounds on the time by which this node's clock is ahead of another member's.
#[derive(Clone, Copy, Default)]
pub(crate) struct ClockSkew {
    pub(crate) min_ms: i64,
    pub(crate) max_ms: i64,
}

/// The gaps of another member's copy, in the times of its clock.
#[derive(Clone)]
pub(crate) struct MemberGaps {
    pub(crate) gaps: Vec<ArchiveGap>,
    pub(crate) skew: ClockSkew,
}

impl MemberGaps {
    /// The gaps, extended to their places on this node's clock. The clocks may have agreed when a gap was opened.
    pub(crate) fn widened(&self) -> Vec<ArchiveGap> {
        let mut gaps = self.gaps.clone();
        for gap in &mut gaps {
            gap.widen(self.skew.min_ms.min(0));
            gap.widen(self.skew.max_ms.max(0));
        }
        gaps
    }

    /// Extends `own` towards its place on the member's clock, as far as the member has a gap too.
    pub(crate) fn extend(&self, own: ArchiveGap) -> ArchiveGap {
        let mut widest = own;
        // This bound is the closer one, because the member reads its clock at the end of a call.
        widest.widen(-self.skew.max_ms);
        let ArchiveGap { from_ms: first_ms, to_ms: last_ms, .. } = widest;
        // An endless gap only says that the member has not passed a barrier.
        let theirs = self.gaps.iter().filter(|gap| gap.depends_on_clock() && gap.to_ms < LATEST_MS);
        theirs.filter(|gap| gap.from_ms <= last_ms && first_ms <= gap.to_ms).fold(own, |own, gap| {
            let from_ms = own.from_ms.min(gap.from_ms.max(first_ms));
            ArchiveGap { from_ms, to_ms: own.to_ms.max(gap.to_ms.min(last_ms)), ..own }
        })
    }
}

/// Joins the overlapping gaps of each kind, and sorts them by time.
pub(crate) fn normalize(gaps: &mut Vec<ArchiveGap>) {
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
///
/// After `started_ms`, imported and recorded readings have separate gaps, so one copy can supply each kind.
pub(crate) fn intersect(own: &[ArchiveGap], theirs: &[ArchiveGap], started_ms: i64) -> Vec<ArchiveGap> {
    let is_disjoint = |imported: &ArchiveGap, recorded: &ArchiveGap| {
        imported.reason == GapReason::MissedImport
            && !recorded.affects_imports()
            && recorded.to_ms > started_ms
    };
    let [is_own_new, is_other_new] = [own, theirs].map(|gaps| {
        let has_start = |gap: &ArchiveGap| (gap.from_ms - 1..gap.to_ms).contains(&started_ms);
        gaps.iter().any(|gap| gap.reason == GapReason::NoCopy && !gap.is_final && has_start(gap))
    });
    let common = |own: &ArchiveGap, other: &ArchiveGap| {
        if is_disjoint(own, other) || is_disjoint(other, own) {
            return None;
        }
        let (from_ms, to_ms) = (own.from_ms.max(other.from_ms), own.to_ms.min(other.to_ms));
        // A copy that was absent knows nothing about the cause.
        let was_absent =
            matches!(own.reason, GapReason::NoCopy | GapReason::NotSubscribed | GapReason::MissedImport);
        // A wrong clock can date a lost reading before the start, and a new copy has never had that reading. A loss
        // that ends after the start meets the new copy's gap there.
        let is_misdated = |lost: &ArchiveGap| lost.reason != GapReason::NoCopy && lost.to_ms <= started_ms;
        let reason = match (own.reason, other.reason) {
            (lost, GapReason::Starting) if is_misdated(own) && is_other_new => lost,
            (GapReason::Starting, lost) if is_misdated(other) && is_own_new => lost,
            (GapReason::Starting, _) | (_, GapReason::Starting) => GapReason::Starting,
            // This cause affects all copies.
            (_, GapReason::WrongClock) => GapReason::WrongClock,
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

/// Marks the parts of open gaps in which the archive was not in effect yet.
pub(crate) fn mark_start(gaps: &mut Vec<ArchiveGap>, policy: &ArchivePolicy) {
    let mut rests = Vec::new();
    for gap in gaps.iter_mut().filter(|it| matches!(it.reason, GapReason::NoCopy | GapReason::Restored)) {
        if let Some(started_ms) =
            policy.started_ms.filter(|it| !gap.is_final && gap.from_ms == 0 && *it < gap.to_ms)
        {
            rests.push(ArchiveGap { from_ms: started_ms + 1, ..*gap });
            (gap.reason, gap.to_ms) = (GapReason::Starting, started_ms);
        }
    }
    gaps.append(&mut rests);
    normalize(gaps);
}

/// The gaps that the data set of `policy` takes over from an imported copy of an earlier one, up to its own start.
pub(crate) fn inherited(theirs: &[ArchiveGap], policy: &ArchivePolicy) -> Vec<ArchiveGap> {
    let started_ms = policy.started_ms.unwrap_or(0);
    let earlier = theirs.iter().filter(|gap| gap.is_reported() && gap.from_ms < started_ms);
    earlier.map(|gap| ArchiveGap { to_ms: gap.to_ms.min(started_ms), is_final: true, ..*gap }).collect()
}
