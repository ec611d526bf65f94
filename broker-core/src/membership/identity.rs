//! The random identity of a cluster.
//!
//! Names, secrets and node IDs come from the configuration, so members that start with empty disks
//! found a cluster that looks exactly like the one whose data they lost. The identity distinguishes
//! the two.
//!
//! A cluster needs its identity even if it cannot raise its feature level, which requires every
//! member to be connected. So the identity is replicated and stored in fields that all feature
//! levels have, under a reserved node ID that older binaries ignore and preserve.

use super::PeerHello;
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};

/// The reserved node ID under which the cluster ID is replicated and stored. No member can have
/// this node ID.
pub(crate) const IDENTITY_SLOT: NodeId = NodeId(u32::MAX);

/// The random ID of a cluster. The variant tells when the ID was chosen: at founding, or during an
/// upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClusterId {
    /// An ID chosen when the cluster was founded, in the first entry of the membership log.
    Founded(u64),
    /// An ID chosen during the upgrade to feature level 3, for a cluster that an older binary
    /// founded without an ID.
    Upgraded(u64),
}

impl ClusterId {
    /// The random number that identifies the cluster.
    pub(crate) fn number(self) -> u64 {
        let (ClusterId::Founded(number) | ClusterId::Upgraded(number)) = self;
        number
    }

    /// Whether the two IDs certainly belong to different clusters. A `Founded` and an `Upgraded` ID
    /// never conflict: one cluster can have both, if a member never applied the first entry of the
    /// membership log.
    pub(crate) fn conflicts_with(self, other: ClusterId) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other) && self != other
    }
}

/// The cluster that a data directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterAffiliation {
    /// The data directory belongs to this cluster.
    Member(ClusterId),
    /// This node started with an empty data directory, but member `by` reported that the node once
    /// had data. The directory must never be used to found a cluster or to vote.
    Fenced { by: NodeId },
}

impl ClusterAffiliation {
    /// The stored form: an [`PeerHello`] for the node ID [`IDENTITY_SLOT`]. Its `boot_epoch` field
    /// encodes the variant, and its `folder` field the value.
    pub(crate) fn to_stored(self) -> PeerHello {
        let (variant, value) = match self {
            ClusterAffiliation::Member(ClusterId::Founded(number)) => (1, number),
            ClusterAffiliation::Member(ClusterId::Upgraded(number)) => (2, number),
            ClusterAffiliation::Fenced { by } => (3, u64::from(by.0)),
        };
        PeerHello { folder: value, boot_epoch: variant, start: 0 }
    }

    /// The inverse of [`ClusterAffiliation::to_stored`].
    pub(crate) fn from_stored(stored: PeerHello) -> Option<Self> {
        match stored.boot_epoch {
            1 => Some(ClusterAffiliation::Member(ClusterId::Founded(stored.folder))),
            2 => Some(ClusterAffiliation::Member(ClusterId::Upgraded(stored.folder))),
            3 => u32::try_from(stored.folder).ok().map(|by| ClusterAffiliation::Fenced { by: NodeId(by) }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterAffiliation, ClusterId, NodeId, PeerHello};

    #[test]
    fn the_stored_form_is_stable() {
        let all = [
            (ClusterAffiliation::Member(ClusterId::Founded(7)), 1),
            (ClusterAffiliation::Member(ClusterId::Upgraded(7)), 2),
            (ClusterAffiliation::Fenced { by: NodeId(7) }, 3),
        ];
        for (affiliation, boot_epoch) in all {
            let stored = PeerHello { folder: 7, boot_epoch, start: 0 };
            assert_eq!(affiliation.to_stored(), stored);
            assert_eq!(ClusterAffiliation::from_stored(stored), Some(affiliation));
        }
    }

    #[test]
    fn only_identities_of_the_same_origin_conflict() {
        assert!(ClusterId::Founded(1).conflicts_with(ClusterId::Founded(2)));
        assert!(ClusterId::Upgraded(1).conflicts_with(ClusterId::Upgraded(2)));
        assert!(!ClusterId::Founded(1).conflicts_with(ClusterId::Founded(1)));
        assert!(!ClusterId::Founded(1).conflicts_with(ClusterId::Upgraded(2)));
    }
}
