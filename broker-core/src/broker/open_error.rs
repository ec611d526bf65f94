//! The error type for opening a node.

use crate::architecture::ownership;
use crate::base::format::FormatError;
use crate::ids::Lsn;
use crate::replication::local::RecordError;
use crate::replication::node_log::NodeLogError;
use crate::shard::SnapshotError;

/// An error from opening a node on its recovered data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The snapshot cannot be read.
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// A record cannot be read.
    #[error(transparent)]
    Record(RecordError),
    /// A record is missing.
    #[error("WAL record {expected} is missing (the next record is {found})")]
    Gap {
        /// The expected sequence number.
        expected: Lsn,
        /// The sequence number that was found.
        found: Lsn,
    },
    /// The node is configured as a cluster member with asynchronous durability, which Raft does not
    /// allow.
    #[error(
        "a cluster member cannot use asynchronous durability, because a power loss could erase entries that \
         counted towards a quorum; set durability = \"sync\""
    )]
    AsyncMember,
    /// The recovered data of a cluster member is unusable.
    #[error(transparent)]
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
