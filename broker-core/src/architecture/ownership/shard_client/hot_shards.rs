//! Detects a shard that receives most of a busy gateway's publishes.

use crate::base::ids::ShardId;
use crate::base::time::{Duration, Instant};
use crate::event::Event;
use crate::membership::ShardMap;
use crate::topic::TopicName;
use std::collections::BTreeMap;

const WINDOW: Duration = Duration::from_secs(60);

/// One publish in this many is sampled. A prime seldom matches the period of a publisher's topics.
const SAMPLE_INTERVAL: u64 = 61;

/// No hot shard is reported below this many publishes a second, which one leader can handle.
const RATE_MIN: u64 = 1_000;

/// No hot shard is reported with fewer shards, where half of the publishes is close to a fair share.
const SHARDS_MIN: u16 = 4;

#[derive(Debug, Default)]
pub(super) struct HotShards {
    publishes: u64,
    since: Option<Instant>,
    shards: BTreeMap<ShardId, ShardLoadSamples>,
}

#[derive(Debug, Default)]
struct ShardLoadSamples {
    count: u64,
    /// The candidate and the counter of a Boyer-Moore majority vote.
    key: String,
    votes: u64,
}

impl HotShards {
    /// Counts a publish. At the end of a sampling period, returns an event if one shard received most of
    /// them.
    pub(super) fn record(&mut self, placement: ShardMap, topic: &TopicName, now: Instant) -> Option<Event> {
        self.publishes += 1;
        if !self.publishes.is_multiple_of(SAMPLE_INTERVAL) || placement.shards() < SHARDS_MIN {
            return None;
        }
        let (samples, key) =
            (self.shards.entry(placement.topic_shard(topic)).or_default(), placement.key(topic.as_str()));
        samples.count += 1;
        if samples.votes == 0 {
            key.clone_into(&mut samples.key);
        }
        samples.votes = if samples.key == key { samples.votes + 1 } else { samples.votes - 1 };
        let elapsed = now.saturating_since(*self.since.get_or_insert(now));
        if elapsed < WINDOW {
            return None;
        }
        let HotShards { publishes, shards, .. } = std::mem::take(self);
        let (shard, ShardLoadSamples { count, key, .. }) =
            shards.into_iter().max_by_key(|(_, samples)| samples.count)?;
        let percent = (100 * count * SAMPLE_INTERVAL / publishes) as u8;
        (percent > 50 && publishes >= RATE_MIN * elapsed.as_secs()).then_some(Event::HotShard {
            shard,
            percent,
            key,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Event, HotShards, Instant, ShardMap, TopicName};

    fn report(levels: u8, rate: u64) -> Option<Event> {
        let (mut hot, placement) = (HotShards::default(), ShardMap::new(16).with_key_levels(levels));
        (0..62 * rate).find_map(|nth| {
            let topic = TopicName::parse(format!("site/lab/{}", nth % 100).into()).expect("valid");
            hot.record(placement, &topic, Instant::from_millis(nth * 1_000 / rate))
        })
    }

    #[test]
    fn common_prefix_is_reported_under_load_and_a_longer_key_spreads_it() {
        assert!(
            matches!(report(2, 1_100), Some(Event::HotShard { percent: 100, key, .. }) if key == "site/lab")
        );
        assert!(report(2, 500).is_none());
        assert!(report(3, 1_100).is_none());
    }
}
