//! The health model: the single source for `/ready`, `quorate members`, `quorate top`, the
//! dashboard, metrics and alerts.
//!
//! ```text
//!   links, Raft groups, leaders' status frames, refusals
//!                          │ View::health
//!                          ▼
//!                 Health of one node ──► /ready, metrics, alerts
//!                          │ Health::merge, over all nodes that respond
//!                          ▼
//!                Health of the cluster ──► members, top, dashboard
//! ```
//! A [`Health`] holds observations. All derived results (readiness, quorums, failure tolerance) are
//! its methods, so consumers only need to format them.

mod drops;
mod group;
mod problem;
#[cfg(test)]
mod tests;

use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::membership::{ClusterMetadata, META};
use bytestring::ByteString;
use drops::DropCounts;
pub use drops::{DropCause, QueueDrops};
pub use group::{GroupHealth, GroupState};
pub(crate) use problem::HealthLog;
pub use problem::{HealthProblem, replacement_advice};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The health of a cluster as one node observes it, or merged from several nodes.
///
/// Members exchange it as JSON, so fields that another version omits take their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Health {
    /// The observer: the node that produced this report.
    pub node: NodeId,
    /// The cluster members. Excludes the reporting node before it has joined and after it has left.
    pub members: BTreeSet<NodeId>,
    /// The reporting node, and the members with which it has a working link.
    pub reachable: BTreeSet<NodeId>,
    /// Pairs of reachable members without a link between them. Only [`Health::merge`] finds these.
    pub missing_links: BTreeSet<(NodeId, NodeId)>,
    /// The Raft groups: all shards, then the meta group. Empty in architectures without quorums.
    pub groups: Vec<GroupHealth>,
    /// Problems that keep a node from serving clients: those of the reporting node, and those of
    /// peers whose links it refuses.
    pub problems: Vec<HealthProblem>,
    /// The reachable members whose disks are full. They lead no shard if another member can, but still accept
    /// subscribers that drain their queues, so they have no [`HealthProblem`].
    pub full_disks: BTreeSet<NodeId>,
    /// The members that have lost files of queued messages, until they have checked all files and repaired the
    /// damaged ones. They serve clients, so they have no [`HealthProblem`], but they do not count towards the
    /// failure tolerance. A member reports only itself.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete_copies: BTreeSet<NodeId>,
    /// Why the reporting node deliberately refuses new clients, for example because it is drained.
    pub closed: Option<String>,
    /// Whether the reporting node has yet to catch up with the leaders after its start. It accepts clients,
    /// but is not ready.
    pub is_catching_up: bool,
    /// The messages that the reporting node has dropped because a queue was full.
    pub queue_drops: QueueDrops,
    /// The same for all causes. Only the reporting node itself has them.
    #[serde(skip)]
    pub(crate) drops: DropCounts,
    /// The connections that the reporting node has refused with 0x97. Only that node has the count.
    #[serde(skip)]
    pub(crate) quota_refusals: u64,
    /// Whether the reporting node sheds load for lack of memory. Only that node has the flag.
    #[serde(skip)]
    pub(crate) is_short_of_memory: bool,
    /// The use of the reporting node's disk budget. `None` if the queue limits always apply instead.
    pub backlog: Option<BacklogUsage>,
}

/// The number of arbitrary node failures that leave every Raft group with a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailureTolerance {
    /// The failures tolerated when all voters are healthy.
    pub configured: usize,
    /// The further failures tolerated now, in addition to the nodes that have already failed.
    pub now: usize,
}

impl Health {
    /// The health of a node without Raft replication. `peers` lists each other member and whether
    /// it is connected.
    pub fn unreplicated(node: NodeId, peers: impl IntoIterator<Item = (NodeId, bool)>) -> Self {
        let mut health =
            Health { node, members: [node].into(), reachable: [node].into(), ..Health::default() };
        for (peer, is_linked) in peers {
            health.members.insert(peer);
            health.reachable.extend(is_linked.then_some(peer));
        }
        health
    }

    /// Derives the health from the peer links of `node` alone, for a node whose own report
    /// is unavailable. Raft groups with a quorum are [`GroupState::Unknown`].
    pub fn from_links(node: NodeId, metadata: &ClusterMetadata, is_linked: impl Fn(NodeId) -> bool) -> Self {
        let peers = metadata.members().keys().map(|peer| (*peer, is_linked(*peer)));
        let health = Health::unreplicated(node, peers);
        let groups = metadata.assignments().iter().map(|(group, assignment)| {
            let mut group = GroupHealth::new(*group, &assignment.replicas, &[], |voter| {
                health.reachable.contains(&voter)
            });
            if group.state == GroupState::NoLeader {
                group.state = GroupState::Unknown;
            }
            group
        });
        Health { groups: groups.collect(), ..health }
    }

    /// Adds the problems and dropped-message counts that the reporting node has recorded in `log`.
    pub(crate) fn with_log(mut self, log: &HealthLog) -> Self {
        self.problems.extend(log.problems(self.node));
        self.add_drops(log);
        // A peer that refuses this node keeps the connection open, but ignores its frames.
        for peer in log.refusing_peers() {
            self.reachable.remove(&peer);
            self.groups.iter_mut().for_each(|group| group.mark_unreachable(peer));
        }
        self
    }

    /// Adds the dropped messages of `log`.
    pub(crate) fn add_drops(&mut self, log: &HealthLog) {
        self.drops.merge(&log.drops);
        self.queue_drops = self.drops.of(DropCause::QueueFull);
    }

    /// The acknowledged messages that the reporting node has dropped, by cause.
    pub fn drops(&self) -> impl Iterator<Item = (DropCause, &QueueDrops)> {
        self.drops.0.iter().map(|(cause, drops)| (*cause, drops))
    }

    /// The number of connections that the reporting node has refused because a limit was reached or a disk
    /// was full, since its process started.
    pub fn quota_refusals(&self) -> u64 {
        self.quota_refusals
    }

    /// The number of [dropped messages](Health::drops) and [refused connections](Health::quota_refusals).
    /// They leave no trace in the current state, so each increase needs an alert.
    pub fn incidents(&self) -> u64 {
        self.quota_refusals + self.drops().map(|(_, drops)| drops.count).sum::<u64>()
    }

    /// Whether the reporting node is ready, and observes no state that needs an alert if it lasts. See also
    /// [`Health::incidents`]. The runtime has further alerts, such as those for certificates.
    pub fn is_green(&self) -> bool {
        self.why_unready().is_none()
            && self.problems.is_empty()
            && self.unreachable().next().is_none()
            && !self.meta().is_some_and(GroupHealth::is_leaderless)
            && self.full_disks.is_empty()
            && self.incomplete_copies.is_empty()
            && !self.is_short_of_memory
    }

    /// Whether the reporting node is a member of its cluster. Always true for a standalone node.
    pub fn is_member(&self) -> bool {
        self.members.contains(&self.node)
    }

    /// Whether the architecture uses quorum replication.
    pub fn has_quorums(&self) -> bool {
        !self.groups.is_empty()
    }

    /// The members that cannot be reached.
    pub fn unreachable(&self) -> impl Iterator<Item = NodeId> {
        self.members.difference(&self.reachable).copied()
    }

    /// The problems of one node.
    pub fn problems_of(&self, node: NodeId) -> impl Iterator<Item = &HealthProblem> {
        self.problems.iter().filter(move |problem| problem.node == node)
    }

    /// Whether a node has a problem.
    pub fn is_broken(&self, node: NodeId) -> bool {
        self.problems_of(node).next().is_some()
    }

    /// The Raft groups that hold sessions and messages.
    pub fn shards(&self) -> impl Iterator<Item = &GroupHealth> {
        self.groups.iter().filter(|group| group.group != META)
    }

    /// The Raft group that manages the cluster membership.
    pub fn meta(&self) -> Option<&GroupHealth> {
        self.groups.iter().find(|group| group.group == META)
    }

    /// The number of shards without a leader, with or without a quorum.
    pub fn shards_without_leader(&self) -> usize {
        self.shards().filter(|shard| shard.is_leaderless()).count()
    }

    /// The number of shards that cannot elect a leader.
    pub fn shards_without_quorum(&self) -> usize {
        self.shards().filter(|shard| shard.state == GroupState::NoQuorum).count()
    }

    /// The failure tolerance of the weakest group, including the meta group. A voter with a problem or an
    /// incomplete copy counts as failed. `None` without quorum replication, or while the voters are unknown.
    pub fn tolerance(&self) -> Option<FailureTolerance> {
        if self.groups.iter().any(|group| group.voters.is_empty()) {
            return None;
        }
        let is_intact = |voter| !self.is_broken(voter) && !self.incomplete_copies.contains(&voter);
        let now = |group: &GroupHealth| {
            group.spare_voters(|voter| group.reachable.contains(&voter) && is_intact(voter))
        };
        Some(FailureTolerance {
            configured: self.groups.iter().map(|group| group.spare_voters(|_| true)).min()?.unwrap_or(0),
            now: self.groups.iter().map(now).min()?.unwrap_or(0),
        })
    }

    /// Why the reporting node is not ready; `None` if it can serve clients and has caught up.
    pub fn why_unready(&self) -> Option<String> {
        if let Some(problem) = self.problems_of(self.node).next() {
            return Some(problem.to_string());
        }
        if !self.is_member() {
            return Some(format!("node {} is not a member of the cluster", self.node));
        }
        self.closed.clone().or_else(|| match self.shards_without_leader() {
            0 if self.is_catching_up => Some("the node is catching up with the other members".to_owned()),
            0 => None,
            count => Some(format!("{count} of {} shards have no leader", self.shards().count())),
        })
    }

    /// Merges the health reports of all nodes that responded into the health of the cluster. The
    /// result keeps the first report's `node`, `closed`, `queue_drops` and `backlog`, and its lists
    /// of members and groups.
    ///
    /// A member is reachable if another member has a link to it, even if it did not respond itself.
    /// Nodes with a problem may have a wrong view of the cluster, so only their problems are used.
    pub fn merge(observations: &[Health]) -> Health {
        let mut merged = observations.first().cloned().unwrap_or_default();
        merged.problems = problems(observations);
        merged.full_disks =
            observations.iter().flat_map(|one| one.full_disks.iter().copied()).collect_btree();
        merged.incomplete_copies =
            observations.iter().flat_map(|one| one.incomplete_copies.iter().copied()).collect_btree();
        let mut trusted: Vec<&Health> =
            observations.iter().filter(|one| !merged.is_broken(one.node)).collect();
        if trusted.is_empty() {
            trusted = observations.iter().collect();
        }
        let is_reachable = |member: &NodeId| {
            let mut others = trusted.iter().filter(|other| other.node != *member).peekable();
            others.peek().is_none() || others.any(|other| other.reachable.contains(member))
        };
        merged.reachable = merged.members.iter().copied().filter(is_reachable).collect_btree();
        let is_healthy = |node: &NodeId| merged.reachable.contains(node) && !merged.is_broken(*node);
        let missing = trusted.iter().filter(|one| is_healthy(&one.node)).flat_map(|one| {
            one.unreachable().filter(is_healthy).map(|peer| (one.node.min(peer), one.node.max(peer)))
        });
        merged.missing_links = missing.collect_btree();
        for group in &mut merged.groups {
            if let Some(best) = most_reliable(group, &trusted) {
                group.clone_from(best);
            }
        }
        merged
    }
}

impl fmt::Display for FailureTolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailureTolerance { configured, now } = self;
        let failures = if *configured == 1 { "failure" } else { "failures" };
        write!(f, "tolerates {configured} node {failures} as configured, {now} right now")
    }
}

/// The queued messages in all replicas of a node, as measured within the last few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BacklogUsage {
    /// The disk space of the queued messages. A message that several sessions wait for counts once.
    pub bytes: u64,
    /// The size that the queued messages can reach before the queues count as full, or the disk is full.
    pub budget_bytes: u64,
    /// How near the largest queue is to its limit, from 0 to 100.
    pub percent: u8,
    /// The queue that will reach its limit first. `None` while few messages are queued.
    pub largest_queue: Option<QueueSize>,
    /// The memory of the queues and of the indexes of their files, without the messages.
    pub memory_bytes: u64,
    /// The value of `memory_bytes` from which the queue limits apply.
    pub memory_budget_bytes: u64,
}

/// The queues of one session in all replicas of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueSize {
    /// The client identifier of the session.
    pub client: ByteString,
    /// The number of queued messages.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
}

/// Deduplicates problems by node and kind, preferring the affected node's own report.
fn problems(observations: &[Health]) -> Vec<HealthProblem> {
    let mut all: Vec<(&HealthProblem, bool)> = observations
        .iter()
        .flat_map(|one| one.problems.iter().map(|problem| (problem, problem.node != one.node)))
        .collect();
    all.sort_by_key(|&(problem, is_indirect)| (problem.node, &problem.kind, is_indirect));
    all.dedup_by_key(|&mut (problem, _)| (problem.node, &problem.kind));
    all.into_iter().map(|(problem, _)| problem.clone()).collect()
}

/// The most reliable of the nodes' health reports on a Raft group: the report of the group's latest
/// leader, or else the report of the voter that reaches the most other voters.
fn most_reliable<'h>(group: &GroupHealth, observations: &[&'h Health]) -> Option<&'h GroupHealth> {
    let seen: Vec<(NodeId, &GroupHealth)> = observations
        .iter()
        .filter_map(|one| Some((one.node, one.groups.iter().find(|other| other.group == group.group)?)))
        .collect();
    let is_denied = |leader: NodeId| {
        seen.iter().any(|(node, own)| {
            *node == leader && own.state != GroupState::Unknown && own.leader != Some(leader)
        })
    };
    let credible = seen.iter().filter(|(_, seen)| !seen.leader.is_some_and(is_denied));
    let best = credible.max_by_key(|(node, seen)| {
        let led = seen.leader.map(|leader| (seen.term, leader == *node));
        (led, seen.voters.contains(node), seen.reachable_spare(), seen.state != GroupState::Unknown)
    });
    best.map(|(_, seen)| *seen)
}
