//! The rebalancing planner, which chooses the next replica move.
//!
//! One replica moves at a time. No other move starts until its group has settled, that is, until
//! the group's committed Raft configuration matches the assignment. There are two exceptions for
//! the unsettled group itself: a replica moves off a node that must now be drained, and an
//! unreachable surplus replica is removed.

use super::layout::{self, ConsistentHashing, PlacementPolicy};
use super::metadata::{ClusterMetadata, MemberState, MetaOp};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{NodeId, ShardId};
use std::collections::BTreeMap;

impl ClusterMetadata {
    /// The next operation towards the target placement, assuming that every member is reachable
    /// and has disk space. The placement policy affects which operation is next, but not whether one exists.
    pub(crate) fn next_op(&self) -> Option<MetaOp> {
        self.next_op_with(&ConsistentHashing, &|_| true, &[])
    }

    /// Like [`ClusterMetadata::next_op`], but adds replicas to reachable members first, and removes those
    /// of unreachable members first. Among reachable members, those with a `full` disk are the last
    /// to gain a missing replica and the first to lose a surplus one. `None` if the planner has to wait
    /// or is done.
    pub(crate) fn next_op_with(
        &self,
        policy: &dyn PlacementPolicy,
        is_reachable: &dyn Fn(NodeId) -> bool,
        full: &[NodeId],
    ) -> Option<MetaOp> {
        let plan = ReplicaDistribution::new(self, policy);
        let unsettled =
            self.assignments().iter().find(|(_, assignment)| !assignment.settled).map(|(group, _)| *group);
        if let Some(group) = unsettled {
            return plan.evacuate(group).or_else(|| plan.trim(group, |node| !is_reachable(node)));
        }
        let groups = || self.assignments().keys().copied();
        // The removal comes first: a lost member blocks a rise of the feature level, and the other steps can
        // take hours.
        plan.remove_drained_member()
            .or_else(|| groups().find_map(|group| plan.evacuate(group)))
            .or_else(|| groups().find_map(|group| plan.trim(group, |node| !is_reachable(node))))
            .or_else(|| groups().find_map(|group| plan.trim(group, |node| full.contains(&node))))
            .or_else(|| groups().find_map(|group| plan.trim(group, |_| true)))
            .or_else(|| {
                groups()
                    .find_map(|group| plan.fill(group, |node| is_reachable(node) && !full.contains(&node)))
            })
            .or_else(|| groups().find_map(|group| plan.fill(group, is_reachable)))
            .or_else(|| groups().find_map(|group| plan.fill(group, |_| true)))
            .or_else(|| plan.balance())
    }
}

/// The current distribution of replicas.
struct ReplicaDistribution<'a> {
    metadata: &'a ClusterMetadata,
    /// The preferred nodes of each group, best first.
    preference: BTreeMap<ShardId, Vec<NodeId>>,
    /// The number of replicas assigned to each node.
    load: BTreeMap<NodeId, usize>,
    /// The total number of replicas, and the total weight. A node's fair share of replicas is
    /// proportional to its weight.
    replicas: usize,
    weight: usize,
}

impl<'a> ReplicaDistribution<'a> {
    fn new(metadata: &'a ClusterMetadata, policy: &dyn PlacementPolicy) -> Self {
        let ring = metadata.ring();
        let groups = metadata.assignments();
        let mut load: BTreeMap<NodeId, usize> = metadata.serving().map(|(node, _)| (node, 0)).collect_btree();
        for node in groups.values().flat_map(|assignment| &assignment.replicas) {
            *load.entry(*node).or_default() += 1;
        }
        ReplicaDistribution {
            metadata,
            preference: groups
                .keys()
                .map(|group| (*group, layout::preference(policy, &ring, *group)))
                .collect_btree(),
            replicas: load.values().sum(),
            weight: metadata.serving().map(|(_, member)| usize::from(member.weight.0)).sum(),
            load,
        }
    }

    /// Moves a replica off a draining or leaving node.
    fn evacuate(&self, group: ShardId) -> Option<MetaOp> {
        let assignment = &self.metadata.assignments()[&group];
        let from = assignment.replicas.iter().copied().find(|node| !self.is_serving(*node))?;
        let has_surplus = assignment.replicas.len() > self.wanted();
        let to = if has_surplus { None } else { Some(self.best(group, Some(from), |_| true)?) };
        Some(MetaOp::Move { group, epoch: assignment.epoch, to, from: Some(from) })
    }

    /// Gives a group one more replica, on an eligible node, if it has too few.
    fn fill(&self, group: ShardId, is_eligible: impl Fn(NodeId) -> bool) -> Option<MetaOp> {
        let assignment = &self.metadata.assignments()[&group];
        if assignment.replicas.len() >= self.wanted() {
            return None;
        }
        let to = self.best(group, None, is_eligible)?;
        Some(MetaOp::Move { group, epoch: assignment.epoch, to: Some(to), from: None })
    }

    /// Removes one replica from an eligible node, if the group has too many. Prefers a node that
    /// shares its failure domain with another replica, then the most loaded node.
    fn trim(&self, group: ShardId, is_eligible: impl Fn(NodeId) -> bool) -> Option<MetaOp> {
        let assignment = &self.metadata.assignments()[&group];
        if assignment.replicas.len() <= self.wanted() {
            return None;
        }
        let holders =
            self.preference[&group].iter().copied().filter(|node| assignment.replicas.contains(node));
        // On a tie, `max_by_key` returns the last node, which is the group's least preferred.
        let from = holders.filter(|node| is_eligible(*node)).max_by_key(|node| {
            (self.shares_domain(*node, &assignment.replicas, Some(*node)), self.relative_load(*node))
        })?;
        Some(MetaOp::Move { group, epoch: assignment.epoch, to: None, from: Some(from) })
    }

    /// Removes a leaving member that holds no replicas.
    fn remove_drained_member(&self) -> Option<MetaOp> {
        let leaving = |node: &NodeId| self.metadata.members()[node].standing == MemberState::Leaving;
        let empty = |node: &NodeId| self.load.get(node).is_none_or(|load| *load == 0);
        let mut nodes = self.metadata.members().keys().copied();
        nodes.find(|node| leaving(node) && empty(node)).map(MetaOp::Gone)
    }

    /// Moves a replica from a node above its fair share to a node below it.
    ///
    /// Raft groups that consistent hashing would place on the target node are tried first. Each
    /// move makes the distribution more even, so balancing terminates, and no node is filled beyond
    /// its share.
    fn balance(&self) -> Option<MetaOp> {
        let mut by_load: Vec<NodeId> = self.metadata.serving().map(|(node, _)| node).collect();
        by_load.sort_by_key(|node| self.relative_load(*node));
        let underloaded = || by_load.iter().copied().filter(|node| self.load[node] < self.share(*node));
        let preferred = underloaded().find_map(|to| self.moves_to(to, true).next());
        preferred.or_else(|| underloaded().find_map(|to| self.moves_to(to, false).next()))
    }

    /// The possible replica moves to node `to` from nodes above their fair share. If `preferred` is
    /// set, considers only the Raft groups that consistent hashing would place on `to`.
    fn moves_to(&self, to: NodeId, preferred: bool) -> impl Iterator<Item = MetaOp> {
        let wanted = self.wanted();
        self.preference.iter().filter_map(move |(group, preference)| {
            let assignment = &self.metadata.assignments()[group];
            let top = &preference[..preference.len().min(wanted)];
            if assignment.replicas.contains(&to) || (preferred && !top.contains(&to)) {
                return None;
            }
            let sources = assignment.replicas.iter().copied().filter(|from| {
                let displaced = !preferred || !top.contains(from);
                displaced
                    && self.is_above_share(*from)
                    && !self.shares_domain(to, &assignment.replicas, Some(*from))
            });
            let from = sources.max_by_key(|node| self.load[node])?;
            Some(MetaOp::Move { group: *group, epoch: assignment.epoch, to: Some(to), from: Some(from) })
        })
    }

    /// The best node for a new replica of `group`, optionally in place of `from`. Prefers a failure
    /// domain that the remaining replicas do not use, then a node below its fair share. `None` if
    /// no node with the best failure domain is eligible.
    fn best(
        &self,
        group: ShardId,
        from: Option<NodeId>,
        is_eligible: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let holders = &self.metadata.assignments()[&group].replicas;
        let free = self.preference[&group].iter().copied().filter(|node| !holders.contains(node));
        free.min_by_key(|node| {
            (self.shares_domain(*node, holders, from), !is_eligible(*node), !self.is_below_share(*node))
        })
        .filter(|node| is_eligible(*node))
    }

    /// Whether `to` shares its failure domain with a node in `holders` other than `from`.
    fn shares_domain(&self, to: NodeId, holders: &[NodeId], from: Option<NodeId>) -> bool {
        let domain = |node: &NodeId| self.metadata.members().get(node).map_or("", |member| &member.domain);
        let mut stay = holders.iter().filter(|node| Some(**node) != from);
        !domain(&to).is_empty() && stay.any(|other| domain(other) == domain(&to))
    }

    /// The target number of replicas per group.
    fn wanted(&self) -> usize {
        usize::from(self.metadata.shape().1)
    }

    /// A node's replica count divided by its weight, scaled to keep integer precision.
    fn relative_load(&self, node: NodeId) -> usize {
        self.load[&node] * 255 / self.weight_of(node).max(1)
    }

    fn is_serving(&self, node: NodeId) -> bool {
        self.metadata.members().get(&node).is_some_and(|member| member.standing == MemberState::Serving)
    }

    fn weight_of(&self, node: NodeId) -> usize {
        self.metadata.members().get(&node).map_or(0, |member| usize::from(member.weight.0))
    }

    /// Whether `node` holds fewer replicas than its fair share, rounded up.
    fn is_below_share(&self, node: NodeId) -> bool {
        self.load[&node] < (self.replicas * self.weight_of(node)).div_ceil(self.weight.max(1))
    }

    /// Whether `node` holds more replicas than its fair share, rounded down.
    fn is_above_share(&self, node: NodeId) -> bool {
        self.load[&node] > self.share(node)
    }

    /// The fair share of replicas for `node`, rounded down.
    fn share(&self, node: NodeId) -> usize {
        self.replicas * self.weight_of(node) / self.weight.max(1)
    }
}
