//! Provides statistics on the shards that this node leads, and publishes the node's `$SYS`
//! messages, each through the shard that owns its topic.

use super::Ownership;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{NodeId, ShardId};
use crate::gateway::LeaderTotals;
use crate::shard::ShardState;
use crate::view::health::GroupHealth;
use crate::view::{ShardStats, ShardView};

impl Ownership {
    /// The totals over the shards that this node leads.
    pub fn leader_totals(&self) -> LeaderTotals {
        self.led_shard_states().fold(LeaderTotals::default(), |sum, state| sum.and(LeaderTotals::of(state)))
    }

    /// The applied state of each shard that this node leads.
    pub fn led_shard_states(&self) -> impl Iterator<Item = &ShardState> {
        let led = self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some());
        led.map(|(_, replica)| &replica.state)
    }

    /// This node's view of all shards. `summarize` summarizes the state of each shard that the node
    /// leads.
    pub fn shards(&self, summarize: fn(&ShardState) -> ShardStats) -> Vec<ShardView> {
        self.placement.all().map(|shard| self.shard_view(shard, summarize)).collect()
    }

    fn shard_view(&self, shard: ShardId, summarize: fn(&ShardState) -> ShardStats) -> ShardView {
        let led = self.replicas.get(shard).filter(|replica| replica.serving_since().is_some());
        let held = led.map(|replica| {
            let connected = |node: &NodeId| *node == self.node || self.peers.is_up(*node);
            let behind = replica.group().replication_lag().into_iter();
            let behind = behind.map(|(node, entries)| (node, connected(&node).then_some(entries)));
            ShardStats { behind: behind.collect_btree(), ..summarize(&replica.state) }
        });
        let GroupHealth { leader, term, .. } = self.group_health(shard);
        ShardView { shard, leader: if held.is_some() { Some(self.node) } else { leader }, term, held }
    }

    /// Whether part of an earlier `$SYS` report is still unanswered.
    pub fn is_reporting(&self) -> bool {
        self.shard_client.is_reporting()
    }
}
