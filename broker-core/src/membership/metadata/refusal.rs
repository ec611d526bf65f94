//! The reasons for refusing a membership change.

use super::ReplicaCountError;
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};

/// Why a membership change was refused. The metadata is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberChangeError {
    /// There is no such member.
    #[error("node {0} is not a member of the cluster")]
    Unknown(NodeId),
    /// The node ID belongs to another member.
    #[error("node ID {0} is already used by another member; choose a new node ID")]
    Taken(NodeId),
    /// The node ID belonged to a member that has left. A new node would lack that member's votes
    /// and acknowledged entries.
    #[error("node ID {0} belonged to a removed member and cannot be reused; choose a new node ID")]
    Former(NodeId),
    /// Too few members would be left to hold all replicas of a group.
    #[error(
        "{left} serving members would remain, but each shard needs {replicas} replicas; add a member first, \
         or replace this one"
    )]
    TooFew {
        /// The number of serving members that would remain.
        left: usize,
        /// The replica count of each group.
        replicas: usize,
    },
    /// The replica count cannot change as requested.
    #[error("{0}")]
    ReplicaCount(ReplicaCountError),
    /// The cluster has not reached the feature level that supports changing an address.
    #[error(
        "an address cannot change until every member runs a version that supports it; upgrade all members, \
         start those that are down, and try again"
    )]
    FixedAddresses,
    /// The requested address belongs to this other member.
    #[error("node {0} is already a member at this address; choose another address")]
    AddressTaken(NodeId),
}
