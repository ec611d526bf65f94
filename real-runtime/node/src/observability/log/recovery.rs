//! Log lines about data directories that were lost, rolled back or mixed up.

use broker_core::ids::{NodeId, ShardId};
use broker_core::view::health::replacement_advice;
use std::fmt::Display;
use tracing::error;

/// Advice on replacing this node, for a log line. `own` is its node ID, if known.
fn own_replacement(own: Option<NodeId>) -> String {
    own.map_or_else(|| "replace this node with `quorate join --replace`".to_owned(), replacement_advice)
}

pub(super) fn peer_identity_refused(peer: NodeId, why: &dyn Display) {
    error!(
        name: "stranger_refused", target: "peers",
        peer = peer.0,
        "refused the node that claims to be member {peer}: {why}; {}", replacement_advice(peer)
    );
}

pub(super) fn identity_rejected(own: Option<NodeId>, peer: NodeId, why: &dyn Display) {
    error!(
        name: "taken_for_stranger", target: "peers",
        peer = peer.0,
        "node {peer} refuses this node: {why}; put back the latest data directory if it still exists; {}",
        own_replacement(own)
    );
}

pub(super) fn empty_member_fenced(own: Option<NodeId>, by: NodeId) {
    error!(
        name: "empty_member_fenced", target: "peers",
        peer = by.0,
        "this node started with an empty data directory, but node {by} has seen it with different data, so it neither votes nor serves. \
         Put back the original data directory if it still exists. If a majority of the disks is lost, keep the data directory of \
         node {by}. Otherwise, {}", own_replacement(own)
    );
}

pub(super) fn outdated_member_fenced(own: Option<NodeId>, by: NodeId) {
    error!(
        name: "outdated_member_fenced", target: "peers",
        peer = by.0,
        "this node's data directory is an outdated copy: node {by} has seen it with newer data, so it \
         neither votes nor serves, even after a restart. Put back the latest data directory if it still \
         exists. If a majority of the members is outdated, keep the data directory of node {by}. \
         Otherwise, {}", own_replacement(own)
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
         directories restored from copies? This one may hold the only copy of acknowledged messages. \
         Keep it, and save them with `quorate backup --data` (docs/guide/recovery.md)"
    );
}
