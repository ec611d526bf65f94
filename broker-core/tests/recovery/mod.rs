//! Tests of members that start on lost, rolled-back or corrupt data directories.

mod damage;
mod identity;
mod replacement;
mod rollback;

use crate::nodes::{Nodes, SHARDS};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Duration;
use std::collections::BTreeSet;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);
const SEEDS: u64 = 8;

/// Long enough for the grace period before a new cluster is founded, and for several elections.
const ELECTIONS: Duration = Duration::from_secs(8);

/// A running cluster of three nodes with a leader in every group.
fn cluster(seed: u64) -> Nodes {
    let mut nodes = Nodes::new(3, 100 * seed);
    nodes.advance(ELECTIONS);
    nodes
}

/// Publishes `rounds` messages to every shard through the client of `gateway`. Returns whether all
/// of them were acknowledged.
fn commits_everywhere(nodes: &mut Nodes, gateway: NodeId, rounds: usize) -> bool {
    let before = nodes.acknowledged;
    for shard in (0..SHARDS).cycle().take(rounds * usize::from(SHARDS)) {
        nodes.publish_retained(gateway, ShardId(shard));
        nodes.settle();
    }
    nodes.advance(Duration::from_secs(1));
    nodes.acknowledged - before == rounds * usize::from(SHARDS)
}

/// The nodes that have reported a matching event.
fn reporters(nodes: &Nodes, matches: impl Fn(&Event) -> bool) -> BTreeSet<NodeId> {
    nodes.events.iter().filter(|(_, event)| matches(event)).map(|(node, _)| *node).collect()
}
