//! The `[sharding]` section: the part of a topic that selects its shard.

use crate::config::schema::section;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::membership::ClusterMetadata;
use serde::{Deserialize, Serialize};

section! {
    name = "sharding";

    /// The mapping of topics to shards in the `ownership` architecture. It applies when a cluster is
    /// founded, and must be the same on all founders. To change it, restore a backup into a new cluster.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct ShardingOptions {
        /// The number of leading topic levels that select a topic's shard; 2 if unset. One
        /// connection's messages with the same key and QoS stay in order, and all messages with one key
        /// share a leader's capacity. 0 uses the whole topic, like clusters of older versions.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "2"]
        pub key_levels: Option<u8> = None,
    }
}

impl ShardingOptions {
    pub fn founding_key(&self) -> FoundingKey {
        self.key_levels.map_or(FoundingKey::DEFAULT, |levels| FoundingKey {
            levels,
            is_explicit: true,
            extension: None,
        })
    }

    /// Logs a warning if the cluster was founded with another key than the configured one.
    pub fn warn_if_ignored(&self, metadata: &ClusterMetadata) {
        let current = metadata.placement().key_levels();
        if let Some(configured) =
            self.key_levels.filter(|levels| *levels != current && metadata.version() > 0)
        {
            tracing::warn!(
                name: "shard_key_ignored", target: "peers",
                "`sharding.key_levels = {configured}` applies only when a cluster is founded, and this cluster \
                 uses {current}; to change it, restore a backup into a new cluster (docs/guide/topics.md)"
            );
        }
    }
}
