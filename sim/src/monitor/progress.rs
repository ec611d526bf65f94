//! Checks that a cluster completes its work and releases its unused state after all faults have ended.
//!
//! The outstanding items are listed periodically. An item that stays in the list for too long, while
//! no node or link changes, is stuck or leaked.

use super::CheckResult;
use super::cluster::ClusterMonitor;
use super::group::{GroupHistory, describe};
use super::membership::CAUGHT_UP_ENTRIES;
use crate::history::StateInvariant::{NoLeak, ReplicasCatchUp};
use crate::history::group_name;
use crate::history::{StateInvariant, StateViolation};
use crate::scenario::{Architecture, Scenario};
use broker_core::Broker;
use broker_core::broker::Node;
use broker_core::ids::{NodeId, ShardId, Term};
use broker_core::internal::inspect::{RaftView, ReplicaView};
use broker_core::internal::shard::{GatewayId, ShardState};
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;

/// The time in which a cluster must complete outstanding work. It covers the detection of a half-open link,
/// or an election and a retransmission.
const CLUSTER_LIMIT: Duration = Duration::from_secs(4);
/// The time in which a single node must complete outstanding work.
const SINGLE_NODE_LIMIT: Duration = Duration::from_secs(1);
/// The limit if the scenario shrinks a window to a few messages, so that work waits behind any backlog.
const THROTTLED_LIMIT: Duration = Duration::from_secs(40);
/// The additional time for which a shard keeps the state of a gateway that is gone: its lease.
const LEASE: Duration = Duration::from_secs(11);

/// A replica with its node.
type NodeReplica<'a> = (NodeId, ReplicaView<'a>);

/// The time for which an item may stay outstanding.
pub(super) fn limit(scenario: &Scenario) -> Duration {
    // A cluster of one node has no links, but it holds elections and renews leases.
    let is_cluster =
        scenario.nodes_have_links() || matches!(scenario.architecture, Architecture::Ownership { .. });
    match (scenario.is_throttled(), is_cluster) {
        (true, _) => THROTTLED_LIMIT,
        (false, true) => CLUSTER_LIMIT,
        (false, false) => SINGLE_NODE_LIMIT,
    }
}

/// The nodes that are receiving a snapshot of `group`, if the group has no quorum without them.
pub(super) fn snapshot_receivers_in_quorum(
    group: ShardId,
    history: &GroupHistory,
    replicas: &[NodeReplica<'_>],
) -> Vec<NodeId> {
    let (mut receivers, mut others) = (Vec::new(), Vec::new());
    for (node, replica) in replicas.iter().filter(|(_, replica)| replica.group == group) {
        let is_receiving = history.configuration().contains(*node)
            && replica.applied < history.commit.index
            && replica.raft.is_some_and(|raft| raft.snapshot_pieces() > 0);
        if is_receiving { receivers.push(*node) } else { others.push(*node) }
    }
    if history.configuration().is_majority(|node| others.contains(&node)) { Vec::new() } else { receivers }
}

/// Unfinished work items by description. Each has the invariant that is violated if the item stays stuck, and
/// the time that it may take beyond the usual limit.
#[derive(Debug, Default)]
pub(super) struct OutstandingWork(BTreeMap<String, (StateInvariant, Duration)>);

impl OutstandingWork {
    pub(super) fn add(&mut self, node: NodeId, item: &str) {
        self.0.insert(format!("node {node} keeps {item}"), (NoLeak, Duration::ZERO));
    }

    /// Keeps only the work items for lagging replicas and unfinished elections.
    pub(super) fn only_replication(mut self) -> Self {
        self.0.retain(|_, (invariant, _)| *invariant == ReplicasCatchUp);
        self
    }

    /// Lists the replica of `node` as unfinished work if it lags behind its group or does not exist. The
    /// arrival of a snapshot chunk counts as progress. So does each further one of the node's `segments`, in any
    /// shard, because a snapshot waits for its files.
    pub(super) fn add_replica(
        &mut self,
        node: NodeId,
        replica: Option<ReplicaView<'_>>,
        segments: usize,
        history: &GroupHistory,
    ) {
        let name = &history.reference.name;
        let item = match replica {
            Some(replica) if replica.applied >= history.commit.index => return,
            Some(ReplicaView { applied, raft, .. }) => format!(
                "the replica of {name} on node {node} stays behind, at index {applied} with {} snapshot pieces \
                 and {segments} new segment files",
                raft.map_or(0, RaftView::snapshot_pieces)
            ),
            None => format!("node {node} is a member of {name} without a replica"),
        };
        self.0.insert(item, (ReplicasCatchUp, Duration::ZERO));
    }

    /// Lists a Raft group without a leader as unfinished work. A new term on any replica counts as progress.
    pub(super) fn add_election(
        &mut self,
        group: ShardId,
        history: &GroupHistory,
        replicas: &[NodeReplica<'_>],
    ) {
        let views = replicas.iter().filter(|(_, replica)| replica.group == group);
        let views = views.filter_map(|(_, replica)| replica.raft);
        if views.clone().all(|raft| raft.leader_term().is_none()) {
            let terms: Vec<u64> = views.map(|raft| raft.term_and_vote().0.0).collect();
            let item = format!(
                "{} elects no leader; its replicas stay in the terms {terms:?}",
                history.reference.name
            );
            self.0.insert(item, (ReplicasCatchUp, Duration::ZERO));
        }
    }

    /// Lists as unfinished work each difference between the newest cluster metadata and the running `nodes`
    /// with their `replicas`. For a replica move, each segment file that the leader verifies counts as
    /// progress, in any shard, because its shards take turns.
    pub(super) fn add_rebalancing(
        &mut self,
        cluster: &ClusterMonitor,
        nodes: &BTreeMap<NodeId, &Node>,
        replicas: &[NodeReplica<'_>],
    ) {
        let Some(metadata) = cluster.metadata() else { return };
        let version = metadata.version();
        for (id, node) in nodes {
            if let Some(own) = node.metadata().filter(|own| own.version() < version) {
                self.add(*id, &format!("an outdated directory, of version {}", own.version()));
            }
        }
        let mut add = |item: String| {
            self.0.insert(format!("{item}, at version {version} of the directory"), (NoLeak, Duration::ZERO));
        };
        if cluster.awaits_planner {
            add("the meta group does not continue to rebalance; no replica is moving".to_owned());
        }
        for (group, assignment) in metadata.assignments() {
            let Some(history) = cluster.groups.get(group) else { continue };
            let mut holders = replicas.iter().filter(|(_, replica)| replica.group == *group);
            let members = history.configuration();
            if assignment.settled && members.is_exactly(&assignment.replicas) {
                if let Some((node, _)) = holders.find(|(node, _)| !members.contains(*node)) {
                    add(format!("node {node} keeps its removed replica of {}", group_name(*group)));
                }
                continue;
            }
            // A replica move may wait for a node that is down, or for a replica that is catching up.
            let is_catching_up = holders.any(|(node, replica)| {
                let is_behind = replica.applied.0 == 0
                    || replica.applied.0 + CAUGHT_UP_ENTRIES < history.commit.index.0
                    || replica.raft.is_some_and(|raft| raft.snapshot_pieces() > 0);
                members.contains(*node) && is_behind
            });
            if !is_catching_up && assignment.replicas.iter().all(|node| nodes.contains_key(node)) {
                let wanted: Vec<u32> = assignment.replicas.iter().map(|node| node.0).collect();
                let leaders = replicas.iter().filter(|(_, replica)| {
                    replica.group == *group && replica.raft.is_some_and(|raft| raft.leader_term().is_some())
                });
                let leaders = leaders.filter_map(|(node, _)| nodes.get(node));
                let unverified: usize = leaders.map(|leader| leader.internals().unverified_segments()).sum();
                add(format!(
                    "{} does not complete its replica move; it is assigned to the nodes {wanted:?} and \
                     has {}, with {unverified} segment files to verify",
                    group_name(*group),
                    describe(members)
                ));
            }
        }
    }

    /// Lists as unfinished work the sessions that `state` counts as connected although no gateway has their
    /// connection. `gateway_of` returns the node that currently uses a gateway ID.
    pub(super) fn add_sessions<'a>(
        &mut self,
        state: &ShardState,
        term: Term,
        gateway_of: impl Fn(GatewayId) -> Option<&'a Node>,
    ) {
        let mut connected = BTreeMap::new();
        for (record, gateway) in state.sessions().filter_map(|record| Some((record, record.gateway?))) {
            let (shard, client, epoch) = (state.shard(), &record.client_id, record.epoch);
            let node = gateway_of(gateway);
            let clients = connected.entry(gateway).or_insert_with(|| {
                let mut clients = node.map(Node::connected_sessions).unwrap_or_default();
                clients.sort_unstable();
                clients
            });
            if clients.binary_search(client).is_err() {
                let item = format!(
                    "shard {shard} counts '{client}' as connected without a connection, in epoch {epoch} and term {term}"
                );
                self.0.insert(item, (NoLeak, if node.is_some() { Duration::ZERO } else { LEASE }));
            }
        }
    }

    /// Lists as unfinished work each difference between the gateways of `nodes` and the shard's records of
    /// them. The descriptions include the leader's `term`, because each new leader restarts the gateways'
    /// leases.
    pub(super) fn add_gateways(&mut self, state: &ShardState, term: Term, nodes: &BTreeMap<NodeId, &Node>) {
        let shard = state.shard();
        let current = |gateway: GatewayId| {
            let node = *nodes.get(&gateway.node)?;
            let (id, filters) = node.internals().gateway_at(shard)?;
            (id == gateway).then_some((node, filters))
        };
        self.add_sessions(state, term, |gateway| current(gateway).map(|(node, _)| node));
        for (id, internals) in nodes.iter().map(|(id, node)| (id, node.internals())) {
            for session in internals.fencing_tokens_at(shard) {
                let record = state.session(session.session_id);
                if record.is_none_or(|record| record.fencing_token() != session || record.gateway.is_none()) {
                    self.add(*id, &format!("a connection that shard {shard} has detached ({session:?})"));
                }
            }
        }
        for gateway in state.gateways() {
            let GatewayId { node, boot_epoch, generation } = gateway;
            let Some((_, wanted)) = current(gateway) else {
                let item = format!(
                    "shard {shard} keeps the state of the former gateway {boot_epoch}.{generation} of node {node}, in term {term}"
                );
                self.0.insert(item, (NoLeak, LEASE));
                continue;
            };
            let Some(clean_queue) = state.clean_queue(gateway) else { continue };
            for filter in clean_queue.filters().filter(|filter| !wanted.contains(filter)) {
                let item = format!(
                    "shard {shard} keeps the subscription '{filter}' of node {node}, which no client has"
                );
                self.0.insert(item, (NoLeak, Duration::ZERO));
            }
            if clean_queue.base() < clean_queue.tail() {
                let item = format!(
                    "shard {shard} keeps message {} in its queue for node {node}",
                    clean_queue.base()
                );
                self.0.insert(item, (NoLeak, Duration::ZERO));
            }
        }
    }
}

/// The time at which each unfinished work item was first seen, keyed by its description.
#[derive(Debug, Default)]
pub(super) struct ProgressMonitor(BTreeMap<String, Instant>);

impl ProgressMonitor {
    /// Restarts the timers of all outstanding work, because a node or a link has gone up or down.
    pub(super) fn reset(&mut self) {
        self.0.clear();
    }

    /// Updates the set of unfinished work items, and fails if an item has been pending for longer than
    /// `limit`. A lagging replica is reported first, because other work may wait for it.
    pub(super) fn update(&mut self, now: Instant, limit: Duration, items: OutstandingWork) -> CheckResult {
        self.0.retain(|item, _| items.0.contains_key(item));
        let mut overdue = None;
        for (item, (invariant, extra)) in items.0 {
            let age = now.saturating_since(*self.0.entry(item.clone()).or_insert(now));
            if age >= limit + extra && (overdue.is_none() || invariant == ReplicasCatchUp) {
                let message = format!("{item}; this has lasted for {} ms", age.as_millis());
                overdue = Some(StateViolation::new(invariant, message));
            }
        }
        overdue.map_or(Ok(()), Err)
    }
}
