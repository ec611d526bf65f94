//! The error type for opening a node.

use crate::architecture::ownership;
use crate::base::format::FormatError;
use crate::ids::Lsn;
use crate::replication::local::RecordError;
use crate::replication::node_log::NodeLogError;
use crate::shard::SnapshotError;
use std::fmt;

/// An error from opening a node on its recovered data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The snapshot cannot be read.
    Snapshot(SnapshotError),
    /// A record cannot be read.
    Record(RecordError),
    /// A record is missing.
    Gap {
        /// The expected sequence number.
        expected: Lsn,
        /// The sequence number that was found.
        found: Lsn,
    },
    /// The node is configured as a cluster member with asynchronous durability, which Raft does not
    /// allow.
    AsyncMember,
    /// The recovered data of a cluster member is unusable.
    Member(ownership::MemberOpenError),
}

impl OpenError {
    /// Whether the recovered data is corrupt or incomplete, so that the directory can only be
    /// salvaged or replaced.
    pub fn is_damage(&self) -> bool {
        use ownership::MemberOpenError::{Group, Log};
        matches!(
            self,
            OpenError::Gap { .. }
                | OpenError::Member(
                    Group { why: FormatError::Malformed, .. }
                        | Log(NodeLogError::Malformed(_)
                            | NodeLogError::Gap { .. }
                            | NodeLogError::UnknownGroup(..)
                            | NodeLogError::SnapshotMalformed)
                )
        )
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::Snapshot(error) => error.fmt(f),
            OpenError::Record(error) => error.fmt(f),
            OpenError::AsyncMember => f.write_str(
                "a cluster member cannot use asynchronous durability, because a power loss could erase \
                 entries that counted towards a quorum; set durability = \"sync\"",
            ),
            OpenError::Member(error) => error.fmt(f),
            OpenError::Gap { expected, found } => {
                write!(f, "WAL record {expected} is missing (the next record is {found})")
            }
        }
    }
}

impl std::error::Error for OpenError {}
