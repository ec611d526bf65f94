//! Integration tests of the core.

mod backlog;
mod backup;
mod bridge;
mod crowds;
mod disk_stalls;
mod fan_out;
mod federated_groups;
mod federated_links;
mod federated_timeouts;
mod group_queues;
mod leadership_transfer;
mod nodes;
mod packet_order;
mod presence;
mod raft_groups;
mod recovery;
mod scenarios;
mod settings;
mod shard_key;
mod shard_model;
mod slow_links;
mod testbed;
mod topic_matching;
