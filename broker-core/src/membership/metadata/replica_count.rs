//! The replica count: how many members hold each group, and the rules for changing that number.
//!
//! A change only sets the target. The planner then adds or removes one replica at a time.

use super::{ClusterMetadata, MemberChange, MemberChangeError};
use crate::base::feature_level::FeatureLevel;
use serde::{Deserialize, Serialize};

/// Why a change of the replica count was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaCountError {
    /// The cluster has not reached the feature level that supports changing the count.
    #[error(
        "the replica count cannot change until every member runs a version that supports it; upgrade all \
         members, start those that are down, and try again"
    )]
    NotUpgraded,
    /// The count is zero.
    #[error("a shard needs at least 1 replica; choose a higher count")]
    Zero,
    /// The count exceeds the number of serving members.
    #[error(
        "{replicas} replicas of each shard need {replicas} serving members, and the cluster has {serving}; \
         add members first, or choose a lower count"
    )]
    TooFewMembers {
        /// The requested count.
        replicas: u8,
        /// The number of members that are neither drained nor leaving.
        serving: usize,
    },
}

impl MemberChange {
    /// The lowest feature level that can decode and apply this change.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            MemberChange::Replicas(_) | MemberChange::Address { .. } => FeatureLevel::MEMBER_CHANGES,
            MemberChange::Join { .. }
            | MemberChange::Drain(_)
            | MemberChange::Serve(_)
            | MemberChange::Leave(_)
            | MemberChange::Replace { .. } => FeatureLevel::FIRST,
        }
    }
}

impl ClusterMetadata {
    /// The replica count that the cluster was founded with. [`ClusterMetadata::shape`] has the current
    /// count.
    pub fn founding_replicas(&self) -> u8 {
        self.founding_replicas.unwrap_or(self.replicas)
    }

    /// Checks that the cluster's feature level supports `change`. Otherwise some members could not
    /// decode the change, so it must be neither sent nor proposed.
    pub(crate) fn check_level(&self, change: &MemberChange) -> Result<(), MemberChangeError> {
        if change.level() <= self.level {
            Ok(())
        } else if matches!(change, MemberChange::Address { .. }) {
            Err(MemberChangeError::FixedAddresses)
        } else {
            Err(MemberChangeError::ReplicaCount(ReplicaCountError::NotUpgraded))
        }
    }

    /// Whether a node with this copy of the cluster metadata may replace it with `newer`.
    ///
    /// A founding member derives the first voters of each Raft group from the initial replica
    /// count, so a member that began with a different count has incompatible Raft logs. A joining
    /// node has no logs yet.
    pub(crate) fn is_compatible_with(&self, newer: &ClusterMetadata) -> bool {
        let is_joining = self.version == 0;
        if !is_joining && self.key_levels != newer.key_levels {
            return false;
        }
        self.shards == newer.shards && (is_joining || self.founding_replicas() == newer.founding_replicas())
    }

    /// Sets the target count. Returns whether the metadata has changed.
    pub(super) fn set_replicas(&mut self, replicas: u8) -> Result<bool, MemberChangeError> {
        if replicas == self.replicas {
            return Ok(false);
        }
        if replicas == 0 {
            return Err(MemberChangeError::ReplicaCount(ReplicaCountError::Zero));
        }
        let serving = self.serving().count();
        if usize::from(replicas) > serving {
            return Err(MemberChangeError::ReplicaCount(ReplicaCountError::TooFewMembers {
                replicas,
                serving,
            }));
        }
        self.founding_replicas.get_or_insert(self.replicas);
        self.replicas = replicas;
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
