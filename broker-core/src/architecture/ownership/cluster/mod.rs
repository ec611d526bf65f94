//! Cluster-wide metadata: members, the meta group, the cluster ID and the feature level.

pub(super) mod admin;
pub(super) mod cluster_id;
pub(super) mod members;
pub(super) mod meta_group;
pub(super) mod metadata_sync;
pub(super) mod shard_key;
