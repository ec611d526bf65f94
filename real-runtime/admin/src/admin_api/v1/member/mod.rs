//! The RPCs through which an API route collects data from every member. Each member reports its own
//! connections and the shards that it leads, and the route's handler merges the responses.

pub(super) mod alert_history;
pub(super) mod bridges;
pub(super) mod history;

use crate::admin_api::activity::{cluster_time_ms, records};
use crate::admin_api::member_handlers::{register, register_read, register_shard_read};
use quorate_node::production::ProductionNode;
use quorate_node::queries::{clients, dead_letters, sessions, stuck, topic_tree, topics};

/// Registers the RPC handlers on `node`, whose ID is `own`, and starts to record the node's statistics
/// history.
pub(in crate::admin_api) fn start(node: &ProductionNode, own: u32) {
    register(node, async move |call: clients::ListClients, node| call.run(&node, own));
    register_shard_read(node, move |call: sessions::LookupClient, browser| Ok(call.run(browser, own)));
    register_shard_read(node, move |call: sessions::ListSessions, browser| Ok(call.run(browser, own)));
    register_shard_read(node, |call: sessions::QueueSizes, browser| Ok(call.run(browser)));
    register_shard_read(node, |call: sessions::FindGroups, browser| Ok(call.run(browser)));
    register_shard_read(node, |call: topics::ListRetained, browser| call.run(browser));
    register_shard_read(node, |call: topics::CountFilters, browser| Ok(call.run(browser)));
    register(node, async |call: clients::KickClients, node| call.run(&node));
    register_read(node, |call: sessions::CountLocalSubscriptions, browser| Ok(call.run(browser)));
    register(node, sessions::DeleteSession::run);
    register(node, stuck::SkipMessage::run);
    register(node, bridges::ListBridges::run);
    register_shard_read(node, |call: dead_letters::ListDeadLetters, browser| Ok(call.run(browser)));
    register(node, dead_letters::RemoveDeadLetters::run);
    register(node, async |call: topic_tree::ListTopicLevel, node| {
        let now_ms = cluster_time_ms(&node);
        Ok(call.run(&records(&node).topics, now_ms))
    });
    register(node, async |call: topic_tree::ReadTopicValue, node| {
        let now_ms = cluster_time_ms(&node);
        Ok(call.run(&records(&node).topics, now_ms))
    });
    register(node, async |call: alert_history::ListAlertRecords, node| Ok(call.run(&node)));
    history::start(node);
}
