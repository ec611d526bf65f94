//! Raft group membership and configuration changes.

use crate::base::collect::CollectBTree as _;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::{FormatError, UNMARKED, Versions};
use crate::base::ids::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The membership of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftConfig {
    /// The voters, in ascending order.
    pub voters: Vec<NodeId>,
    /// During joint consensus, the voters of the old configuration, whose majority is also
    /// required. Empty otherwise.
    pub outgoing: Vec<NodeId>,
    /// Members that replicate the log but do not vote.
    pub learners: Vec<NodeId>,
    /// The epoch of the shard [`ReplicaAssignment`](crate::membership::ReplicaAssignment) that this configuration
    /// implements.
    pub epoch: u64,
}

impl RaftConfig {
    /// Creates a configuration with only these voters, sorted and deduplicated.
    pub fn of(voters: &[NodeId]) -> Self {
        let mut voters = voters.to_vec();
        voters.sort_unstable();
        voters.dedup();
        RaftConfig { voters, ..RaftConfig::default() }
    }

    /// Whether the configuration is valid: no node is listed twice in a role, no learner is also a
    /// voter, and there is a voter unless the configuration is empty, as on a joining replica.
    pub(crate) fn is_valid(&self) -> bool {
        let is_distinct = |nodes: &[NodeId]| nodes.iter().collect_btree::<BTreeSet<_>>().len() == nodes.len();
        [&self.voters, &self.outgoing, &self.learners].into_iter().all(|nodes| is_distinct(nodes))
            && self.voting().all(|voter| !self.learners.contains(&voter))
            && (!self.voters.is_empty() || (self.outgoing.is_empty() && self.learners.is_empty()))
    }

    /// Whether the group is in joint consensus.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The voters of the new and the old configuration. During joint consensus, a node may appear
    /// twice.
    pub fn voting(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.outgoing).copied()
    }

    /// Whether the nodes that satisfy `agrees` form a quorum. Joint consensus requires a majority
    /// of both configurations.
    pub fn is_majority(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let decides = |nodes: &[NodeId]| 2 * nodes.iter().filter(|node| agrees(**node)).count() > nodes.len();
        decides(&self.voters) && (self.outgoing.is_empty() || decides(&self.outgoing))
    }

    /// Whether the members are exactly `voters`, with no learners and no joint consensus in
    /// progress.
    pub fn is_exactly(&self, voters: &[NodeId]) -> bool {
        let is_changing = self.is_joint() || !self.learners.is_empty();
        !is_changing
            && self.voters.len() == voters.len()
            && self.voters.iter().all(|voter| voters.contains(voter))
    }

    /// Whether `node` is a member in any role.
    pub fn contains(&self, node: NodeId) -> bool {
        [&self.voters, &self.outgoing, &self.learners].into_iter().any(|nodes| nodes.contains(&node))
    }
}

/// A configuration change, stored as one entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    /// The epoch of the shard assignment that this change implements.
    pub epoch: u64,
    /// The membership changes. A single step is a simple change, several steps enter joint
    /// consensus, and an empty list leaves joint consensus.
    pub steps: Vec<RoleChange>,
}

/// A change to one member's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoleChange {
    /// Adds the node as a learner, which replicates the log but does not vote.
    Learner(NodeId),
    /// Makes the node a voter.
    Voter(NodeId),
    /// Removes the node from the group.
    Remove(NodeId),
}

/// The format versions of an encoded [`ConfigChange`].
const VERSIONS: Versions = Versions(&[(UNMARKED, FeatureLevel::FIRST)]);

impl ConfigChange {
    pub(crate) fn encode(&self) -> Bytes {
        format::encode_marked(VERSIONS.of(FeatureLevel::FIRST), self)
    }

    /// Decodes a configuration change. Trailing bytes are an error.
    ///
    /// # Errors
    /// If the bytes are malformed or have an unsupported version.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (version, value) = format::split_marked(bytes)?;
        if !VERSIONS.is_readable_by(FeatureLevel::NEWEST, version) {
            return Err(FormatError::Version(version));
        }
        format::exactly(value).ok_or(FormatError::Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigChange, NodeId, RaftConfig};
    use crate::base::format::tests::check_golden_bytes;

    #[test]
    fn reconfigure_encoding_is_stable() {
        check_golden_bytes(
            "Reconfigure",
            |bytes| ConfigChange::decode(bytes).ok(),
            ConfigChange::encode,
            &[],
        );
    }

    #[test]
    fn configuration_is_joint_while_it_has_outgoing_voters() {
        let mut members = RaftConfig::of(&[3, 1, 3].map(NodeId));
        assert_eq!((&members.voters[..], members.is_joint()), (&[NodeId(1), NodeId(3)][..], false));
        members.outgoing.push(NodeId(2));
        assert!(members.is_joint() && members.contains(NodeId(2)) && !members.contains(NodeId(4)));
        let voters = [3, 1].map(NodeId);
        assert!(RaftConfig::of(&voters).is_exactly(&voters));
        assert!(!members.is_exactly(&voters) && !RaftConfig::of(&voters).is_exactly(&[1, 2].map(NodeId)));
    }
}
