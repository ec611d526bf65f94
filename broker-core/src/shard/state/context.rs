//! The identity, limits and clock of a shard, which all parts of its state use.

use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{SessionId, ShardId};
use crate::base::time::{ClockOffset, WallTime};
use crate::membership::{FilterShards, ShardMap};
use crate::message::Message;
use crate::shard::deadlines::Deadlines;
use crate::shard::downtime::DowntimeLog;
use crate::shard::entry::QueueLimits;
use crate::shard::shard_set::ShardSet;
use crate::topic::TopicFilter;

/// The state that a shard's sessions and topics share.
#[derive(Clone, Debug)]
pub(super) struct ShardContext {
    pub(super) shard: ShardId,
    pub(super) placement: ShardMap,
    pub(super) limits: QueueLimits,
    /// The feature level at which entries are applied.
    pub(super) level: FeatureLevel,
    /// The time of the last entry applied.
    pub(super) time: WallTime,
    /// The offset of the system clock of a standalone node, or of the leader.
    pub(super) clock: ClockOffset,
    pub(super) downtimes: DowntimeLog,
    pub(super) deadlines: Deadlines,
}

impl ShardContext {
    /// The limits of a gateway's queue for clean sessions: none from feature level 4 on. Below that, one
    /// session's limits applied, and an old log must replay to the same state.
    pub(super) fn clean_limits(&self) -> Option<&QueueLimits> {
        (self.level < FeatureLevel::LOSSLESS_CLEAN_QUEUES).then_some(&self.limits)
    }

    /// The Unix time of the last entry, in milliseconds.
    pub(super) fn unix_ms(&self) -> u64 {
        self.clock.wall(self.time).as_millis()
    }

    /// Whether this is the home shard of `session`.
    pub(super) fn is_home_of(&self, session: SessionId) -> bool {
        session.shard() == self.shard
    }

    /// The shards in which a filter can match.
    pub(super) fn shards_of(&self, filter: &TopicFilter) -> ShardSet {
        match self.placement.filter_shards(filter) {
            FilterShards::One(shard) => [shard].into_iter().collect(),
            FilterShards::All => self.placement.all().collect(),
        }
    }

    /// The shards in which any of the filters can match.
    pub(super) fn shards_of_all<'f>(&self, filters: impl Iterator<Item = &'f TopicFilter>) -> ShardSet {
        filters.fold(ShardSet::default(), |all, filter| all.union(self.shards_of(filter)))
    }

    /// Whether `message` is a bridge's copy of an old retained message.
    pub(super) fn is_copy(&self, message: &Message) -> bool {
        message.is_copy() && self.level >= FeatureLevel::MESSAGE_MARKS
    }
}
