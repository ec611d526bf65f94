//! Conversions between our types and those of raft-rs.

use crate::base::ids::{LogIndex, NodeId, Term};
use crate::replication::configuration::{ConfigChange, RaftConfig, RoleChange};
use crate::replication::replica::{HardState, SnapshotMeta};
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

/// The raft-rs ID of a node. It is offset by one, because raft-rs reserves 0 for "no node".
pub(super) fn raft_id(node: NodeId) -> u64 {
    u64::from(node.0) + 1
}

/// The node with this raft-rs ID; `None` for ID 0.
///
/// # Panics
/// If the ID is out of range for a node.
pub(super) fn node_of(id: u64) -> Option<NodeId> {
    id.checked_sub(1).map(|node| NodeId(u32::try_from(node).expect("raft-rs IDs are derived from node IDs")))
}

pub(super) fn hard_state_to_raft(hard: &HardState) -> eraftpb::HardState {
    eraftpb::HardState {
        term: hard.term.0,
        vote: hard.vote.map_or(raft::INVALID_ID, raft_id),
        commit: hard.commit.0,
        ..Default::default()
    }
}

pub(super) fn hard_state_of(hard: &eraftpb::HardState) -> HardState {
    HardState { term: Term(hard.term), vote: node_of(hard.vote), commit: LogIndex(hard.commit) }
}

pub(super) fn members_to_raft(members: &RaftConfig) -> eraftpb::ConfState {
    let ids = |nodes: &[NodeId]| -> Vec<u64> { nodes.iter().map(|node| raft_id(*node)).collect() };
    eraftpb::ConfState {
        voters: ids(&members.voters),
        voters_outgoing: ids(&members.outgoing),
        learners: ids(&members.learners),
        ..Default::default()
    }
}

/// Converts a raft-rs configuration for the shard assignment `epoch`. Sorts the nodes, which
/// raft-rs returns in hash order.
pub(super) fn members_of(state: &eraftpb::ConfState, epoch: u64) -> RaftConfig {
    let nodes = |ids: &[u64]| -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = ids.iter().filter_map(|id| node_of(*id)).collect();
        nodes.sort_unstable();
        nodes
    };
    let (voters, learners) = (nodes(&state.voters), nodes(&state.learners));
    RaftConfig { voters, outgoing: nodes(&state.voters_outgoing), learners, epoch }
}

pub(super) fn change_to_raft(change: &ConfigChange) -> ConfChangeV2 {
    let mut raft = ConfChangeV2::default();
    for step in &change.steps {
        let (kind, node) = match step {
            RoleChange::Learner(node) => (ConfChangeType::AddLearnerNode, node),
            RoleChange::Voter(node) => (ConfChangeType::AddNode, node),
            RoleChange::Remove(node) => (ConfChangeType::RemoveNode, node),
        };
        let mut single = ConfChangeSingle { node_id: raft_id(*node), ..Default::default() };
        single.set_change_type(kind);
        raft.changes.push(single);
    }
    if change.steps.len() > 1 {
        // Disable the automatic exit from joint consensus. The current leader proposes the exit in
        // `reconfigure_towards`, which also works after a leader change.
        raft.set_transition(ConfChangeTransition::Explicit);
    }
    raft
}

/// A raft-rs snapshot with metadata only. The snapshot data is transferred separately.
pub(super) fn base_to_raft(base: &SnapshotMeta) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = base.index.0;
    metadata.term = base.term.0;
    metadata.set_conf_state(members_to_raft(&base.members));
    snapshot
}
