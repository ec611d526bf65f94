//! The connection that feeds this node's copy, and the barriers that it has passed.

use broker_core::ids::{SessionId, ShardId};
use quorate_common::admin_types::archive::{ArchiveFilter, ArchivePolicy};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// A connection whose subscriptions are stored.
#[derive(Debug)]
pub(in crate::admin_api) struct ArchiveSubscription {
    pub(in crate::admin_api) session: SessionId,
    pub(in crate::admin_api) filters: Vec<ArchiveFilter>,
    /// The shards in which the filters can match.
    pub(in crate::admin_api) shards: Vec<ShardId>,
}

impl ArchiveSubscription {
    /// Whether subscriptions to `filters` are exactly those of `policy`.
    pub(in crate::admin_api) fn has_filters(filters: &[ArchiveFilter], policy: &ArchivePolicy) -> bool {
        let keys = |filters: &[ArchiveFilter]| {
            Vec::from_iter(filters.iter().map(|it| (it.filter.clone(), it.added_ms)))
        };
        keys(filters) == keys(&policy.filters)
    }
}

#[derive(Debug, Default)]
pub(in crate::admin_api) struct ArchiveBarriers {
    pub(in crate::admin_api) feed: RefCell<Option<Rc<ArchiveSubscription>>>,
    /// The shards whose markers each barrier in progress lacks.
    pub(in crate::admin_api) pending: RefCell<BTreeMap<u64, BTreeSet<ShardId>>>,
    /// The start of the last barrier that the current feed has passed.
    pub(in crate::admin_api) passed_at: Cell<Option<Instant>>,
    /// The system time of the same, until it is stored.
    pub(in crate::admin_api) synced_ms: Cell<Option<i64>>,
}

impl ArchiveBarriers {
    pub(in crate::admin_api) fn set_feed(&self, feed: Option<ArchiveSubscription>) {
        self.feed.replace(feed.map(Rc::new));
        self.passed_at.set(None);
        self.synced_ms.set(None);
    }

    pub(in crate::admin_api) fn has_feed(&self) -> bool {
        self.feed.borrow().is_some()
    }

    /// The age of the last barrier of the current feed.
    pub(in crate::admin_api) fn lag(&self) -> Option<Duration> {
        self.passed_at.get().map(|at| at.elapsed())
    }

    pub(in crate::admin_api) fn take_synced_ms(&self) -> Option<i64> {
        self.synced_ms.take()
    }

    pub(in crate::admin_api) fn on_stored(&self, markers: &[(u64, ShardId)]) {
        for (token, shard) in markers {
            self.pending.borrow_mut().entry(*token).and_modify(|shards| _ = shards.remove(shard));
        }
    }

    pub(in crate::admin_api) fn is_current(&self, feed: &Rc<ArchiveSubscription>) -> bool {
        self.feed.borrow().as_ref().is_some_and(|current| Rc::ptr_eq(current, feed))
    }
}
