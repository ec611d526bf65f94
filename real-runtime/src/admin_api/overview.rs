//! Renders the health model as the nodes and shards of `/api/cluster`. A number that no node has
//! reported is `null`.

use super::merge::Answers;
use broker_core::ids::NodeId;
use broker_core::membership::{Directory, MemberState};
use broker_core::view::health::{GroupHealth, GroupState, Health};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The state of this node's connection to a member.
#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) address: String,
    /// True if the member is connected or is this node. A refused member also counts as connected.
    pub(super) is_connected: bool,
    /// Seconds since the connection was lost. `None` if the member is connected or never was.
    pub(super) silent_s: Option<u64>,
}

/// Merges all nodes' observations of cluster health. Members of older versions report none.
pub(super) fn merged_health(own: Health, answers: &Answers) -> Health {
    let others = answers.iter().filter(|(node, _)| **node != own.node);
    let others: Vec<Health> =
        others.filter_map(|(_, answer)| Health::deserialize(answer.get("health")?).ok()).collect();
    Health::merge(&[vec![own], others].concat())
}

/// Whether the responses cover all sessions and messages of the cluster.
pub(super) fn is_complete(health: &Health, answers: &Answers) -> bool {
    match health.has_quorums() {
        true => health.shards().all(|shard| shard.leader.is_some_and(|leader| answers.contains_key(&leader))),
        false => health.members.iter().all(|member| answers.contains_key(member)),
    }
}

/// The cluster-wide health summary.
pub(super) fn summary(health: &Health, answers: &Answers) -> Value {
    json!({
        "has_quorums": health.has_quorums(),
        "tolerated_failures": health.tolerance(),
        "meta_group": health.meta().map(|meta| meta.state),
        "problems": health.problems,
        "missing_links": health.missing_links,
        "is_complete": is_complete(health, answers),
    })
}

/// One row per node, including the node's own report if it responded.
pub(super) fn nodes(
    known: &BTreeMap<NodeId, Known>,
    health: &Health,
    directory: Option<&Directory>,
    answers: &Answers,
) -> Vec<Value> {
    let row = |(node, known): (&NodeId, &Known)| {
        let member = directory.and_then(|directory| directory.members().get(node));
        let standing = member.map_or(MemberState::Serving, |member| member.standing);
        // A node that has not joined yet knows the members only from its configuration.
        let is_up =
            if health.members.contains(node) { health.reachable.contains(node) } else { known.is_connected };
        json!({
            "node": node.0,
            "address": known.address,
            "state": if is_up { "up" } else { "down" },
            "is_broken": health.is_broken(*node),
            "standing": match standing {
                MemberState::Serving => "serves",
                MemberState::Draining => "drained",
                MemberState::Leaving => "leaving",
            },
            "weight": member.map_or(1, |member| member.weight.0),
            "domain": member.map_or("", |member| &*member.domain),
            "silent_s": known.silent_s.filter(|_| !is_up),
            "report": answers.get(node).map(|answer| &answer["report"]),
        })
    };
    known.iter().map(row).collect()
}

/// One row per shard. In architectures without quorums, each node counts as one shard.
pub(super) fn shards(health: &Health, answers: &Answers) -> Vec<Value> {
    match health.has_quorums() {
        true => health.shards().map(|shard| replicated_shard(shard, answers)).collect(),
        false => health.members.iter().map(|node| node_as_shard(*node, health, answers)).collect(),
    }
}

fn replicated_shard(shard: &GroupHealth, answers: &Answers) -> Value {
    let answer = shard.leader.and_then(|leader| answers.get(&leader));
    let held = answer.map_or(&Value::Null, |answer| &answer["shards"][usize::from(shard.group.0)]["held"]);
    let replicas: Vec<Value> = match held["behind"].as_object() {
        Some(behind) => behind
            .iter()
            .map(|(node, entries)| json!({ "node": node.parse::<u64>().unwrap_or_default(), "behind": entries }))
            .collect(),
        None => shard.voters.iter().map(|node| json!({ "node": node.0, "behind": null })).collect(),
    };
    let row = json!({
        "shard": shard.group,
        "state": shard.state,
        "leader": shard.leader,
        "term": shard.term,
        "has_quorum": shard.state != GroupState::NoQuorum,
        "replicas": replicas,
    });
    with_contents(row, held)
}

fn node_as_shard(node: NodeId, health: &Health, answers: &Answers) -> Value {
    let is_up = health.reachable.contains(&node);
    let row = json!({
        "shard": node.0,
        "state": if is_up { GroupState::Led } else { GroupState::NoLeader },
        "leader": is_up.then_some(node.0),
        "term": 0,
        "has_quorum": is_up,
        "replicas": [{ "node": node.0, "behind": is_up.then_some(0) }],
    });
    with_contents(row, answers.get(&node).map_or(&Value::Null, |answer| &answer["shards"][0]["held"]))
}

/// Copies the statistics from the shard leader's report `held` into `row`. `held` is `null` if no
/// leader responded.
fn with_contents(mut row: Value, held: &Value) -> Value {
    for (name, reported) in [
        ("sessions", "sessions"),
        ("messages", "queued_messages"),
        ("bytes", "queued_bytes"),
        ("retained", "retained"),
    ] {
        row[name] = held[reported].clone();
    }
    row
}

#[cfg(test)]
mod tests {
    use super::{Answers, Health, NodeId, Value, json, merged_health, shards, summary};

    /// A health observation by `node` in which nodes 1 and 2 are reachable and node 3 is not.
    fn observation(node: u32, state: &str, leader: Option<u32>, term: u64) -> Value {
        let shard = json!({ "group": 0, "state": state, "leader": leader, "term": term, "voters": [1, 2, 3], "reachable": [1, 2] });
        json!({ "node": node, "members": [1, 2, 3], "reachable": [1, 2], "groups": [shard] })
    }

    fn answer(health: &Value, queued: u64) -> Value {
        json!({ "health": health, "shards": [{ "held": { "behind": { "1": 0, "3": null }, "queued_messages": queued } }] })
    }

    fn merged(answers: &Answers) -> Health {
        let own = serde_json::from_value(answers[&NodeId(1)]["health"].clone()).expect("an observation");
        merged_health(own, answers)
    }

    #[test]
    fn a_shard_shows_the_numbers_of_its_latest_leader() {
        let answers = Answers::from([
            (NodeId(1), answer(&observation(1, "led", Some(1), 4), 4)),
            (NodeId(2), answer(&observation(2, "led", Some(2), 5), 5)),
        ]);
        let health = merged(&answers);
        let shard = &shards(&health, &answers)[0];
        assert_eq!(
            (&shard["leader"], &shard["messages"], &shard["replicas"][1]["behind"]),
            (&json!(2), &json!(5), &Value::Null)
        );
        let summary = summary(&health, &answers);
        assert_eq!(summary["tolerated_failures"], json!({ "configured": 1, "now": 0 }));
        assert_eq!(summary["is_complete"], true);
    }

    #[test]
    fn shard_stats_are_null_without_a_leader_report() {
        for (state, leader, has_quorum) in
            [("no_quorum", None, false), ("no_leader", None, true), ("led", Some(2), true)]
        {
            let answers = Answers::from([(NodeId(1), answer(&observation(1, state, leader, 4), 4))]);
            let health = merged(&answers);
            let shard = &shards(&health, &answers)[0];
            assert_eq!(
                (&shard["messages"], &shard["has_quorum"]),
                (&Value::Null, &json!(has_quorum)),
                "{state}"
            );
            assert_eq!(summary(&health, &answers)["is_complete"], false, "{state}");
        }
    }

    #[test]
    fn nodes_without_quorums_have_no_tolerance_and_a_missing_one_has_no_numbers() {
        let health = Health::unreplicated(NodeId(1), [(NodeId(2), false)]);
        let answers = Answers::from([(NodeId(1), answer(&json!(health), 4))]);
        let queued: Vec<Value> =
            shards(&health, &answers).iter().map(|shard| shard["messages"].clone()).collect();
        assert_eq!(queued, [json!(4), Value::Null]);
        let summary = summary(&health, &answers);
        assert_eq!((&summary["has_quorums"], &summary["tolerated_failures"]), (&json!(false), &Value::Null));
    }
}
