//! Integration tests of the core.

mod backup;
mod federated_timeouts;
mod leadership_transfer;
mod nodes;
mod raft_groups;
mod recovery;
mod scenarios;
mod shard_model;
mod topic_matching;
