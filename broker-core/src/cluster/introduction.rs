//! The data of the peer handshake: a member's identity and its supported feature levels. A node ID
//! alone is not enough, because the member may have lost its data.

use crate::base::level::Level;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies a member's data directory and process, in addition to its node ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The random ID of the member's data directory.
    pub folder: u64,
    /// The boot epoch: the number of starts on that data directory.
    pub life: u64,
    /// A random process ID. It distinguishes copies of a data directory that start with the same
    /// boot epoch.
    pub start: u64,
}

impl Introduction {
    /// Checks that this introduction is consistent with `known`, the member's previous one.
    ///
    /// # Errors
    /// If the member's data directory has been replaced or rolled back.
    pub fn follows(&self, known: &Introduction) -> Result<(), Stranger> {
        if self == known {
            Ok(())
        } else if self.folder != known.folder {
            Err(Stranger::OtherFolder)
        } else if self.life <= known.life {
            Err(Stranger::OlderFolder)
        } else {
            Ok(())
        }
    }
}

/// The feature levels that a member's binary supports, and the level that its cluster uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Levels {
    /// The lowest supported feature level.
    pub oldest: Level,
    /// The highest supported feature level.
    pub newest: Level,
    /// The cluster's feature level, according to the member's copy of the directory.
    pub used: Level,
}

impl Levels {
    /// The levels of a binary that supports level 1 to `newest`, in a cluster at level `used`.
    pub fn of(newest: Level, used: Level) -> Self {
        Levels { oldest: Level::FIRST, newest, used }
    }

    /// Whether `level` is among the supported feature levels.
    pub fn include(&self, level: Level) -> bool {
        (self.oldest..=self.newest).contains(&level)
    }
}

impl Default for Levels {
    /// The levels assumed for a binary that announces none: only feature level 1.
    fn default() -> Self {
        Levels::of(Level::FIRST, Level::FIRST)
    }
}

/// Why a node is not the member that it claims to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stranger {
    /// The node has a different data directory, so the member's data is lost.
    OtherFolder,
    /// The node has an older copy of the data directory, or has lost the end of its WAL.
    OlderFolder,
}

impl fmt::Display for Stranger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stranger::OtherFolder => "it has lost its data folder and begun another one",
            Stranger::OlderFolder => "its data folder is older than the one that it had, or has lost its end",
        })
    }
}
