//! Who is in a group, and how that changes.

use crate::base::format::{self, UNMARKED, Unreadable, Versions};
use crate::base::ids::NodeId;
use crate::base::level::Level;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// A majority of these decides; in ascending order.
    pub voters: Vec<NodeId>,
    /// While the group is between two configurations: the voters of the first, of which a majority
    /// is needed too. Otherwise none.
    pub outgoing: Vec<NodeId>,
    /// Those that are sent everything and decide nothing.
    pub learners: Vec<NodeId>,
    /// The assignment of the shard that this one follows: see
    /// [`Assignment`](crate::cluster::Assignment).
    pub epoch: u64,
}

impl Configuration {
    /// Of these voters, each once.
    pub fn of(voters: &[NodeId]) -> Self {
        let mut voters = voters.to_vec();
        voters.sort_unstable();
        voters.dedup();
        Configuration { voters, ..Configuration::default() }
    }

    /// Whether a group can have this configuration: no node is listed twice in a role, no learner
    /// votes, and only a replica that is still joining has no voters.
    pub(crate) fn is_valid(&self) -> bool {
        let is_distinct = |nodes: &[NodeId]| nodes.iter().collect::<BTreeSet<_>>().len() == nodes.len();
        [&self.voters, &self.outgoing, &self.learners].into_iter().all(|nodes| is_distinct(nodes))
            && self.voting().all(|voter| !self.learners.contains(&voter))
            && (!self.voters.is_empty() || (self.outgoing.is_empty() && self.learners.is_empty()))
    }

    /// Whether the group is between two configurations.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Those that decide, some perhaps twice.
    pub fn voting(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.outgoing).copied()
    }

    /// Whether those for which `agrees` is true can decide.
    pub fn is_majority(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let decides = |nodes: &[NodeId]| 2 * nodes.iter().filter(|node| agrees(**node)).count() > nodes.len();
        decides(&self.voters) && (self.outgoing.is_empty() || decides(&self.outgoing))
    }

    /// Whether it consists of these voters, and nothing is changing.
    pub fn is_exactly(&self, voters: &[NodeId]) -> bool {
        let is_changing = self.is_joint() || !self.learners.is_empty();
        !is_changing
            && self.voters.len() == voters.len()
            && self.voters.iter().all(|voter| voters.contains(voter))
    }

    /// Whether `node` is in it, as whatever.
    pub fn contains(&self, node: NodeId) -> bool {
        [&self.voters, &self.outgoing, &self.learners].into_iter().any(|nodes| nodes.contains(&node))
    }
}

/// A change of a group's members, one entry of its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconfigure {
    /// The assignment that it follows.
    pub epoch: u64,
    /// What changes. One step is taken at once; with several the group is between two
    /// configurations from then on; none leaves the first of them.
    pub steps: Vec<MemberStep>,
}

/// What becomes of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStep {
    /// It is sent everything, and decides nothing.
    Learner(NodeId),
    /// It decides.
    Voter(NodeId),
    /// It is none any more.
    Remove(NodeId),
}

/// The former name of [`MemberStep`].
#[deprecated(note = "`MemberStep` says what it is")]
pub type Step = MemberStep;

/// The versions of a [`Reconfigure`].
const VERSIONS: Versions = Versions(&[(UNMARKED, Level::FIRST)]);

impl Reconfigure {
    pub(super) fn encode(&self) -> Bytes {
        format::encode_marked(VERSIONS.of(Level::FIRST), self)
    }

    /// What `bytes` say, if they end where it ends.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let (version, value) = format::split_marked(bytes)?;
        if !VERSIONS.are_read_by(Level::NEWEST, version) {
            return Err(Unreadable::Version(version));
        }
        format::exactly(value).ok_or(Unreadable::Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Configuration, NodeId, Reconfigure};
    use crate::base::format::tests::hold_bytes;

    #[test]
    fn changes_of_members_keep_their_form() {
        hold_bytes("Reconfigure", |bytes| Reconfigure::decode(bytes).ok(), Reconfigure::encode, &[]);
    }

    #[test]
    fn it_is_joint_while_some_are_to_go() {
        let mut members = Configuration::of(&[3, 1, 3].map(NodeId));
        assert_eq!((&members.voters[..], members.is_joint()), (&[NodeId(1), NodeId(3)][..], false));
        members.outgoing.push(NodeId(2));
        assert!(members.is_joint() && members.contains(NodeId(2)) && !members.contains(NodeId(4)));
        let voters = [3, 1].map(NodeId);
        assert!(Configuration::of(&voters).is_exactly(&voters));
        assert!(!members.is_exactly(&voters) && !Configuration::of(&voters).is_exactly(&[1, 2].map(NodeId)));
    }
}
