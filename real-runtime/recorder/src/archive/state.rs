//! The state that a file keeps beside its rows.

use quorate_common::admin_types::archive::{ArchiveFilter, ArchivePolicy};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The content of the table `state`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ArchiveState {
    /// The ID of the data set, unless the file has only a selection.
    pub(super) data_set: Option<String>,
    /// The time before the last barrier, or 0.
    pub(super) synced_ms: i64,
    /// The hashes of the deletions that have been carried out.
    pub(super) deleted: Vec<u64>,
    /// The IDs of the latest imports for which the file has the rows, or a gap.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) imports: Vec<u64>,
    pub(super) queue: QueueState,
}

/// The knowledge of a file about the queue that feeds it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct QueueState {
    /// The session whose subscriptions and positions follow. `None` until it has subscribed.
    pub(super) session: Option<u64>,
    /// For each filter, the time of its request and the time of the subscription.
    pub(super) subscriptions: BTreeMap<String, (i64, i64)>,
    /// The next position of each shard's queue.
    pub(super) positions: BTreeMap<u16, u64>,
    /// The arrival of the last reading, while readings exceed the budget.
    pub(super) discarded_ms: Option<i64>,
    #[serde(skip)]
    pub(super) attached: u64,
}

impl QueueState {
    /// The time of the subscription to each filter of `policy` that has one.
    pub(super) fn subscribed_ms(&self, policy: &ArchivePolicy) -> BTreeMap<String, i64> {
        policy.filters.iter().filter_map(|it| Some((it.filter.clone(), self.subscribed_at(it)?))).collect()
    }

    pub(super) fn subscribed_at(&self, filter: &ArchiveFilter) -> Option<i64> {
        let (added_ms, at_ms) = self.subscriptions.get(&filter.filter)?;
        (*added_ms == filter.added_ms).then_some(*at_ms)
    }
}
