//! The reasons for refusing a membership change.

use super::ReplicaCountError;
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a membership change was refused. The metadata is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no such member.
    Unknown(NodeId),
    /// The node ID belongs to another member.
    Taken(NodeId),
    /// The node ID belonged to a member that has left. A new node would lack that member's votes
    /// and acknowledged entries.
    Former(NodeId),
    /// Too few members would be left to hold all replicas of a group.
    TooFew {
        /// The number of serving members that would remain.
        left: usize,
        /// The replica count of each group.
        replicas: usize,
    },
    /// The replica count cannot change as requested.
    ReplicaCount(ReplicaCountError),
    /// The cluster has not reached the feature level that supports changing an address.
    FixedAddresses,
    /// The requested address belongs to this other member.
    AddressTaken(NodeId),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Unknown(node) => write!(f, "node {node} is not a member of the cluster"),
            Refusal::Taken(node) => {
                write!(f, "node ID {node} is already used by another member; choose a new node ID")
            }
            Refusal::Former(node) => write!(
                f,
                "node ID {node} belonged to a removed member and cannot be reused; choose a new node ID"
            ),
            Refusal::TooFew { left, replicas } => write!(
                f,
                "{left} serving members would remain, but each shard needs {replicas} replicas; add a member first, or replace this one"
            ),
            Refusal::ReplicaCount(error) => error.fmt(f),
            Refusal::FixedAddresses => f.write_str(
                "an address cannot change until every member runs a version that supports it; upgrade all \
                 members, start those that are down, and try again",
            ),
            Refusal::AddressTaken(node) => {
                write!(f, "node {node} is already a member at this address; choose another address")
            }
        }
    }
}

impl std::error::Error for Refusal {}
