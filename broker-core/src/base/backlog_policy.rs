//! The settings for messages that wait for durable sessions. See `docs/internals/backlog.md`.

use super::feature_level::FeatureLevel;
use super::limits::Limits;
use serde::{Deserialize, Serialize};

/// The handling of a message for a session whose queue is full. The variant order is part of the on-disk
/// format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Overflow {
    /// The session misses the new message.
    DropNewest,
    /// A disconnected session loses its oldest messages instead.
    DropOldest,
    /// The publish is refused, so no subscriber receives the message.
    Refuse,
    /// The session misses the new message if another queue or a connected subscriber takes it. Otherwise the
    /// publish is refused.
    #[default]
    RefuseIfAllFull,
}

/// The backlog settings that affect how entries are applied, and are therefore replicated in a shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogPolicy {
    /// The approximate size of a message segment.
    pub segment_bytes: u32,
    /// The size of a shard's queued messages above which the oldest are sealed into a segment. It
    /// also bounds the shard's page cache.
    pub memory_bytes: u32,
    /// Whether a session's queue may exceed `queue_messages_max` and `queue_bytes_max`.
    pub is_unlimited: bool,
    /// The handling of a message for a full queue.
    pub overflow: Overflow,
}

impl BacklogPolicy {
    /// The feature level required to apply this policy.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self.overflow {
            Overflow::RefuseIfAllFull => FeatureLevel::LOSSLESS_QUEUES,
            Overflow::DropNewest | Overflow::DropOldest | Overflow::Refuse => FeatureLevel::MESSAGE_SEGMENTS,
        }
    }

    /// The nearest policy that all replicas at `level` can apply.
    pub(crate) fn at_level(self, level: FeatureLevel) -> Self {
        if level < self.level() { BacklogPolicy { overflow: Overflow::DropNewest, ..self } } else { self }
    }
}

/// A node's backlog configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogOptions {
    /// The policy while disk space is ample.
    pub policy: BacklogPolicy,
    /// When the free disk space for new messages falls below this, the per-session queue limits are enforced,
    /// so that one abandoned session cannot fill the disk.
    pub margin_bytes: u64,
    /// The memory for the slots of all queues and the indexes of their segments. Its last quarter is the
    /// margin in which the queue limits are enforced.
    pub memory_budget_bytes: u64,
}

impl BacklogOptions {
    /// The defaults for a node with `shards` shards, in proportion to the size of its WAL segments.
    pub fn new(wal_segment_bytes: u64, shards: u16) -> Self {
        let unit = wal_segment_bytes.clamp(512 << 10, 16 << 20) as u32;
        let segment_bytes = unit / 32;
        let memory_bytes = (unit / u32::from(shards.max(1))).max(2 * segment_bytes);
        BacklogOptions {
            policy: BacklogPolicy {
                segment_bytes,
                memory_bytes,
                is_unlimited: true,
                overflow: Overflow::default(),
            },
            margin_bytes: 16 * u64::from(unit),
            memory_budget_bytes: u64::MAX,
        }
    }

    /// Whether queues may exceed `limits` while there is space, unless the configuration decides that. Only a
    /// lowered limit always applies, so that raising a limit never shortens a backlog.
    pub fn is_unlimited_by_default(limits: &Limits) -> bool {
        let default = Limits::default();
        limits.queue_messages_max >= default.queue_messages_max
            && limits.queue_bytes_max >= default.queue_bytes_max
    }

    /// The part of the memory budget in which the queue limits are enforced.
    pub(crate) fn memory_margin_bytes(&self) -> u64 {
        self.memory_budget_bytes / 4
    }

    /// The policy to use after `current`. Once enforced, the queue limits are lifted only at twice the margins
    /// (hysteresis).
    pub(crate) fn policy_for(
        &self,
        headroom: BacklogHeadroom,
        current: Option<BacklogPolicy>,
    ) -> BacklogPolicy {
        let factor = if current.is_some_and(|current| !current.is_unlimited) { 2 } else { 1 };
        let is_ample = headroom.disk_bytes >= factor * self.margin_bytes
            && headroom.memory_bytes >= factor * self.memory_margin_bytes();
        BacklogPolicy { is_unlimited: self.policy.is_unlimited && is_ample, ..self.policy }
    }
}

/// The resources that are left for queues to grow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BacklogHeadroom {
    /// The disk space for new messages.
    pub(crate) disk_bytes: u64,
    /// The unused part of the memory budget.
    pub(crate) memory_bytes: u64,
}
