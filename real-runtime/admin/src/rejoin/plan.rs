//! Decides from the other nodes' answers how an empty node starts. Does no I/O.

use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::{ClusterMetadata, MemberState};
use quorate_common::address::Address;
use quorate_common::config::configured_id;
use std::collections::BTreeMap;

/// The state of the node at one address.
#[derive(Clone, Debug)]
pub(super) enum ProbedNodeState {
    /// The node with this configured ID has an empty data directory, and waits too.
    Empty(NodeId),
    /// The node is running. It has stored the introductions of the `introduced` members.
    Started { metadata: Box<ClusterMetadata>, introduced: Vec<NodeId> },
    /// There is no usable response, for this reason.
    Missing(String),
}

/// The answers from the configured addresses, and from those of all members.
#[derive(Debug)]
pub(super) struct ClusterSurvey {
    /// This node's configured ID.
    pub(super) own: NodeId,
    /// The content of `cluster.members`.
    pub(super) listed: BTreeMap<NodeId, Address>,
    pub(super) answers: BTreeMap<Address, ProbedNodeState>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RejoinPlan {
    /// The configured ID has never taken part in a cluster.
    FirstStart,
    Replace {
        old: NodeId,
        address: String,
    },
}

/// Why an empty node has to wait.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RejoinBlocker {
    #[error("the node at {0} may have the cluster's data, and does not answer ({1}); start all members")]
    NoAnswer(Address, String),
    #[error(
        "no majority of the members answers with its data; start them or, if their data is lost too, see \
         docs/guide/recovery.md"
    )]
    NoMajority,
    #[error("node {0} was removed from the cluster; add this host under a new node ID")]
    Removed(NodeId),
    #[error(
        "the address of node {0} does not lead to this process ({1}); check `cluster.node` and `cluster.members`"
    )]
    OtherHost(NodeId, String),
    #[error("the cluster has not committed the replacement ({0}); retrying")]
    NotCommitted(String),
}

impl ClusterSurvey {
    /// Chooses the next step. A replacement needs metadata of at least `version_min`.
    pub(super) fn plan(&self, version_min: u64) -> Result<RejoinPlan, RejoinBlocker> {
        let (predecessor, addresses) = (self.predecessor(), self.member_addresses());
        let own_address = predecessor.and_then(|old| addresses.get(&old)).or(self.listed.get(&self.own));
        let missing = self.answers.iter().find_map(|(address, answer)| match answer {
            ProbedNodeState::Missing(why) if Some(address) != own_address => {
                Some(RejoinBlocker::NoAnswer(address.clone(), why.clone()))
            }
            _ => None,
        });
        // Another emptied node may have been the only one that had met this node.
        let is_emptied = |answer: &ProbedNodeState| matches!(answer, ProbedNodeState::Empty(node) if self.has_taken_part(*node));
        let has_taken_part = self.has_taken_part(self.own);
        if missing.is_none() && !has_taken_part && !self.answers.values().any(is_emptied) {
            return Ok(RejoinPlan::FirstStart);
        }
        let Some((old, metadata)) = predecessor.zip(self.metadata()) else {
            return Err(match has_taken_part {
                true => RejoinBlocker::Removed(self.own),
                false => missing.unwrap_or(RejoinBlocker::NoMajority),
            });
        };
        match own_address.and_then(|address| self.answers.get(address)) {
            Some(ProbedNodeState::Empty(node)) if *node == self.own => {}
            Some(ProbedNodeState::Missing(why)) => return Err(RejoinBlocker::OtherHost(old, why.clone())),
            _ => return Err(RejoinBlocker::OtherHost(old, "another node answers there".to_owned())),
        }
        // Without a majority, only the lost data can help. So its node ID must stay a member.
        let has_data = |node: &&NodeId| {
            let answer = addresses.get(node).and_then(|address| self.answers.get(address));
            matches!(answer, Some(ProbedNodeState::Started { .. }))
        };
        let mut groups = metadata.assignments().values().map(|assignment| &assignment.replicas);
        if groups
            .any(|nodes| nodes.contains(&old) && nodes.iter().filter(has_data).count() <= nodes.len() / 2)
        {
            return Err(RejoinBlocker::NoMajority);
        }
        if metadata.version() < version_min {
            return Err(RejoinBlocker::NotCommitted("the members' directories are out of date".to_owned()));
        }
        Ok(RejoinPlan::Replace { old, address: metadata.members()[&old].address.clone() })
    }

    /// The running nodes, each with its copy of the metadata.
    pub(super) fn started(&self) -> impl Iterator<Item = (&Address, &ClusterMetadata)> {
        self.answers.iter().filter_map(|(address, answer)| match answer {
            ProbedNodeState::Started { metadata, .. } => Some((address, &**metadata)),
            ProbedNodeState::Empty(_) | ProbedNodeState::Missing(_) => None,
        })
    }

    /// The recorded addresses of the members, except for those whose successor has taken the address.
    pub(super) fn member_addresses(&self) -> BTreeMap<NodeId, Address> {
        let members = || self.metadata().into_iter().flat_map(ClusterMetadata::members);
        let current = members().filter(|(_, member)| {
            let mut staying = members().filter(|(_, other)| other.standing != MemberState::Leaving);
            member.standing != MemberState::Leaving
                || staying.all(|(_, other)| other.address != member.address)
        });
        current.filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect_btree()
    }

    fn metadata(&self) -> Option<&ClusterMetadata> {
        self.started().map(|(_, metadata)| metadata).max_by_key(|metadata| metadata.version())
    }

    /// The current member that has this node's configuration.
    fn predecessor(&self) -> Option<NodeId> {
        let members = self.metadata()?.members().iter();
        let staying = members.filter(|(_, member)| member.standing != MemberState::Leaving);
        staying.map(|(node, _)| *node).find(|node| configured_id(*node) == self.own)
    }

    /// Whether a running node has met `node`, or knows of its replacement or removal.
    fn has_taken_part(&self, node: NodeId) -> bool {
        self.answers.values().any(|answer| {
            let ProbedNodeState::Started { metadata, introduced } = answer else { return false };
            let standing = metadata.members().get(&node).map(|member| member.standing);
            introduced.contains(&node) || metadata.is_former(node) || standing == Some(MemberState::Leaving)
        })
    }
}
