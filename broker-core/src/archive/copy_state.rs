//! The knowledge that a file keeps beside its rows: its gaps, its queue, and the deletions and imports that it has
//! carried out.

use super::exclusions;
use super::gaps::{self, ArchiveGap, GapReason};
use super::inventory::{ArchiveInventory, HOUR_MS, HourDigests};
use super::policy::{ArchiveFilter, ArchivePolicy, ArrivalPeriod};
use super::row::LATEST_MS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The state of a file. A store keeps the gaps in a table, and the other fields as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyState {
    /// The ID of the data set, unless the file has only a selection.
    pub data_set: Option<String>,
    /// The time before the last barrier, or 0.
    pub synced_ms: i64,
    /// The hashes of the deletions that have been carried out.
    pub deleted: Vec<u64>,
    /// The IDs of the latest imports for which the file has the rows, or a gap.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<u64>,
    /// The queue that feeds the file.
    pub queue: QueueState,
    /// The periods in which the file may lack readings, sorted by time.
    #[serde(skip)]
    pub gaps: Vec<ArchiveGap>,
}

/// The knowledge of a file about the queue that feeds it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueState {
    /// The session whose subscriptions and positions follow. `None` until it has subscribed.
    pub(crate) session: Option<u64>,
    pub(crate) subscriptions: SubscriptionTimes,
    /// The filters that were not in effect yet when the session subscribed, until their start is known.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) starting: BTreeSet<String>,
    /// The [`ArchivePolicy::filter_starts`] that the file has accounted for.
    pub(crate) filter_starts: u64,
    /// The next position of each shard's queue.
    pub(crate) positions: BTreeMap<u16, u64>,
    /// The `positions` when the last deletion was finished.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) deleted_before: BTreeMap<u16, u64>,
    /// The arrival of the last reading, while readings exceed the budget.
    pub(crate) discarded_ms: Option<i64>,
}

/// The readings that a whole copy vouches for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyCoverage {
    /// The periods that it lacks.
    pub gaps: Vec<ArchiveGap>,
    /// The IDs of the imports that it accounts for. It lacks the readings of all others.
    pub imports: Vec<u64>,
}

/// For each filter, the time of its request and the time of the subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct SubscriptionTimes(pub(crate) BTreeMap<String, (i64, i64)>);

impl SubscriptionTimes {
    /// The time of the subscription to `filter`. One from before its latest request does not count.
    pub(crate) fn of(&self, filter: &ArchiveFilter) -> Option<i64> {
        let (added_ms, at_ms) = self.0.get(&filter.filter)?;
        (*added_ms == filter.added_ms).then_some(*at_ms)
    }
}

impl CopyState {
    /// The state of the file that replaces a damaged one, whose state was `old` if that is readable. The rows of the
    /// periods `lost` may be missing.
    pub fn salvaged(old: Option<CopyState>, lost: &[ArrivalPeriod], now_ms: i64) -> CopyState {
        // Without a state, the file counts as new, and vouches for nothing.
        let Some(mut state) = old.filter(|state| state.synced_ms > 0) else { return CopyState::default() };
        let gap = |period: &ArrivalPeriod| {
            // Only a fast clock has stamped the readings of a later hour.
            let end_ms = if period.from_ms > now_ms { period.from_ms + HOUR_MS } else { now_ms };
            ArchiveGap::open(period.from_ms, period.to_ms.min(end_ms), GapReason::Damaged)
        };
        state.gaps.extend(lost.iter().map(gap));
        gaps::normalize(&mut state.gaps);
        state
    }

    /// The inventory of a file with these `hours`, which vouches for all times outside its gaps.
    pub fn inventory(&self, hours: HourDigests) -> ArchiveInventory {
        let (gaps, imports) = (self.gaps.clone(), self.imports.clone());
        ArchiveInventory { hours, gaps, imports, synced_ms: self.synced_ms, deletions: None }
    }

    /// Whether the file is meant as a whole copy, but has never had all readings of any time.
    pub fn is_unfinished(&self) -> bool {
        self.data_set.is_some() && self.synced_ms == 0
    }

    /// If the file is a whole copy: the ID of its data set, and the extent of an import of it.
    pub fn coverage(&self) -> Option<(String, CopyCoverage)> {
        let unsynced = ArchiveGap::open(self.synced_ms, LATEST_MS, GapReason::Restored);
        let gaps =
            self.gaps.iter().copied().chain([unsynced]).map(|gap| ArchiveGap { is_final: true, ..gap });
        Some((self.data_set.clone()?, CopyCoverage { gaps: gaps.collect(), imports: self.imports.clone() }))
    }

    /// Records that a file which no queue feeds, such as a backup, has fetched all rows of `source`.
    pub fn follow(&mut self, source: &ArchiveInventory) {
        // The source's clock may have been set back.
        let known_ms = self.synced_ms.min(source.synced_ms);
        self.gaps.push(ArchiveGap::open(known_ms, LATEST_MS, GapReason::NoCopy));
        self.synced_ms = source.synced_ms;
        // A new import can have any arrival times.
        if source.imports.iter().any(|id| !self.imports.contains(id)) {
            self.gaps.extend(source.gaps.iter().filter(|gap| gap.affects_imports()));
            self.imports.clone_from(&source.imports);
        }
        // The source's gaps are this file's, even if the cluster may yet fill them.
        let theirs = Vec::from_iter(source.gaps.iter().map(|gap| ArchiveGap { is_final: true, ..*gap }));
        self.gaps = gaps::intersect(&self.gaps, &theirs, LATEST_MS);
    }

    /// Records that the file has none of the readings that the deletions of `policy` were meant for.
    pub fn finish_deletions(&mut self, policy: &ArchivePolicy) {
        self.deleted = policy.deletions.iter().map(exclusions::hash).collect();
        self.queue.deleted_before.clone_from(&self.queue.positions);
    }
}
