//! Decides from the other nodes' answers how an empty node starts. Does no I/O.

use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::{Directory, MemberState};
use quorate_common::address::Address;
use quorate_common::config::configured_id;
use std::collections::BTreeMap;

/// The state of the node at one address.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// The node with this configured ID has an empty data directory, and waits too.
    Empty(NodeId),
    /// The node is running. It has stored the introductions of the `introduced` members.
    Started { directory: Box<Directory>, introduced: Vec<NodeId> },
    /// There is no usable response, for this reason.
    Missing(String),
}

/// The answers from the configured addresses, and from those of all members.
#[derive(Debug)]
pub(super) struct Survey {
    /// This node's configured ID.
    pub(super) own: NodeId,
    /// The content of `cluster.members`.
    pub(super) listed: BTreeMap<NodeId, Address>,
    pub(super) answers: BTreeMap<Address, Answer>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// The configured ID has never taken part in a cluster.
    FirstStart,
    Replace {
        old: NodeId,
        address: String,
    },
}

/// Why an empty node has to wait.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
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

impl Survey {
    /// Chooses the next step. A replacement needs a directory of at least `version_min`.
    pub(super) fn plan(&self, version_min: u64) -> Result<Plan, Obstacle> {
        let (predecessor, addresses) = (self.predecessor(), self.member_addresses());
        let own_address = predecessor.and_then(|old| addresses.get(&old)).or(self.listed.get(&self.own));
        let missing = self.answers.iter().find_map(|(address, answer)| match answer {
            Answer::Missing(why) if Some(address) != own_address => {
                Some(Obstacle::NoAnswer(address.clone(), why.clone()))
            }
            _ => None,
        });
        // Another emptied node may have been the only one that had met this node.
        let is_emptied =
            |answer: &Answer| matches!(answer, Answer::Empty(node) if self.has_taken_part(*node));
        let has_taken_part = self.has_taken_part(self.own);
        if missing.is_none() && !has_taken_part && !self.answers.values().any(is_emptied) {
            return Ok(Plan::FirstStart);
        }
        let Some((old, directory)) = predecessor.zip(self.directory()) else {
            return Err(match has_taken_part {
                true => Obstacle::Removed(self.own),
                false => missing.unwrap_or(Obstacle::NoMajority),
            });
        };
        match own_address.and_then(|address| self.answers.get(address)) {
            Some(Answer::Empty(node)) if *node == self.own => {}
            Some(Answer::Missing(why)) => return Err(Obstacle::OtherHost(old, why.clone())),
            _ => return Err(Obstacle::OtherHost(old, "another node answers there".to_owned())),
        }
        // Without a majority, only the lost data can help. So its node ID must stay a member.
        let has_data = |node: &&NodeId| {
            let answer = addresses.get(node).and_then(|address| self.answers.get(address));
            matches!(answer, Some(Answer::Started { .. }))
        };
        let mut groups = directory.assignments().values().map(|assignment| &assignment.replicas);
        if groups
            .any(|nodes| nodes.contains(&old) && nodes.iter().filter(has_data).count() <= nodes.len() / 2)
        {
            return Err(Obstacle::NoMajority);
        }
        if directory.version() < version_min {
            return Err(Obstacle::NotCommitted("the members' directories are out of date".to_owned()));
        }
        Ok(Plan::Replace { old, address: directory.members()[&old].address.clone() })
    }

    /// The running nodes, each with its copy of the directory.
    pub(super) fn started(&self) -> impl Iterator<Item = (&Address, &Directory)> {
        self.answers.iter().filter_map(|(address, answer)| match answer {
            Answer::Started { directory, .. } => Some((address, &**directory)),
            Answer::Empty(_) | Answer::Missing(_) => None,
        })
    }

    /// The recorded addresses of the members, except for those whose successor has taken the address.
    pub(super) fn member_addresses(&self) -> BTreeMap<NodeId, Address> {
        let members = || self.directory().into_iter().flat_map(Directory::members);
        let current = members().filter(|(_, member)| {
            let mut staying = members().filter(|(_, other)| other.standing != MemberState::Leaving);
            member.standing != MemberState::Leaving
                || staying.all(|(_, other)| other.address != member.address)
        });
        current.filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect_btree()
    }

    fn directory(&self) -> Option<&Directory> {
        self.started().map(|(_, directory)| directory).max_by_key(|directory| directory.version())
    }

    /// The current member that has this node's configuration.
    fn predecessor(&self) -> Option<NodeId> {
        let members = self.directory()?.members().iter();
        let staying = members.filter(|(_, member)| member.standing != MemberState::Leaving);
        staying.map(|(node, _)| *node).find(|node| configured_id(*node) == self.own)
    }

    /// Whether a running node has met `node`, or knows of its replacement or removal.
    fn has_taken_part(&self, node: NodeId) -> bool {
        self.answers.values().any(|answer| {
            let Answer::Started { directory, introduced } = answer else { return false };
            let standing = directory.members().get(&node).map(|member| member.standing);
            introduced.contains(&node) || directory.is_former(node) || standing == Some(MemberState::Leaving)
        })
    }
}
