//! Renders the cluster's [`Health`] as the nodes and shards of `/api/cluster`. A number that no
//! node has reported is `null`.

use super::member_responses::MemberResponses;
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, MemberState};
use broker_core::view::health::{GroupHealth, GroupState, Health};
use quorate_common::admin_types::cluster::{HealthSummary, Node, Replica, Shard};
use quorate_common::admin_types::node::{NodeStatus, ShardStats};
use std::collections::BTreeMap;

/// The state of this node's connection to a member.
#[derive(Clone, Debug)]
pub(super) struct MemberLink {
    pub(super) address: String,
    /// True if the member is connected or is this node. Also true if this node does not try to connect to the
    /// member, for example because this node has left the cluster.
    pub(super) is_connected: bool,
    /// Seconds since the connection was lost. `None` if the member is connected or never was.
    pub(super) down_s: Option<u64>,
}

/// Merges all nodes' observations of cluster health.
pub(super) fn merged_health(own: Health, responses: &MemberResponses<NodeStatus>) -> Health {
    let others = responses.iter().filter(|(node, _)| **node != own.node);
    let others: Vec<Health> = others.filter_map(|(_, response)| response.health.clone()).collect();
    Health::merge(&[vec![own], others].concat())
}

/// Whether `responses` cover all sessions and messages of the cluster. That needs a response from every
/// shard's leader or, in an architecture without quorums, from every member.
pub(super) fn is_complete<T>(health: &Health, responses: &MemberResponses<T>) -> bool {
    match health.has_quorums() {
        true => {
            health.shards().all(|shard| shard.leader.is_some_and(|leader| responses.contains_key(&leader)))
        }
        false => health.members.iter().all(|member| responses.contains_key(member)),
    }
}

/// The cluster-wide health summary.
pub(super) fn summary(health: &Health, responses: &MemberResponses<NodeStatus>) -> HealthSummary {
    HealthSummary {
        has_quorums: Some(health.has_quorums()),
        tolerated_failures: health.tolerance(),
        meta_group: health.meta().map(|meta| meta.state),
        problems: health.problems.clone(),
        missing_links: health.missing_links.iter().map(|(one, other)| (one.0, other.0)).collect(),
        full_disks: health.full_disks.iter().map(|node| node.0).collect(),
        is_complete: is_complete(health, responses),
    }
}

/// One row per node, including the node's own report if it responded.
pub(super) fn nodes(
    links: &BTreeMap<NodeId, MemberLink>,
    health: &Health,
    metadata: Option<&ClusterMetadata>,
    responses: &MemberResponses<NodeStatus>,
) -> Vec<Node> {
    let row = |(node, link): (&NodeId, &MemberLink)| {
        let member = metadata.and_then(|metadata| metadata.members().get(node));
        let member_state = match member.map_or(MemberState::Serving, |member| member.standing) {
            MemberState::Serving => "serves",
            MemberState::Draining => "drained",
            MemberState::Leaving => "leaving",
        };
        // Until this node has joined the cluster, `health` does not list the configured members.
        // Such a member counts as up if this node has a connection to it.
        let is_up =
            if health.members.contains(node) { health.reachable.contains(node) } else { link.is_connected };
        Node {
            node: node.0,
            address: link.address.clone(),
            state: if is_up { "up" } else { "down" }.to_owned(),
            is_broken: health.is_broken(*node),
            member_state: member_state.to_owned(),
            weight: member.map_or(1, |member| member.weight.0),
            domain: member.map(|member| member.domain.clone()).unwrap_or_default(),
            down_s: link.down_s.filter(|_| !is_up),
            report: responses.get(node).and_then(|status| status.report.clone()),
        }
    };
    links.iter().map(row).collect()
}

/// One row per shard. In architectures without quorums, each node counts as one shard.
pub(super) fn shards(health: &Health, responses: &MemberResponses<NodeStatus>) -> Vec<Shard> {
    match health.has_quorums() {
        true => health.shards().map(|shard| replicated_shard(shard, responses)).collect(),
        false => health.members.iter().map(|node| node_as_shard(*node, health, responses)).collect(),
    }
}

fn replicated_shard(shard: &GroupHealth, responses: &MemberResponses<NodeStatus>) -> Shard {
    let stats = shard.leader.and_then(|leader| reported_stats(responses, leader, shard.group.0.into()));
    let replicas = match stats.and_then(|stats| stats.behind.as_ref()) {
        Some(lags) => lags
            .iter()
            .map(|(node, behind)| Replica { node: node.parse().unwrap_or_default(), behind: *behind })
            .collect(),
        None => shard.voters.iter().map(|node| Replica { node: node.0, behind: None }).collect(),
    };
    Shard {
        shard: shard.group.0.into(),
        state: shard.state,
        leader: shard.leader.map(|leader| leader.0),
        term: shard.term,
        has_quorum: shard.state != GroupState::NoQuorum,
        replicas,
        ..with_stats(stats)
    }
}

fn node_as_shard(node: NodeId, health: &Health, responses: &MemberResponses<NodeStatus>) -> Shard {
    let is_up = health.reachable.contains(&node);
    Shard {
        shard: node.0,
        state: if is_up { GroupState::Led } else { GroupState::NoLeader },
        leader: is_up.then_some(node.0),
        term: 0,
        has_quorum: is_up,
        replicas: vec![Replica { node: node.0, behind: is_up.then_some(0) }],
        ..with_stats(reported_stats(responses, node, 0))
    }
}

/// The statistics of the shard at `index`, if `leader` has responded and still leads that shard.
fn reported_stats(
    responses: &MemberResponses<NodeStatus>,
    leader: NodeId,
    index: usize,
) -> Option<&ShardStats> {
    responses.get(&leader)?.shards.get(index)?.stats.as_ref()
}

/// A row of the shard list with the counts from `stats`. All other fields have their defaults.
fn with_stats(stats: Option<&ShardStats>) -> Shard {
    stats.map_or_else(Shard::default, |stats| Shard {
        sessions: stats.sessions,
        messages: stats.queued_messages,
        bytes: stats.queued_bytes,
        retained: stats.retained,
        ..Shard::default()
    })
}

#[cfg(test)]
mod tests {
    use super::{Health, MemberResponses, NodeId, NodeStatus, merged_health, shards, summary};
    use quorate_common::admin_types::to_json;
    use serde_json::{Value, json};

    /// A health observation by `node` in which nodes 1 and 2 are reachable and node 3 is not.
    fn observation(node: u32, state: &str, leader: Option<u32>, term: u64) -> Value {
        let shard = json!({ "group": 0, "state": state, "leader": leader, "term": term, "voters": [1, 2, 3], "reachable": [1, 2] });
        json!({ "node": node, "members": [1, 2, 3], "reachable": [1, 2], "groups": [shard] })
    }

    fn response(health: &Value, queued: u64) -> NodeStatus {
        let status = json!({ "health": health, "shards": [{ "held": { "behind": { "1": 0, "3": null }, "queued_messages": queued } }] });
        serde_json::from_value(status).expect("a valid status")
    }

    fn merged(responses: &MemberResponses<NodeStatus>) -> Health {
        let own = responses.get(&NodeId(1)).expect("node 1 responds").health.clone().expect("an observation");
        merged_health(own, responses)
    }

    #[test]
    fn a_shard_shows_the_numbers_of_its_latest_leader() {
        let responses = MemberResponses::from_iter([
            (NodeId(1), response(&observation(1, "led", Some(1), 4), 4)),
            (NodeId(2), response(&observation(2, "led", Some(2), 5), 5)),
        ]);
        let health = merged(&responses);
        let shard = to_json(&shards(&health, &responses)[0]);
        assert_eq!(
            (&shard["leader"], &shard["messages"], &shard["replicas"][1]["behind"]),
            (&json!(2), &json!(5), &Value::Null)
        );
        let summary = to_json(&summary(&health, &responses));
        assert_eq!(summary["tolerated_failures"], json!({ "configured": 1, "now": 0 }));
        assert_eq!(summary["is_complete"], true);
    }

    #[test]
    fn shard_stats_are_null_without_a_leader_report() {
        for (state, leader, has_quorum) in
            [("no_quorum", None, false), ("no_leader", None, true), ("led", Some(2), true)]
        {
            let responses =
                MemberResponses::from_iter([(NodeId(1), response(&observation(1, state, leader, 4), 4))]);
            let health = merged(&responses);
            let shard = to_json(&shards(&health, &responses)[0]);
            assert_eq!(
                (&shard["messages"], &shard["has_quorum"]),
                (&Value::Null, &json!(has_quorum)),
                "{state}"
            );
            assert_eq!(to_json(&summary(&health, &responses))["is_complete"], false, "{state}");
        }
    }

    #[test]
    fn nodes_without_quorums_have_no_tolerance_and_a_missing_one_has_no_numbers() {
        let health = Health::unreplicated(NodeId(1), [(NodeId(2), false)]);
        let responses = MemberResponses::from_iter([(NodeId(1), response(&json!(health), 4))]);
        let queued: Vec<Value> =
            shards(&health, &responses).iter().map(|shard| json!(shard.messages)).collect();
        assert_eq!(queued, [json!(4), Value::Null]);
        let summary = to_json(&summary(&health, &responses));
        assert_eq!((&summary["has_quorums"], &summary["tolerated_failures"]), (&json!(false), &Value::Null));
    }
}
