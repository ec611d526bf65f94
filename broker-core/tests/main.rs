//! Integration tests of the core.

mod annotations;
mod backlog;
mod backup;
mod bridge;
mod cluster_time;
mod control_characters;
mod crowds;
mod disk_stalls;
mod drop_alerts;
mod fan_out;
mod federated_groups;
mod federated_links;
mod federated_timeouts;
mod group_queues;
mod leadership_transfer;
mod lost_gateway;
mod packet_order;
mod presence;
mod presence_events;
mod raft_groups;
mod readiness;
mod recovery;
// These tests lower a threshold. Testing the whole workspace enables the feature.
#[cfg(feature = "simulation")]
mod retained_cursors;
mod scenarios;
mod settings;
mod shard_key;
mod shard_model;
mod slow_links;
mod stuck_sessions;
mod support;
mod topic_matching;
mod wrong_clocks;

// The crate `quorate-testbed` is included as a module. As a dev-dependency, it would make `cargo test --lib`
// wait for the optimised build of the core.
#[path = "../testbed/src/lib.rs"]
#[expect(dead_code, unreachable_pub, reason = "the module is also a crate, with other users")]
mod testbed;
