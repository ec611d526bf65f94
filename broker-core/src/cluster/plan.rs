//! Plans the next move of a replica.
//!
//! One replica moves at a time. Until its group has settled, nothing else begins, unless the
//! replica is moving to a node that must now be emptied, or the group has too many replicas and one
//! of them is unreachable.

use super::directory::{Directory, MetaOp, Standing};
use super::layout;
use crate::base::ids::{NodeId, ShardId};
use std::collections::BTreeMap;

impl Directory {
    /// The next entry that brings the groups closer to where they should be, assuming that every
    /// member is reachable.
    pub(crate) fn next_op(&self) -> Option<MetaOp> {
        self.next_op_with(&|_| true)
    }

    /// Like [`Directory::next_op`], but adds replicas to reachable members first, and removes those
    /// of unreachable members first.
    pub(crate) fn next_op_with(&self, is_reachable: &dyn Fn(NodeId) -> bool) -> Option<MetaOp> {
        next_op(self, is_reachable)
    }
}

/// The next entry, if there is anything to do.
fn next_op(directory: &Directory, is_reachable: &dyn Fn(NodeId) -> bool) -> Option<MetaOp> {
    let plan = Plan::new(directory);
    let unsettled = directory.assignments().iter().find(|(_, held)| !held.settled).map(|(group, _)| *group);
    if let Some(group) = unsettled {
        return plan.evacuate(group).or_else(|| plan.trim(group, |node| !is_reachable(node)));
    }
    let groups = || directory.assignments().keys().copied();
    groups()
        .find_map(|group| plan.evacuate(group))
        .or_else(|| groups().find_map(|group| plan.trim(group, |node| !is_reachable(node))))
        .or_else(|| groups().find_map(|group| plan.trim(group, |_| true)))
        .or_else(|| groups().find_map(|group| plan.fill(group, is_reachable)))
        .or_else(|| groups().find_map(|group| plan.fill(group, |_| true)))
        .or_else(|| plan.forget())
        .or_else(|| plan.balance())
}

/// The present spread of replicas.
struct Plan<'a> {
    directory: &'a Directory,
    /// The preferred nodes of each group, best first.
    preference: BTreeMap<ShardId, Vec<NodeId>>,
    /// How many replicas each node is assigned.
    load: BTreeMap<NodeId, usize>,
    /// All replicas and the sum of weights. A node's fair share of replicas follows its weight.
    replicas: usize,
    weight: usize,
}

impl<'a> Plan<'a> {
    fn new(directory: &'a Directory) -> Self {
        let ring = directory.ring();
        let groups = directory.assignments();
        let mut load: BTreeMap<NodeId, usize> = directory.serving().map(|(node, _)| (node, 0)).collect();
        for node in groups.values().flat_map(|held| &held.replicas) {
            *load.entry(*node).or_default() += 1;
        }
        Plan {
            directory,
            preference: groups.keys().map(|group| (*group, layout::preference(&ring, *group))).collect(),
            replicas: load.values().sum(),
            weight: directory.serving().map(|(_, member)| usize::from(member.weight.0)).sum(),
            load,
        }
    }

    /// Moves a replica away from a node that must be emptied.
    fn evacuate(&self, group: ShardId) -> Option<MetaOp> {
        let held = &self.directory.assignments()[&group];
        let from = held.replicas.iter().copied().find(|node| !self.is_serving(*node))?;
        let has_surplus = held.replicas.len() > self.wanted();
        let to = if has_surplus { None } else { Some(self.best(group, Some(from), |_| true)?) };
        Some(MetaOp::Move { group, epoch: held.epoch, to, from: Some(from) })
    }

    /// Gives a group one more replica, on an eligible node, if it has too few.
    fn fill(&self, group: ShardId, is_eligible: impl Fn(NodeId) -> bool) -> Option<MetaOp> {
        let held = &self.directory.assignments()[&group];
        if held.replicas.len() >= self.wanted() {
            return None;
        }
        let to = self.best(group, None, is_eligible)?;
        Some(MetaOp::Move { group, epoch: held.epoch, to: Some(to), from: None })
    }

    /// Removes one replica, from an eligible node, if the group has too many. A node that shares
    /// its failure domain with another replica goes first, then the most loaded node.
    fn trim(&self, group: ShardId, is_eligible: impl Fn(NodeId) -> bool) -> Option<MetaOp> {
        let held = &self.directory.assignments()[&group];
        if held.replicas.len() <= self.wanted() {
            return None;
        }
        let holders = self.preference[&group].iter().copied().filter(|node| held.replicas.contains(node));
        // Among equals `max_by_key` takes the last, which the group prefers least.
        let from = holders.filter(|node| is_eligible(*node)).max_by_key(|node| {
            (self.shares_domain(*node, &held.replicas, Some(*node)), self.relative_load(*node))
        })?;
        Some(MetaOp::Move { group, epoch: held.epoch, to: None, from: Some(from) })
    }

    /// Removes a leaving member that holds nothing.
    fn forget(&self) -> Option<MetaOp> {
        let leaving = |node: &NodeId| self.directory.members()[node].standing == Standing::Leaving;
        let empty = |node: &NodeId| self.load.get(node).is_none_or(|load| *load == 0);
        let mut nodes = self.directory.members().keys().copied();
        nodes.find(|node| leaving(node) && empty(node)).map(MetaOp::Gone)
    }

    /// Moves a replica from a node with more than its share to one with less.
    ///
    /// First replicas of groups that prefer the other node, then any. Each move makes the spread
    /// more even, so the moves come to an end, and no node gets more than its share.
    fn balance(&self) -> Option<MetaOp> {
        let mut poorest: Vec<NodeId> = self.directory.serving().map(|(node, _)| node).collect();
        poorest.sort_by_key(|node| self.relative_load(*node));
        let poor = || poorest.iter().copied().filter(|node| self.load[node] < self.share(*node));
        let preferred = poor().find_map(|to| self.moves_to(to, true).next());
        preferred.or_else(|| poor().find_map(|to| self.moves_to(to, false).next()))
    }

    /// Moves to `to` from nodes that can spare a replica: only of groups that prefer `to`, or of
    /// all.
    fn moves_to(&self, to: NodeId, preferred: bool) -> impl Iterator<Item = MetaOp> {
        let wanted = self.wanted();
        self.preference.iter().filter_map(move |(group, preference)| {
            let held = &self.directory.assignments()[group];
            let top = &preference[..preference.len().min(wanted)];
            if held.replicas.contains(&to) || (preferred && !top.contains(&to)) {
                return None;
            }
            let able = held.replicas.iter().copied().filter(|from| {
                let displaced = !preferred || !top.contains(from);
                displaced && self.has_to_spare(*from) && !self.shares_domain(to, &held.replicas, Some(*from))
            });
            let from = able.max_by_key(|node| self.load[node])?;
            Some(MetaOp::Move { group: *group, epoch: held.epoch, to: Some(to), from: Some(from) })
        })
    }

    /// The node that a group would have next in place of `from`: of another domain than those that
    /// stay if there is one, and of these one that has room if there is one. `None` if none of the
    /// nodes with the best failure domain is eligible.
    fn best(
        &self,
        group: ShardId,
        from: Option<NodeId>,
        is_eligible: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let held = &self.directory.assignments()[&group].replicas;
        let free = self.preference[&group].iter().copied().filter(|node| !held.contains(node));
        free.min_by_key(|node| {
            (self.shares_domain(*node, held, from), !is_eligible(*node), !self.has_room(*node))
        })
        .filter(|node| is_eligible(*node))
    }

    /// Whether `to` would share its failure domain with a replica among `held` that stays when
    /// `from` goes.
    fn shares_domain(&self, to: NodeId, held: &[NodeId], from: Option<NodeId>) -> bool {
        let domain = |node: &NodeId| self.directory.members().get(node).map_or("", |member| &member.domain);
        let mut stay = held.iter().filter(|node| Some(**node) != from);
        !domain(&to).is_empty() && stay.any(|other| domain(other) == domain(&to))
    }

    /// The number of replicas that each group is to have.
    fn wanted(&self) -> usize {
        usize::from(self.directory.shape().1)
    }

    /// A node's load in proportion to its weight.
    fn relative_load(&self, node: NodeId) -> usize {
        self.load[&node] * 255 / self.weight_of(node).max(1)
    }

    fn is_serving(&self, node: NodeId) -> bool {
        self.directory.members().get(&node).is_some_and(|member| member.standing == Standing::Serving)
    }

    fn weight_of(&self, node: NodeId) -> usize {
        self.directory.members().get(&node).map_or(0, |member| usize::from(member.weight.0))
    }

    /// Whether it has less than its share, rounded up.
    fn has_room(&self, node: NodeId) -> bool {
        self.load[&node] < (self.replicas * self.weight_of(node)).div_ceil(self.weight.max(1))
    }

    /// Whether it has more than its share, rounded down.
    fn has_to_spare(&self, node: NodeId) -> bool {
        self.load[&node] > self.share(node)
    }

    /// Its share, rounded down.
    fn share(&self, node: NodeId) -> usize {
        self.replicas * self.weight_of(node) / self.weight.max(1)
    }
}
