//! `quorate members safe-to-stop`: checks that the cluster can serve without one of its members.
//!
//! The check is stricter than a quorum: all other members must be healthy and caught up, so a rolling reboot
//! halts at the first host that does not return. The result is an observation, not a lock.

use super::rejoined::current_id;
use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::render::print_verdict;
use crate::commands::output::print_line;
use broker_core::ids::NodeId;
use broker_core::view::health::GroupState;
use clap::{Args, value_parser};
use hyper::Method;
use quorate_common::admin_types::cluster::{Cluster, Node, Shard};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::thread;
use std::time::{Duration, Instant};

/// The largest lag of a caught-up replica. Under load, some entries are always in flight.
const LAG_ENTRIES_MAX: u64 = 256;
/// The smallest Raft group that has a quorum without one of its replicas.
const REPLICAS_MIN: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Check that a member can be stopped; with --wait, wait until it can
#[derive(Args)]
pub(super) struct SafeToStopOptions {
    /// The member
    #[arg(id = "NODE", value_parser = value_parser!(u32).range(1..))]
    node: u32,
    /// With --wait: fail after this time
    #[arg(long, value_name = "SECONDS", default_value = "900")]
    timeout: u64,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(
    admin: &AdminOptions,
    &SafeToStopOptions { node, timeout }: &SafeToStopOptions,
    waits: bool,
) -> Result<(), Failure> {
    let check = await_safety(admin, node, Duration::from_secs(if waits { timeout } else { 0 }));
    print_verdict(admin.format, "is_safe", &format!("node {node} is safe to stop"), check)
}

fn await_safety(admin: &AdminOptions, node: u32, timeout: Duration) -> Result<(), Failure> {
    let (started, mut reported) = (Instant::now(), String::new());
    while let Some(reason) = observe(admin, node)? {
        if started.elapsed() >= timeout {
            return Err(Failure::run(format!("do not stop node {node} now: {reason}")));
        }
        if reason != reported && !admin.format.json {
            print_line(&format!("waiting: {reason}"))?;
            reported = reason;
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Queries the cluster, and returns the reason why `node` must keep running. Fails if waiting cannot help.
fn observe(admin: &AdminOptions, node: u32) -> Result<Option<String>, Failure> {
    // Connect anew each time, because the queried member may be rebooting.
    let sent = admin.connect().and_then(|mut api| Ok((api.send(Method::GET, "/cluster", None)?, api)));
    let body = match sent {
        Ok((response, api)) => api.success_body(response)?,
        Err(unreachable) if unreachable.status() == 1 => return Ok(Some(unreachable.to_string())),
        Err(usage) => return Err(usage),
    };
    let cluster: Cluster = serde_json::from_slice(&body).map_err(|error| {
        Failure::run(format!(
            "cannot decode the cluster's status: {}; use the `quorate` binary of the node's version",
            plain(&error.to_string())
        ))
    })?;
    if !cluster.has_quorums() {
        return Err(Failure::run(
            "this deployment has no replicas, so a stopped node's sessions are unavailable until it returns",
        ));
    }
    let node = current_id(NodeId(node), cluster.nodes.iter().map(|member| NodeId(member.node))).0;
    // A node knows its tolerance only once it knows the membership.
    if cluster.health.tolerated_failures.is_some() && cluster.nodes.iter().all(|member| member.node != node) {
        return Err(Failure::run(format!(
            "node {node} is not a member; `quorate members` lists the members"
        )));
    }
    Ok(obstacle(&cluster, node))
}

fn obstacle(cluster: &Cluster, node: u32) -> Option<String> {
    let obstacle = member_obstacle(cluster, node).or_else(|| replication_obstacle(cluster, node));
    obstacle.or_else(|| archive_obstacle(cluster, node))
}

/// Names `node` if it has the only complete copy of the archive.
fn archive_obstacle(cluster: &Cluster, node: u32) -> Option<String> {
    let is_complete = |member: &&Node| {
        member
            .report
            .as_ref()
            .and_then(|report| report.archive.as_ref())
            .is_some_and(|copy| copy.problem.is_none())
    };
    let is_last = cluster.nodes.iter().filter(is_complete).map(|member| member.node).eq([node]);
    is_last.then(|| format!("node {node} has the only complete copy of the archive; see `quorate archive`"))
}

/// A fault of a member other than `node`, or the reason why `node` could not start again. A member that is
/// fully drained may be down.
fn member_obstacle(cluster: &Cluster, node: u32) -> Option<String> {
    for other in cluster.nodes.iter().filter(|other| other.node != node) {
        if other.member_state != "serves"
            && !cluster.shards.iter().any(|shard| has_replica(shard, other.node))
        {
            continue;
        }
        // Require a response, because the links to a failed host stay up until they time out.
        let obstacle = other.report.as_ref().and_then(|report| report.restart_obstacle.as_deref());
        let fault = if other.report.is_none() || other.state != "up" {
            "cannot be reached"
        } else if other.is_broken {
            "cannot serve; `quorate members` gives the cause"
        } else if cluster.health.full_disks.contains(&other.node) {
            "has a full disk"
        } else if other.report.as_ref().is_some_and(|report| report.is_catching_up) {
            "has not caught up"
        } else if let Some(obstacle) = obstacle {
            &format!("would not return from a restart: {}", plain(obstacle))
        } else if has_damaged_backlog(other) {
            "has lost files of queued messages, and has not repaired them all; see docs/guide/backlog.md"
        } else if other.report.as_ref().is_some_and(|report| report.is_checking_backlog) {
            "is checking its files of queued messages"
        } else {
            continue;
        };
        return Some(format!("node {} {fault}", other.node));
    }
    // Only a running node can rewrite its damaged log.
    if let Some(own) = cluster.nodes.iter().find(|own| own.node == node && own.member_state != "drained")
        && let Some(obstacle) = own.report.as_ref().and_then(|report| report.restart_obstacle.as_deref())
    {
        return Some(format!("node {node} would not return from a restart: {}", plain(obstacle)));
    }
    let (one, other) =
        cluster.health.missing_links.iter().find(|(one, other)| ![*one, *other].contains(&node))?;
    Some(format!("nodes {one} and {other} have no link"))
}

/// The reason why a Raft group would not commit promptly without `node`.
fn replication_obstacle(cluster: &Cluster, node: u32) -> Option<String> {
    let (Some(tolerance), Some(GroupState::Led)) =
        (cluster.health.tolerated_failures, cluster.health.meta_group)
    else {
        return Some("the meta group has no leader".to_owned());
    };
    for shard in &cluster.shards {
        if shard.state != GroupState::Led {
            return Some(format!("shard {} has no leader", shard.shard));
        }
        let mut others = shard.replicas.iter().filter(|replica| replica.node != node);
        if let Some(lagging) = others.find(|replica| replica.behind.is_none_or(|lag| lag > LAG_ENTRIES_MAX)) {
            return Some(format!("node {} has not caught up", lagging.node));
        }
    }
    if tolerance.configured == 0 {
        return Some(format!(
            "the cluster tolerates no node failure; raise the replica count with `quorate members replicas \
             {REPLICAS_MIN}`"
        ));
    }
    // The tolerance also covers the meta group and joint configurations. It already excludes a failed `node`.
    let is_intact = |member: &Node| member.is_healthy() && !has_damaged_backlog(member);
    let is_counted = cluster.nodes.iter().any(|member| member.node == node && is_intact(member));
    (is_counted && tolerance.now == 0).then(|| "the cluster tolerates no further node failure".to_owned())
}

fn has_damaged_backlog(member: &Node) -> bool {
    member.report.as_ref().is_some_and(|report| report.has_damaged_backlog)
}

fn has_replica(shard: &Shard, node: u32) -> bool {
    shard.replicas.iter().any(|replica| replica.node == node)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    /// The obstacle to stopping node 1, after one change to a healthy cluster. Node 4 is drained and down.
    fn obstacle(pointer: &str, value: Value) -> Option<String> {
        let up = |node| json!({ "node": node, "state": "up", "standing": "serves", "is_broken": false, "report": {} });
        let replicas = [1, 2, 3].map(|node| json!({ "node": node, "behind": 3 }));
        let mut cluster = json!({
            "nodes": [up(1), up(2), up(3), { "node": 4, "state": "down", "standing": "drained" }],
            "shards": [{ "state": "led", "replicas": replicas }],
            "health": {
                "tolerated_failures": { "configured": 1, "now": 1 },
                "meta_group": "led", "missing_links": [], "full_disks": [],
            },
        });
        *cluster.pointer_mut(pointer).expect(pointer) = value;
        let cluster = serde_json::from_value(cluster).expect("a valid status");
        super::obstacle(&cluster, 1)
    }

    #[test]
    fn transient_faults_of_the_stopping_node_are_no_obstacle() {
        assert_eq!(obstacle("/nodes/0/state", json!("down")), None);
        assert_eq!(obstacle("/shards/0/replicas/0/behind", json!(9_000)), None);
        assert_eq!(obstacle("/health/missing_links", json!([[1, 2]])), None);
        assert_eq!(obstacle("/health/full_disks", json!([1])), None);
        assert_eq!(obstacle("/nodes/0/report", json!({ "is_checking_backlog": true })), None);
    }

    #[test]
    fn every_other_fault_is_named() {
        for (pointer, value, expected) in [
            ("/nodes/0/report", json!({ "restart_obstacle": "rot" }), "node 1 would not return"),
            ("/nodes/0/report", json!({ "archive": {} }), "node 1 has the only complete copy"),
            ("/nodes/1/report", Value::Null, "node 2 cannot be reached"),
            (
                "/nodes/1/report",
                json!({ "restart_obstacle": "rot" }),
                "node 2 would not return from a restart: rot",
            ),
            ("/nodes/1/report", json!({ "is_catching_up": true }), "node 2 has not caught up"),
            ("/nodes/1/report", json!({ "has_damaged_backlog": true }), "node 2 has lost files"),
            ("/nodes/1/report", json!({ "is_checking_backlog": true }), "node 2 is checking its files"),
            ("/nodes/1/is_broken", json!(true), "node 2 cannot serve"),
            ("/shards/0/replicas/2/node", json!(4), "node 4 cannot be reached"),
            ("/shards/0/replicas/2/behind", json!(9_000), "node 3 has not caught up"),
            ("/shards/0/replicas/2/behind", Value::Null, "node 3 has not caught up"),
            ("/shards/0/state", json!("no_leader"), "shard 0 has no leader"),
            ("/health/full_disks", json!([2]), "node 2 has a full disk"),
            ("/health/missing_links", json!([[2, 3]]), "nodes 2 and 3 have no link"),
            ("/health/meta_group", json!("no_leader"), "the meta group"),
            ("/health/tolerated_failures/configured", json!(0), "raise the replica count"),
            ("/health/tolerated_failures/now", json!(0), "no further node failure"),
        ] {
            let reason = obstacle(pointer, value).expect(pointer);
            assert!(reason.contains(expected), "{pointer}: {reason}");
        }
    }
}
