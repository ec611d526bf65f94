//! Log lines about data directories that were lost, rolled back or mixed up.

use broker_core::ids::{NodeId, ShardId};
use tracing::error;

pub(super) fn empty_member_fenced(by: NodeId) {
    error!(
        name: "empty_member_fenced", target: "peers",
        peer = by.0,
        "this node started with an empty data directory, but node {by} has seen it with different data, so it neither votes nor serves. \
         Restore the original data directory, or replace this node under a new ID with `quorate members replace`. If a \
         majority of the disks is lost, keep the data directory of node {by}: see docs/guide/recovery.md"
    );
}

pub(super) fn foreign_cluster(peer: NodeId, own: u64, theirs: u64) {
    error!(
        name: "foreign_cluster", target: "peers",
        peer = peer.0,
        "node {peer} holds the data of another cluster (identity {theirs:016x}; this cluster is {own:016x}), so the link to it is not \
         used. Members with empty data directories may have founded a new cluster. Keep the data directories of both: see \
         docs/guide/recovery.md"
    );
}

pub(super) fn replica_diverged(shard: ShardId, leader: NodeId, index: u64) {
    error!(
        name: "replica_diverged", target: "shards",
        shard = shard.0, leader = leader.0,
        "this replica is quarantined: it has committed entries up to {index} that its leader, node {leader}, lacks. Were data \
         directories restored from copies? This one may hold the only copy of acknowledged messages. Copy it, then replace this node \
         with `quorate members replace`: see docs/guide/recovery.md"
    );
}
