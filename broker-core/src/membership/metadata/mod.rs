//! The cluster metadata: the members, and the assignment of each Raft group's replicas to them.
//!
//! It is the state machine of the meta group, a deterministic function of that group's entries.
//! Every member has a copy, which may be stale.

mod address;
mod encoding;
mod refusal;
mod replica_count;
mod settings;

pub use refusal::MemberChangeError;
pub use replica_count::ReplicaCountError;
pub use settings::MetadataUpdate;

use super::ShardMap;
use super::layout::{self, ConsistentHashing, PlacementPolicy};
use super::ring::{NodeWeight, Ring, RingParams};
use super::settings::{ChangeId, Settings, SettingsChange};
use crate::base::collect::CollectBTree as _;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ID of the meta group, the Raft group that replicates the metadata. It is placed like a
/// shard, but holds no topics or sessions.
pub const META: ShardId = ShardId(u16::MAX);

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address at which peers reach the member. Only the driver interprets it.
    pub address: String,
    /// The member's relative share of the replicas.
    pub weight: NodeWeight,
    /// The member's failure domain, or empty if it shares none. The replicas of a group are spread
    /// over different domains where possible.
    pub domain: String,
    /// The node ID that determines the member's positions on the consistent-hash ring: its own, or
    /// that of the member it replaced.
    pub seat: NodeId,
    /// Whether the member is serving, draining or leaving.
    pub standing: MemberState,
}

impl Member {
    /// Creates a serving member with the default weight and no failure domain.
    pub fn plain(node: NodeId, address: impl Into<String>) -> Self {
        Member {
            address: address.into(),
            weight: NodeWeight::default(),
            domain: String::new(),
            seat: node,
            standing: MemberState::Serving,
        }
    }

    fn ring_params(&self) -> RingParams {
        RingParams { seat: self.seat, weight: self.weight, domain: self.domain.clone() }
    }
}

/// A member's lifecycle state, which determines whether it holds replicas and serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// The member holds replicas and serves clients.
    Serving,
    /// The member's replicas and clients are being moved to other members. `MemberChange::Serve` returns
    /// the member to service.
    Draining,
    /// The member is being drained permanently, and is removed once it holds no replicas.
    Leaving,
}

/// The assignment of a group's replicas to nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaAssignment {
    /// The assigned nodes, without duplicates, in ascending order.
    pub replicas: Vec<NodeId>,
    /// The number of times that the assignment has changed.
    pub epoch: u64,
    /// Whether the group's committed Raft configuration matches the assignment.
    pub settled: bool,
}

/// A membership change requested by an operator. All changes are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a member.
    Join {
        /// The new member's ID, which must never have been used in this cluster.
        node: NodeId,
        /// The new member's address and placement settings.
        member: Member,
    },
    /// Moves a member's replicas and clients to other members. `MemberChange::Serve` reverses this.
    Drain(NodeId),
    /// Returns a drained member to service.
    Serve(NodeId),
    /// Drains a member and then removes it. Its ID is never reused.
    Leave(NodeId),
    /// Replaces a member with a new node, for example after the loss of its disk.
    Replace {
        /// The member that leaves.
        old: NodeId,
        /// The new member's ID, which must never have been used in this cluster.
        new: NodeId,
        /// The address at which peers reach the new member.
        address: String,
    },
    /// Sets the replica count of every group, including the meta group.
    Replicas(u8),
    /// Changes a member's address. The member keeps its ID and its replicas.
    Address {
        /// The member.
        node: NodeId,
        /// The address at which peers reach the member from now on.
        address: String,
    },
}

/// An operation in the meta group's log. The order of variants is part of the format: append new
/// variants, and assign each a feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MetaOp {
    /// Applies an operator's membership change.
    Change(MemberChange),
    /// Adds a replica on `to` and removes the one on `from`, if the group's assignment still has
    /// `epoch`.
    Move { group: ShardId, epoch: u64, to: Option<NodeId>, from: Option<NodeId> },
    /// Records that the group's committed configuration matches the assignment of `epoch`.
    Settled { group: ShardId, epoch: u64 },
    /// Removes a leaving member that no longer holds any replicas.
    Gone(NodeId),
    /// The no-op entry that a new leader of the meta group appends.
    Lead,
    /// Raises the feature level to `level`, which all members in metadata `version` support. Below
    /// [`FeatureLevel::OLDEST_SERVED`], a majority suffices. Ignored if the metadata has changed since.
    Raise { version: u64, level: FeatureLevel },
    /// Changes the replicated settings.
    Settings { id: ChangeId, change: SettingsChange },
}

impl MetaOp {
    /// The lowest feature level that can apply this operation.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            MetaOp::Raise { level, .. } => *level,
            MetaOp::Change(change) => change.level(),
            MetaOp::Settings { .. } => FeatureLevel::ADMINISTRATION,
            MetaOp::Move { .. } | MetaOp::Settled { .. } | MetaOp::Gone(_) | MetaOp::Lead => {
                FeatureLevel::FIRST
            }
        }
    }
}

/// The members of a cluster, and the assignment of replicas to them.
///
/// Use [`ClusterMetadata::encode`] to store or send it. The serde representation is the format of feature
/// level 1, and omits the feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMetadata {
    version: u64,
    shards: u16,
    replicas: u8,
    members: BTreeMap<NodeId, Member>,
    former: BTreeSet<NodeId>,
    assignments: BTreeMap<ShardId, ReplicaAssignment>,
    /// The number of topic levels in the shard key, or 0 for the whole topic. It never changes.
    #[serde(skip)]
    key_levels: u8,
    #[serde(skip)]
    settings: Settings,
    /// The earlier addresses of each member whose address has changed.
    #[serde(skip)]
    former_addresses: BTreeMap<NodeId, BTreeSet<String>>,
    #[serde(skip)]
    level: FeatureLevel,
    /// The replica count at founding. `None` until the count changes for the first time.
    #[serde(skip)]
    founding_replicas: Option<u8>,
}

impl ClusterMetadata {
    /// Creates the metadata of a new cluster with these members.
    pub fn bootstrap(shards: u16, replicas: u8, members: BTreeMap<NodeId, Member>) -> Self {
        ClusterMetadata::bootstrap_with(&ConsistentHashing, shards, replicas, members)
    }

    /// Like [`ClusterMetadata::bootstrap`], with another placement policy.
    pub fn bootstrap_with(
        policy: &dyn PlacementPolicy,
        shards: u16,
        replicas: u8,
        members: BTreeMap<NodeId, Member>,
    ) -> Self {
        let mut metadata =
            ClusterMetadata { version: 1, members, ..ClusterMetadata::unknown(shards, replicas) };
        let ring = metadata.ring();
        let assignments = (0..shards).map(ShardId).chain([META]).map(|group| {
            let mut nodes = layout::preference(policy, &ring, group);
            nodes.truncate(usize::from(replicas));
            nodes.sort_unstable();
            (group, ReplicaAssignment { replicas: nodes, epoch: 0, settled: true })
        });
        metadata.assignments = assignments.collect_btree();
        // With few Raft groups, consistent hashing spreads replicas unevenly, so rebalance them.
        while let Some(op) = metadata.next_op_with(policy, &|_| true, &[]) {
            metadata.apply(&op).expect("planned operations are never refused");
            metadata
                .assignments
                .values_mut()
                .for_each(|assignment| (assignment.epoch, assignment.settled) = (0, true));
        }
        metadata.version = 1;
        metadata
    }

    /// Creates the empty metadata of a node that knows only its cluster's shard and replica
    /// counts.
    pub fn unknown(shards: u16, replicas: u8) -> Self {
        ClusterMetadata {
            version: 0,
            shards,
            replicas,
            members: BTreeMap::new(),
            former: BTreeSet::new(),
            assignments: BTreeMap::new(),
            level: FeatureLevel::FIRST,
            founding_replicas: None,
            key_levels: 0,
            former_addresses: BTreeMap::new(),
            settings: Settings::default(),
        }
    }

    /// The feature level that the cluster uses.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// The feature level that members must support, and at which they serve clients. It exceeds
    /// [`ClusterMetadata::level`] until a new or older cluster has committed [`FeatureLevel::OLDEST_SERVED`].
    pub(crate) fn required_level(&self) -> FeatureLevel {
        self.level.max(FeatureLevel::OLDEST_SERVED)
    }

    /// The version, which increases with every change. 0 for the empty metadata of a joining node.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The number of shards, and the number of replicas per shard.
    pub fn shape(&self) -> (u16, u8) {
        (self.shards, self.replicas)
    }

    /// The members, by node ID.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// Whether `node` is the ID of a member that has left.
    pub fn is_former(&self, node: NodeId) -> bool {
        self.former.contains(&node)
    }

    /// The assignments of all groups, the meta group included.
    pub fn assignments(&self) -> &BTreeMap<ShardId, ReplicaAssignment> {
        &self.assignments
    }

    /// The number of replicas assigned to `node`.
    pub fn replicas_on(&self, node: NodeId) -> usize {
        self.assignments.values().filter(|assignment| assignment.replicas.contains(&node)).count()
    }

    /// The total number of assigned replicas over all groups.
    pub fn replicas(&self) -> usize {
        self.assignments.values().map(|assignment| assignment.replicas.len()).sum()
    }

    /// The number of replicas assigned to new nodes since `earlier`, older metadata of the same
    /// cluster.
    pub fn moved_since(&self, earlier: &ClusterMetadata) -> usize {
        let added = |(group, assignment): (&ShardId, &ReplicaAssignment)| {
            let before = earlier.assignments.get(group).map_or(&[][..], |assignment| &assignment.replicas);
            assignment.replicas.iter().filter(|node| !before.contains(node)).count()
        };
        self.assignments.iter().map(added).sum()
    }

    /// Whether rebalancing is complete: no replica move is in progress, and none remains to be
    /// made.
    pub fn is_at_rest(&self) -> bool {
        self.assignments.values().all(|assignment| assignment.settled) && self.next_op().is_none()
    }

    /// The number of replica moves that remain, including the one in progress.
    pub fn to_move(&self) -> usize {
        let mut ahead = self.clone();
        let mut moves = ahead.settle();
        while let Some(op) = ahead.next_op() {
            ahead.apply(&op).expect("planned operations are never refused");
            moves += ahead.settle();
        }
        moves
    }

    /// Marks every Raft group's replica move as complete. Returns the number of moves that were in
    /// progress.
    fn settle(&mut self) -> usize {
        let open = self.assignments.values_mut().filter(|assignment| !assignment.settled);
        open.map(|assignment| assignment.settled = true).count()
    }

    /// The preferred leader of each group.
    pub fn leaders(&self) -> BTreeMap<ShardId, NodeId> {
        self.leaders_with(&ConsistentHashing)
    }

    /// Like [`ClusterMetadata::leaders`], with another placement policy.
    pub fn leaders_with(&self, policy: &dyn PlacementPolicy) -> BTreeMap<ShardId, NodeId> {
        let ring = self.ring();
        let in_order: Vec<(ShardId, Vec<NodeId>)> = self
            .assignments
            .iter()
            .map(|(group, assignment)| {
                let mut nodes = layout::preference(policy, &ring, *group);
                nodes.retain(|node| assignment.replicas.contains(node));
                (*group, nodes)
            })
            .collect();
        layout::leaders(policy, in_order.iter().map(|(group, nodes)| (*group, &nodes[..])), &ring)
    }

    /// Applies an operation from the meta group's log.
    ///
    /// # Errors
    /// If a membership change is refused. The metadata is then unchanged.
    pub(crate) fn apply(&mut self, op: &MetaOp) -> Result<(), MemberChangeError> {
        let changed = match op {
            MetaOp::Change(change) => self.change(change)?,
            MetaOp::Move { group, epoch, to, from } => self.move_replica(*group, *epoch, *to, *from),
            MetaOp::Settled { group, epoch } => {
                let assignment = self.assignments.get_mut(group);
                assignment.filter(|assignment| assignment.epoch == *epoch && !assignment.settled).is_some_and(
                    |assignment| {
                        assignment.settled = true;
                        true
                    },
                )
            }
            MetaOp::Settings { id, change } => {
                let before = self.settings.revision();
                self.settings.apply_once(self.level, *id, change).is_ok_and(|revision| revision != before)
            }
            MetaOp::Gone(node) => self.remove_if_drained(*node),
            MetaOp::Lead => false,
            // Ignore the operation if the metadata has changed since it was proposed: a member
            // that joined in between may not support the new feature level.
            MetaOp::Raise { version, level } => {
                let rises = self.version == *version && self.level < *level;
                if rises {
                    self.level = *level;
                }
                rises
            }
        };
        self.version += u64::from(changed);
        Ok(())
    }

    /// The hash ring of all serving members.
    pub(super) fn ring(&self) -> Ring {
        Ring::new(self.serving().map(|(node, member)| (node, member.ring_params())))
    }

    pub(super) fn serving(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members
            .iter()
            .filter(|(_, member)| member.standing == MemberState::Serving)
            .map(|(node, member)| (*node, member))
    }

    fn change(&mut self, change: &MemberChange) -> Result<bool, MemberChangeError> {
        self.check_level(change)?;
        match change {
            MemberChange::Join { node, member } => {
                if self.members.get(node).is_some_and(|known| known.address == member.address) {
                    return Ok(false);
                }
                self.admit(*node, member.clone())?;
                Ok(true)
            }
            MemberChange::Drain(node) => self.set_member_state(*node, MemberState::Draining),
            MemberChange::Serve(node) => self.set_member_state(*node, MemberState::Serving),
            MemberChange::Leave(node) if self.former.contains(node) => Ok(false),
            MemberChange::Leave(node) => self.set_member_state(*node, MemberState::Leaving),
            MemberChange::Replace { old, new, address } => self.replace(*old, *new, address),
            MemberChange::Replicas(replicas) => self.set_replicas(*replicas),
            MemberChange::Address { node, address } => self.set_address(*node, address),
        }
    }

    fn admit(&mut self, node: NodeId, member: Member) -> Result<(), MemberChangeError> {
        if self.members.contains_key(&node) {
            return Err(MemberChangeError::Taken(node));
        }
        if self.former.contains(&node) {
            return Err(MemberChangeError::Former(node));
        }
        self.members.insert(node, member);
        Ok(())
    }

    fn set_member_state(&mut self, node: NodeId, standing: MemberState) -> Result<bool, MemberChangeError> {
        let current = self.members.get(&node).ok_or(MemberChangeError::Unknown(node))?.standing;
        if current == standing || current == MemberState::Leaving {
            return Ok(false);
        }
        if standing != MemberState::Serving && current == MemberState::Serving {
            let left = self.serving().count() - 1;
            let replicas = usize::from(self.replicas);
            if left < replicas {
                return Err(MemberChangeError::TooFew { left, replicas });
            }
        }
        self.members.get_mut(&node).expect("the member exists").standing = standing;
        Ok(true)
    }

    fn replace(&mut self, old: NodeId, new: NodeId, address: &str) -> Result<bool, MemberChangeError> {
        let done = self.members.get(&new).is_some_and(|member| member.address == address);
        if done && (self.former.contains(&old) || self.is_leaving(old)) {
            return Ok(false);
        }
        let replaced = self.members.get(&old).ok_or(MemberChangeError::Unknown(old))?;
        let member =
            Member { address: address.to_owned(), standing: MemberState::Serving, ..replaced.clone() };
        self.admit(new, member)?;
        self.members.get_mut(&old).expect("the member exists").standing = MemberState::Leaving;
        Ok(true)
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.standing == MemberState::Leaving)
    }

    fn move_replica(&mut self, group: ShardId, epoch: u64, to: Option<NodeId>, from: Option<NodeId>) -> bool {
        let is_target_serving = to.is_none_or(|to| self.serving().any(|(node, _)| node == to));
        let Some(assignment) = self
            .assignments
            .get_mut(&group)
            .filter(|assignment| is_target_serving && assignment.epoch == epoch)
        else {
            return false;
        };
        assignment.replicas.retain(|node| Some(*node) != from);
        assignment.replicas.extend(to);
        assignment.replicas.sort_unstable();
        assignment.replicas.dedup();
        assignment.epoch += 1;
        assignment.settled = false;
        true
    }

    fn remove_if_drained(&mut self, node: NodeId) -> bool {
        let holds = self
            .assignments
            .values()
            .any(|assignment| assignment.replicas.contains(&node) || !assignment.settled);
        let gone = self.is_leaving(node) && !holds;
        if gone {
            self.members.remove(&node);
            self.former.insert(node);
            self.former_addresses.remove(&node);
        }
        gone
    }

    /// The mapping of topics and sessions to shards.
    pub fn placement(&self) -> ShardMap {
        ShardMap::new(self.shards).with_key_levels(self.key_levels)
    }

    /// Sets the shard key of a new cluster, and the lowest feature level that can store it. All founders
    /// must start from the same state, so this level stays as it is in every release.
    pub(crate) fn with_key_levels(self, key_levels: u8) -> Self {
        let level = if key_levels == 0 { FeatureLevel::FIRST } else { FeatureLevel::SHARD_KEYS };
        ClusterMetadata { key_levels, level, ..self }
    }
}

#[cfg(test)]
mod tests;
