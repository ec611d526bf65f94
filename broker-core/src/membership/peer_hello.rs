//! The data of the peer handshake: a member's identity and its supported feature levels. A node ID
//! alone is not enough, because the member may have lost its data.

use crate::base::feature_level::FeatureLevel;
use serde::{Deserialize, Serialize};

/// Identifies a member's data directory and process, in addition to its node ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHello {
    /// The random ID of the member's data directory.
    pub folder: u64,
    /// The boot epoch: the number of starts on that data directory.
    pub boot_epoch: u64,
    /// A random process ID. It distinguishes copies of a data directory that start with the same
    /// boot epoch.
    pub start: u64,
}

impl PeerHello {
    /// Checks that this hello is consistent with `known`, the member's previous one.
    ///
    /// # Errors
    /// If the member's data directory has been replaced or rolled back.
    pub(crate) fn follows(&self, known: &PeerHello) -> Result<(), IdentityMismatch> {
        if self == known {
            Ok(())
        } else if self.folder != known.folder {
            Err(IdentityMismatch::OtherFolder)
        } else if self.boot_epoch <= known.boot_epoch {
            Err(IdentityMismatch::OlderFolder)
        } else {
            Ok(())
        }
    }
}

/// The feature levels that a member's binary supports, and the level that its cluster uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureLevels {
    /// The lowest supported feature level.
    pub oldest: FeatureLevel,
    /// The highest supported feature level.
    pub newest: FeatureLevel,
    /// The level in the member's copy of the cluster metadata.
    pub used: FeatureLevel,
}

impl FeatureLevels {
    /// The levels of a binary that supports level 1 to `newest`, in a cluster at level `used`.
    pub(crate) fn of(newest: FeatureLevel, used: FeatureLevel) -> Self {
        FeatureLevels { oldest: FeatureLevel::FIRST, newest, used }
    }

    /// Whether `level` is among the supported feature levels.
    pub(crate) fn include(&self, level: FeatureLevel) -> bool {
        (self.oldest..=self.newest).contains(&level)
    }
}

impl Default for FeatureLevels {
    /// The levels assumed for a binary that announces none: only feature level 1.
    fn default() -> Self {
        FeatureLevels::of(FeatureLevel::FIRST, FeatureLevel::FIRST)
    }
}

/// Why a node is not the member that it claims to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum IdentityMismatch {
    /// The node has a different data directory, so the member's data is lost.
    #[error("the data directory was lost or replaced with a new one")]
    OtherFolder,
    /// The node has an older copy of the data directory, or has lost the end of its WAL.
    #[error("the data directory is an outdated copy, or has lost the end of its WAL")]
    OlderFolder,
}
