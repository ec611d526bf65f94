//! Keeps the data of different clusters apart, and stops members with empty disks from founding a
//! new cluster beside the old one. The protocol: `docs/internals/links.md`, "Cluster identity".

use crate::architecture::ownership::OwnershipNode;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{LogIndex, NodeId};
use crate::base::time::{Duration, Instant};
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::identity::{ClusterAffiliation, ClusterId, IDENTITY_SLOT};
use crate::membership::metadata::MetaOp;
use std::collections::BTreeSet;

/// How long a founding member without data suspends its election timers while other founders have
/// not connected. One of them may hold the data of an existing cluster.
const FOUNDING_GRACE: Duration = Duration::from_secs(2);

/// The log index of a new group's initial state.
pub(super) const INITIAL_INDEX: LogIndex = LogIndex(1);

/// The reason string in the CONNACK with which a node that has lost its data refuses clients.
pub(crate) const FENCED: &str = "this node has lost its data and must be replaced";

/// The grace period after startup in which a member without data starts no elections, while it
/// waits for the other members to connect. See [`FOUNDING_GRACE`].
#[derive(Debug)]
pub(crate) struct BootstrapGracePeriod {
    until: Instant,
    /// The peers that have sent their hello since this process started.
    introduced: BTreeSet<NodeId>,
}

impl BootstrapGracePeriod {
    pub(crate) fn new(now: Instant) -> Self {
        BootstrapGracePeriod { until: now + FOUNDING_GRACE, introduced: BTreeSet::new() }
    }

    pub(crate) fn on_hello(&mut self, peer: NodeId) {
        self.introduced.insert(peer);
    }
}

/// Derives the cluster ID from the log of the meta group.
///
/// The ID is determined by the group's first entry or, in an upgraded cluster, by the entry that
/// raises the feature level to 3 or above. The leader stores a random ID in such an entry, in the field that
/// otherwise identifies an operator's request. Every replica that applies the entry adopts that ID.
#[derive(Debug, Default)]
pub(crate) struct ClusterIdDeriver {
    /// The random cluster ID that this node proposes as leader.
    pub(crate) candidate: u64,
    is_past_first_entry: bool,
    /// The cluster ID that an applied entry has just determined, until the node stores it in its
    /// WAL.
    pub(crate) decided: Option<ClusterId>,
}

impl ClusterIdDeriver {
    /// The proposed cluster ID to store in the log entry for `op`, or `None` if that entry cannot
    /// determine the cluster ID. The reserved node ID `IDENTITY_SLOT` marks the value as a cluster
    /// ID.
    pub(crate) fn tag(&self, op: &MetaOp) -> Option<(NodeId, u64)> {
        let may_decide = match op {
            MetaOp::Lead => !self.is_past_first_entry,
            op => matches!(op, MetaOp::Raise { .. }),
        };
        may_decide.then_some((IDENTITY_SLOT, self.candidate))
    }

    /// Records that the replica has restored a snapshot at `index`.
    pub(crate) fn on_snapshot(&mut self, index: LogIndex) {
        self.is_past_first_entry |= index > INITIAL_INDEX;
    }

    /// Sets `decided` if an applied entry determines the cluster ID. `tag` may carry the ID that
    /// the entry's leader proposed. `levels` holds the cluster's feature level before and after the
    /// entry.
    pub(crate) fn on_entry(&mut self, tag: Option<(NodeId, u64)>, levels: (FeatureLevel, FeatureLevel)) {
        let is_first = !std::mem::replace(&mut self.is_past_first_entry, true);
        let Some((IDENTITY_SLOT, number)) = tag else { return };
        if is_first {
            self.decided = Some(ClusterId::Founded(number));
        } else if levels.0 < FeatureLevel::CLUSTER_IDENTITY && levels.1 >= FeatureLevel::CLUSTER_IDENTITY {
            self.decided.get_or_insert(ClusterId::Upgraded(number));
        }
    }
}

impl OwnershipNode {
    /// The identity of this node's cluster, once it is known.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        match self.log.affiliation()? {
            ClusterAffiliation::Member(id) => Some(id),
            ClusterAffiliation::Fenced { .. } => None,
        }
    }

    /// Stores the cluster's identity if this node has none yet, and sends it to all linked members.
    pub(crate) fn adopt_identity(&mut self, id: ClusterId, out: &mut Frames) {
        if self.log.affiliation().is_some() {
            return;
        }
        self.log.set_affiliation(ClusterAffiliation::Member(id));
        out.extend(
            self.peers.up().iter().map(|to| OutgoingFrame { to: *to, frame: Frame::Identity(Some(id)) }),
        );
    }

    /// Handles a peer's cluster identity. The peer sends it during the handshake, and again once it
    /// has accepted this node and knows the identity.
    pub(crate) fn on_identity(&mut self, peer: NodeId, theirs: Option<ClusterId>, turn: &mut LoopTurn) {
        if let (Some(own), Some(theirs)) = (self.cluster_id(), theirs)
            && own.conflicts_with(theirs)
        {
            turn.event(Event::ForeignCluster { peer, own: own.number(), theirs: theirs.number() });
            self.exclude(peer);
        } else if !self.peers.is_up(peer) {
            self.on_identity_checked(peer, turn);
        } else if let Some(id) = theirs {
            let mut out = Vec::new();
            self.adopt_identity(id, &mut out);
            self.send(out, turn);
        }
    }

    /// Permanently fences this node if it has no replicated data. Called when the peer `by` has
    /// reported that this node once had other data. Without fencing, this node and other empty
    /// members could found a second cluster.
    pub(crate) fn fence_if_empty(&mut self, by: NodeId, turn: &mut LoopTurn) {
        if self.fenced_by.is_some() || !self.is_empty() {
            return;
        }
        self.fenced_by = Some(by);
        self.log.set_affiliation(ClusterAffiliation::Fenced { by });
        turn.event(Event::EmptyMemberFenced { by });
        for peer in self.peers.up().clone() {
            self.exclude(peer);
        }
    }

    /// Whether this node's Raft timers are suspended: briefly after a start without data, while
    /// other members have yet to connect, or permanently once the node is fenced for having lost
    /// its data.
    pub(crate) fn suspends_elections(&self, now: Instant) -> bool {
        let is_missing = |node: &NodeId| *node != self.node && !self.founding.introduced.contains(node);
        let is_in_grace =
            now < self.founding.until && self.metadata.members().keys().any(is_missing) && self.is_empty();
        // A peer of an older version may hold this cluster's data. It cannot report that this empty node has
        // lost its data, because their handshake fails earlier, at the feature level check.
        let may_be_upgrade =
            self.metadata.version() == 1 && self.peers.has_outdated_peer() && self.is_empty();
        // A fenced node with data needs its timers, to step down and to close the clients that it has.
        is_in_grace || may_be_upgrade || (self.fenced_by.is_some() && self.is_empty())
    }

    /// Whether no replica on this node has an entry beyond its initial state.
    fn is_empty(&self) -> bool {
        self.replicas.raft_groups().all(|(_, group)| group.last() <= INITIAL_INDEX)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, ClusterIdDeriver, FeatureLevel, LogIndex, MetaOp};

    #[test]
    fn only_the_rise_from_below_level_3_gives_an_older_cluster_an_identity() {
        let raise = MetaOp::Raise { version: 9, level: FeatureLevel::OLDEST_SERVED };
        for (from, expected) in
            [(1, Some(ClusterId::Upgraded(7))), (2, Some(ClusterId::Upgraded(7))), (3, None)]
        {
            let mut log = ClusterIdDeriver { candidate: 7, ..ClusterIdDeriver::default() };
            log.on_snapshot(LogIndex(20));
            assert_eq!(log.tag(&MetaOp::Lead), None);
            log.on_entry(log.tag(&raise), (FeatureLevel::new(from), FeatureLevel::OLDEST_SERVED));
            assert_eq!(log.decided, expected);
        }
    }
}
