//! The directory of a cluster: its members, and the assignment of groups of replicas to them.
//!
//! It is the state of the meta group, a deterministic function of that group's entries. Every
//! member has a copy, which may be old.

mod replica_count;

pub use replica_count::ReplicaCountError;

use super::layout;
use super::ring::{Ring, Stand, Weight};
use crate::base::format::{self, UNMARKED, Unreadable, Versions};
use crate::base::ids::{NodeId, ShardId};
use crate::base::level::Level;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The group that keeps the directory. It is placed like a shard, but is not one.
pub const META: ShardId = ShardId(u16::MAX);

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Where other members reach it, as the driver understands it.
    pub address: String,
    /// Its share of the replicas, relative to the others'.
    pub weight: Weight,
    /// What fails together with it; empty if nothing does. Replicas of a group are spread over
    /// different domains as far as possible.
    pub domain: String,
    /// The member whose place on the ring it has: itself, or one that it has replaced.
    pub seat: NodeId,
    /// Whether it is to hold anything.
    pub standing: Standing,
}

impl Member {
    /// A member with the usual weight, and without a domain.
    pub fn plain(node: NodeId, address: impl Into<String>) -> Self {
        Member {
            address: address.into(),
            weight: Weight::default(),
            domain: String::new(),
            seat: node,
            standing: Standing::Serving,
        }
    }

    fn stand(&self) -> Stand {
        Stand { seat: self.seat, weight: self.weight, domain: self.domain.clone() }
    }
}

/// Whether a member is to hold replicas and serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// Yes.
    Serving,
    /// Not for the time being.
    Draining,
    /// No. It stops being a member when it holds nothing.
    Leaving,
}

/// The assignment of a group to nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Each once, in ascending order.
    pub replicas: Vec<NodeId>,
    /// How often the assignment has changed.
    pub epoch: u64,
    /// Whether the group's committed configuration matches it.
    pub settled: bool,
}

/// A change that an operator asks for. Asking twice does no harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A node becomes a member.
    Join {
        /// A number that no member ever had.
        node: NodeId,
        /// What is to be known of it.
        member: Member,
    },
    /// A member is emptied, and sends its clients to others, until it serves again.
    Drain(NodeId),
    /// A drained member serves again.
    Serve(NodeId),
    /// A member is emptied, and then removed. Its number is never used again.
    Leave(NodeId),
    /// A node replaces a member, for instance after the loss of its disk.
    Replace {
        /// The member that leaves.
        old: NodeId,
        /// A number that no member ever had.
        new: NodeId,
        /// Where other members reach the new one.
        address: String,
    },
    /// Every group gets this many replicas, the meta group included.
    Replicas(u8),
}

/// An entry of the meta group. The order of variants is part of the format: new ones go to the end,
/// and belong to a level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MetaOp {
    /// An operator's change.
    Change(Change),
    /// Moves a replica of a group, if its assignment still has this epoch.
    Move { group: ShardId, epoch: u64, to: Option<NodeId>, from: Option<NodeId> },
    /// The group's committed configuration matches the assignment of this epoch.
    Settled { group: ShardId, epoch: u64 },
    /// A leaving member holds nothing any more.
    Gone(NodeId),
    /// The meta group has a new leader. Nothing changes.
    Lead,
    /// Raises the level, because every member of the directory of this version knows it.
    Raise { version: u64, level: Level },
}

impl MetaOp {
    /// The level that a program needs to apply it.
    pub(crate) fn level(&self) -> Level {
        match self {
            MetaOp::Raise { level, .. } => *level,
            MetaOp::Change(change) => change.level(),
            MetaOp::Move { .. } | MetaOp::Settled { .. } | MetaOp::Gone(_) | MetaOp::Lead => Level::FIRST,
        }
    }
}

/// Why a change was refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no such member.
    Unknown(NodeId),
    /// The number belongs to another member.
    Taken(NodeId),
    /// The number belonged to a member that has left: it may have promised what it would not
    /// remember.
    Former(NodeId),
    /// Too few members would be left to hold all replicas of a group.
    TooFew {
        /// How many would be left.
        left: usize,
        /// How many replicas a group has.
        replicas: usize,
    },
    /// The replica count cannot change as requested.
    ReplicaCount(ReplicaCountError),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Unknown(node) => write!(f, "node {node} is no member of the cluster"),
            Refusal::Taken(node) => {
                write!(
                    f,
                    "the cluster has another member with the number {node}; give the node a number of its own"
                )
            }
            Refusal::Former(node) => write!(
                f,
                "the number {node} was that of a member that has left; give the node a number that was never used"
            ),
            Refusal::TooFew { left, replicas } => write!(
                f,
                "{left} members would be left to hold {replicas} replicas of each shard; add a member first, or replace this one"
            ),
            Refusal::ReplicaCount(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Refusal {}

/// The members of a cluster, and who holds what.
///
/// [`Directory::encode`] writes it where it is stored or sent. serde's own form is that of the
/// first level, and lacks the level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    version: u64,
    shards: u16,
    replicas: u8,
    members: BTreeMap<NodeId, Member>,
    former: BTreeSet<NodeId>,
    assignments: BTreeMap<ShardId, Assignment>,
    #[serde(skip)]
    level: Level,
    /// `None` until the replica count changes for the first time.
    #[serde(skip)]
    founding_replicas: Option<u8>,
}

/// The versions of a [`Directory`].
const VERSIONS: Versions =
    Versions(&[(UNMARKED, Level::FIRST), (1, Level::OWNED_SESSIONS), (2, Level::THIRD)]);

impl Directory {
    /// The directory of a new cluster with these members.
    pub fn found(shards: u16, replicas: u8, members: BTreeMap<NodeId, Member>) -> Self {
        let mut directory = Directory { version: 1, members, ..Directory::unknown(shards, replicas) };
        let ring = directory.ring();
        let assignments = (0..shards).map(ShardId).chain([META]).map(|group| {
            let mut nodes = layout::preference(&ring, group);
            nodes.truncate(usize::from(replicas));
            nodes.sort_unstable();
            (group, Assignment { replicas: nodes, epoch: 0, settled: true })
        });
        directory.assignments = assignments.collect();
        // So few groups are spread unevenly by a ring alone.
        while let Some(op) = directory.next_op() {
            directory.apply(&op).expect("what is planned is not refused");
            directory.assignments.values_mut().for_each(|held| (held.epoch, held.settled) = (0, true));
        }
        directory.version = 1;
        directory
    }

    /// For a node that does not know its cluster yet, except for the number of shards and replicas.
    pub fn unknown(shards: u16, replicas: u8) -> Self {
        Directory {
            version: 0,
            shards,
            replicas,
            members: BTreeMap::new(),
            former: BTreeSet::new(),
            assignments: BTreeMap::new(),
            level: Level::FIRST,
            founding_replicas: None,
        }
    }

    /// The directory as bytes.
    pub fn encode(&self) -> Bytes {
        if let Some(founding) = self.founding_replicas {
            return format::encode_marked(VERSIONS.of(Level::THIRD), &(self, self.level, founding));
        }
        match VERSIONS.of(self.level.min(Level::OWNED_SESSIONS)) {
            UNMARKED => format::encode_marked(UNMARKED, self),
            version => format::encode_marked(version, &(self, self.level)),
        }
    }

    /// Reads a directory.
    ///
    /// # Errors
    /// If this program cannot read it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let (version, value) = format::split_marked(bytes)?;
        if !VERSIONS.are_read_by(Level::NEWEST, version) {
            return Err(Unreadable::Version(version));
        }
        let directory = match version {
            UNMARKED => format::exactly(value),
            1 => format::exactly(value).map(|(directory, level)| Directory { level, ..directory }),
            _ => format::exactly(value).map(|(directory, level, founding)| Directory {
                level,
                founding_replicas: Some(founding),
                ..directory
            }),
        };
        directory.ok_or(Unreadable::Malformed)
    }

    /// The level that all members use.
    pub fn level(&self) -> Level {
        self.level
    }

    /// How often it has changed. 0 if nothing is known yet.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The number of shards, and of replicas of each.
    pub fn shape(&self) -> (u16, u8) {
        (self.shards, self.replicas)
    }

    /// The members.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// Whether this is the number of a member that has left.
    pub fn is_former(&self, node: NodeId) -> bool {
        self.former.contains(&node)
    }

    /// The assignments of all groups, the meta group included.
    pub fn assignments(&self) -> &BTreeMap<ShardId, Assignment> {
        &self.assignments
    }

    /// How many replicas are assigned to a node.
    pub fn held(&self, node: NodeId) -> usize {
        self.assignments.values().filter(|held| held.replicas.contains(&node)).count()
    }

    /// How many replicas are assigned at all.
    pub fn replicas(&self) -> usize {
        self.assignments.values().map(|held| held.replicas.len()).sum()
    }

    /// How many replicas were moved to other nodes since `earlier`, a directory of the same
    /// cluster.
    pub fn moved_since(&self, earlier: &Directory) -> usize {
        let came = |(group, held): (&ShardId, &Assignment)| {
            let before = earlier.assignments.get(group).map_or(&[][..], |held| &held.replicas);
            held.replicas.iter().filter(|node| !before.contains(node)).count()
        };
        self.assignments.iter().map(came).sum()
    }

    /// Whether everything is where it should be, and members that leave are gone.
    pub fn is_at_rest(&self) -> bool {
        self.assignments.values().all(|held| held.settled) && self.next_op().is_none()
    }

    /// How many replicas still have to move, including the one that is moving.
    pub fn to_move(&self) -> usize {
        let mut ahead = self.clone();
        let mut moves = ahead.settle();
        while let Some(op) = ahead.next_op() {
            ahead.apply(&op).expect("what is planned is not refused");
            moves += ahead.settle();
        }
        moves
    }

    /// Marks all groups as settled. Returns how many were not.
    fn settle(&mut self) -> usize {
        let open = self.assignments.values_mut().filter(|held| !held.settled);
        open.map(|held| held.settled = true).count()
    }

    /// The preferred leader of each group.
    pub fn leaders(&self) -> BTreeMap<ShardId, NodeId> {
        let ring = self.ring();
        let in_order: Vec<(ShardId, Vec<NodeId>)> = self
            .assignments
            .iter()
            .map(|(group, assignment)| {
                let mut nodes = layout::preference(&ring, *group);
                nodes.retain(|node| assignment.replicas.contains(node));
                (*group, nodes)
            })
            .collect();
        layout::leaders(in_order.iter().map(|(group, nodes)| (*group, &nodes[..])), &ring)
    }

    /// Applies an entry.
    ///
    /// # Errors
    /// If a change is refused. Nothing has changed then.
    pub(crate) fn apply(&mut self, op: &MetaOp) -> Result<(), Refusal> {
        let changed = match op {
            MetaOp::Change(change) => self.change(change)?,
            MetaOp::Move { group, epoch, to, from } => self.move_replica(*group, *epoch, *to, *from),
            MetaOp::Settled { group, epoch } => {
                let assignment = self.assignments.get_mut(group);
                assignment.filter(|held| held.epoch == *epoch && !held.settled).is_some_and(|held| {
                    held.settled = true;
                    true
                })
            }
            MetaOp::Gone(node) => self.forget(*node),
            MetaOp::Lead => false,
            // Newer members were not asked.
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

    /// The ring, with all members that hold something.
    pub(super) fn ring(&self) -> Ring {
        Ring::new(self.serving().map(|(node, member)| (node, member.stand())))
    }

    pub(super) fn serving(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members
            .iter()
            .filter(|(_, member)| member.standing == Standing::Serving)
            .map(|(node, member)| (*node, member))
    }

    fn change(&mut self, change: &Change) -> Result<bool, Refusal> {
        self.check_level(change)?;
        match change {
            Change::Join { node, member } => {
                if self.members.get(node).is_some_and(|held| held.address == member.address) {
                    return Ok(false);
                }
                self.admit(*node, member.clone())?;
                Ok(true)
            }
            Change::Drain(node) => self.stand(*node, Standing::Draining),
            Change::Serve(node) => self.stand(*node, Standing::Serving),
            Change::Leave(node) if self.former.contains(node) => Ok(false),
            Change::Leave(node) => self.stand(*node, Standing::Leaving),
            Change::Replace { old, new, address } => self.replace(*old, *new, address),
            Change::Replicas(replicas) => self.set_replicas(*replicas),
        }
    }

    fn admit(&mut self, node: NodeId, member: Member) -> Result<(), Refusal> {
        if self.members.contains_key(&node) {
            return Err(Refusal::Taken(node));
        }
        if self.former.contains(&node) {
            return Err(Refusal::Former(node));
        }
        self.members.insert(node, member);
        Ok(())
    }

    fn stand(&mut self, node: NodeId, standing: Standing) -> Result<bool, Refusal> {
        let held = self.members.get(&node).ok_or(Refusal::Unknown(node))?.standing;
        if held == standing || held == Standing::Leaving {
            return Ok(false);
        }
        if standing != Standing::Serving && held == Standing::Serving {
            let left = self.serving().count() - 1;
            let replicas = usize::from(self.replicas);
            if left < replicas {
                return Err(Refusal::TooFew { left, replicas });
            }
        }
        self.members.get_mut(&node).expect("just seen").standing = standing;
        Ok(true)
    }

    fn replace(&mut self, old: NodeId, new: NodeId, address: &str) -> Result<bool, Refusal> {
        let done = self.members.get(&new).is_some_and(|member| member.address == address);
        if done && (self.former.contains(&old) || self.is_leaving(old)) {
            return Ok(false);
        }
        let held = self.members.get(&old).ok_or(Refusal::Unknown(old))?;
        let member = Member { address: address.to_owned(), standing: Standing::Serving, ..held.clone() };
        self.admit(new, member)?;
        self.members.get_mut(&old).expect("just seen").standing = Standing::Leaving;
        Ok(true)
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.standing == Standing::Leaving)
    }

    fn move_replica(&mut self, group: ShardId, epoch: u64, to: Option<NodeId>, from: Option<NodeId>) -> bool {
        let able = to.is_none_or(|to| self.serving().any(|(node, _)| node == to));
        let Some(held) = self.assignments.get_mut(&group).filter(|held| able && held.epoch == epoch) else {
            return false;
        };
        held.replicas.retain(|node| Some(*node) != from);
        held.replicas.extend(to);
        held.replicas.sort_unstable();
        held.replicas.dedup();
        held.epoch += 1;
        held.settled = false;
        true
    }

    fn forget(&mut self, node: NodeId) -> bool {
        let holds = self.assignments.values().any(|held| held.replicas.contains(&node) || !held.settled);
        let gone = self.is_leaving(node) && !holds;
        if gone {
            self.members.remove(&node);
            self.former.insert(node);
        }
        gone
    }
}

#[cfg(test)]
mod tests;
