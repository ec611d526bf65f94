//! A shard's [recording subscriptions](crate::message::recording), and the gaps that it has yet to report.

use crate::base::ids::{QueuePos, SessionId};
use crate::base::shared_map::SharedMap;
use crate::message::recording::RecordingGap;
use crate::shard::session::Subscription;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The messages that a session's queue has dropped since its last notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::shard) struct UnreportedGap {
    pub(in crate::shard) gap: RecordingGap,
    /// The tail of the queue at the first drop.
    pub(in crate::shard) position: QueuePos,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::shard) struct RecordingSubscriptions {
    /// An index of the session states' routes. No set is empty.
    filters: BTreeMap<SessionId, BTreeSet<TopicFilter>>,
    pub(in crate::shard) gaps: SharedMap<SessionId, UnreportedGap>,
}

impl RecordingSubscriptions {
    /// Indexes a new or replaced route.
    pub(super) fn on_route(&mut self, session: SessionId, filter: &TopicFilter, subscription: &Subscription) {
        if subscription.is_recording() {
            self.filters.entry(session).or_default().insert(filter.clone());
        } else {
            self.on_unroute(session, filter);
        }
    }

    pub(super) fn on_unroute(&mut self, session: SessionId, filter: &TopicFilter) {
        if self.filters.get_mut(&session).is_some_and(|filters| filters.remove(filter) && filters.is_empty())
        {
            self.filters.remove(&session);
        }
    }

    pub(in crate::shard) fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    pub(in crate::shard) fn contains(&self, session: SessionId) -> bool {
        self.filters.contains_key(&session)
    }

    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = (SessionId, &TopicFilter)> {
        self.filters.iter().flat_map(|(session, filters)| filters.iter().map(|filter| (*session, filter)))
    }

    pub(in crate::shard) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.filters.keys().copied()
    }

    /// Adds `gap` to the unreported gap of a queue that ends at `tail`.
    pub(in crate::shard) fn on_dropped(&mut self, session: SessionId, gap: RecordingGap, tail: QueuePos) {
        match self.gaps.get_mut(&session) {
            Some(unreported) => unreported.gap = unreported.gap.merge(gap),
            None => _ = self.gaps.insert(session, UnreportedGap { gap, position: tail }),
        }
    }
}
