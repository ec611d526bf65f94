//! The `[backlog]` section: the messages that wait for durable sessions.

use crate::config::Config;
use crate::config::schema::section;
use broker_core::internal::backlog::{BacklogOptions, Overflow};
use serde::{Deserialize, Serialize};

section! {
    name = "backlog";

    /// The messages that wait for durable sessions. Long queues are kept on disk. Give all members of a
    /// cluster the same values.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct BacklogSection {
        /// Whether `limits.queue_messages_max` and `limits.queue_bytes_max` apply to durable sessions only
        /// while the disk or the memory budget is nearly full. By default true, unless one of them has been
        /// lowered.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "true"]
        pub bounded_by_disk: Option<bool> = None,
        /// The handling of a message for a full queue. "refuse_if_all_full": the publish is refused with 0x97,
        /// unless another queue or a connected subscriber takes it. "refuse": it is always refused.
        /// "drop_newest": the session misses the message. "drop_oldest": a disconnected session loses its oldest
        /// messages instead.
        pub when_full: Overflow = Overflow::RefuseIfAllFull,
    }
}

impl BacklogSection {
    /// The settings for the core.
    pub fn options(&self, config: &Config) -> BacklogOptions {
        let sharded = config.cluster.as_ref().filter(|cluster| cluster.federation().is_none());
        let mut options =
            BacklogOptions::new(config.storage.segment_bytes, sharded.map_or(1, |cluster| cluster.shards));
        options.policy.is_unlimited =
            self.bounded_by_disk.unwrap_or_else(|| BacklogOptions::is_unlimited_by_default(&config.limits));
        options.policy.overflow = self.when_full;
        // The log counts each byte of a new message at least twice, so half the margin leaves all of it free on disk.
        options.margin_bytes /= 2;
        options
    }
}
