//! Topic-to-shard hashing. A topic's *shard key*, its first levels, is hashed with XXH64, and the hash is
//! scaled to the number of shards. A client identifier is mapped to the shard of its session likewise.

use super::xxh64::{HashDomain, hash};
use crate::base::ids::ShardId;
use crate::topic::{TopicFilter, TopicName};

/// The mapping of topics and sessions to shards. It is the same on every node and in every version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardMap {
    shards: u16,
    key_levels: u8,
}

/// The shards in which a topic filter can match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterShards {
    /// A single shard, because the filter's shard key has no wildcard.
    One(ShardId),
    /// Every shard of the cluster: the filter's shard key has a wildcard.
    All,
}

impl FilterShards {
    /// Whether the filter can match in `shard`.
    pub(crate) fn contains(self, shard: ShardId) -> bool {
        match self {
            FilterShards::One(only) => only == shard,
            FilterShards::All => true,
        }
    }
}

impl ShardMap {
    /// Creates the mapping for a cluster with `shards` shards, whose shard key is the whole topic.
    ///
    /// # Panics
    /// If `shards` is 0.
    pub fn new(shards: u16) -> Self {
        assert!(shards > 0, "a cluster needs at least one shard");
        ShardMap { shards, key_levels: 0 }
    }

    /// The number of shards.
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// All shards, in order.
    pub fn all(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shards()).map(ShardId)
    }

    /// The shard that holds the messages of a topic.
    pub fn topic_shard(&self, topic: &TopicName) -> ShardId {
        self.shard_of(hash(HashDomain::Topic, self.key(topic.as_str()).as_bytes()))
    }

    /// The shard that holds the session of a client identifier.
    pub fn session_shard(&self, client_id: &str) -> ShardId {
        self.shard_of(hash(HashDomain::Session, client_id.as_bytes()))
    }

    /// The shards in which `filter` can match. The `$share/name/` prefix of a shared subscription
    /// is ignored.
    pub fn filter_shards(&self, filter: &TopicFilter) -> FilterShards {
        let text = self.key(filter.as_str());
        // In a valid filter, `+` and `#` occur only as wildcards.
        if text.contains(['+', '#']) {
            FilterShards::All
        } else {
            FilterShards::One(self.shard_of(hash(HashDomain::Topic, text.as_bytes())))
        }
    }

    /// Maps a hash to a shard by multiply-shift instead of modulo. This gives equal shares for any
    /// number of shards.
    fn shard_of(&self, hash: u64) -> ShardId {
        let product = u128::from(hash) * u128::from(self.shards);
        ShardId(u16::try_from(product >> 64).expect("the result is below the shard count"))
    }

    /// Hashes only the first `levels` levels of a topic. 0 hashes the whole topic.
    #[must_use]
    pub fn with_key_levels(self, levels: u8) -> Self {
        ShardMap { key_levels: levels, ..self }
    }

    /// The number of levels in the shard key, or 0 for the whole topic.
    pub fn key_levels(&self) -> u8 {
        self.key_levels
    }

    /// The shard key of a topic name or filter.
    pub(crate) fn key<'t>(&self, topic: &'t str) -> &'t str {
        let mut separators = topic.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
        let end = usize::from(self.key_levels).checked_sub(1).and_then(|nth| separators.nth(nth));
        end.map_or(topic, |(end, _)| &topic[..end])
    }
}

#[cfg(test)]
mod tests;
