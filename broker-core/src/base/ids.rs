//! Newtypes for identifiers and counters, so that an offset cannot be confused with an epoch.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU16;

/// The largest value accepted for a counter that is read from disk or received from a peer. No node
/// counts this far, and incrementing such a value cannot overflow.
pub(crate) const COUNTER_MAX: u64 = 1 << 60;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl $name {
            /// The next number.
            ///
            /// # Panics
            /// On overflow.
            #[must_use]
            pub fn next(self) -> Self {
                $name(self.0.checked_add(1).expect(concat!(stringify!($name), " overflowed")))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

number! {
    /// Identifies a client connection. Never reused until the node restarts.
    ConnId(u64)
}
number! {
    /// A node of a cluster.
    NodeId(u32)
}
number! {
    /// Identifies a shard: one replicated state machine.
    ShardId(u16)
}
number! {
    /// Log sequence number: the position of a record in a node's write-ahead log. The first record
    /// has number 1.
    Lsn(u64)
}
number! {
    /// Identifies a request to persist records, completed by `Input::Persisted`. IDs are
    /// consecutive.
    WriteId(u64)
}
number! {
    /// The position of an entry in a shard's log of entries. The first entry has index 1.
    LogIndex(u64)
}
number! {
    /// A Raft term of a shard's log. Each term has at most one leader. The first term is 1.
    Term(u64)
}
number! {
    /// The key of a message in a shard's message store. Offsets are assigned in ascending order.
    Offset(u64)
}
number! {
    /// The sequence number of a message in one session's or gateway's queue. The first message of a
    /// queue has position 0.
    QueuePos(u64)
}
number! {
    /// The unique ID of a session. A client identifier gets a new session ID each time its session
    /// is created anew, and a session ID is never reused anywhere in the cluster.
    SessionId(u64)
}
number! {
    /// A fencing token, incremented each time a connection attaches to a session. Requests with a
    /// lower epoch are rejected.
    SessionEpoch(u64)
}

impl SessionId {
    /// The bit position of the shard ID. The lower bits count that shard's sessions.
    const SHARD_SHIFT: u32 = 48;

    /// The first session ID of `shard`. The shard ID is in the upper bits, so session IDs are
    /// unique across shards and identify their shard.
    pub fn first_of(shard: ShardId) -> Self {
        SessionId(u64::from(shard.0) << Self::SHARD_SHIFT).next()
    }

    /// The shard that holds the session.
    pub fn shard(self) -> ShardId {
        ShardId(u16::try_from(self.0 >> Self::SHARD_SHIFT).expect("only 16 bits remain after the shift"))
    }
}

/// An MQTT packet identifier: 1 to 65,535. \[MQTT-2.2.1-3\]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PacketId(NonZeroU16);

impl PacketId {
    /// Wraps `id`. Returns `None` for 0, which the MQTT specification forbids.
    pub const fn new(id: u16) -> Option<Self> {
        match NonZeroU16::new(id) {
            Some(id) => Some(PacketId(id)),
            None => None,
        }
    }

    /// The identifier as a number.
    pub const fn get(self) -> u16 {
        self.0.get()
    }
}

impl fmt::Display for PacketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The prefix of the client identifiers of the archive's sessions. Clients may not use it.
pub(crate) const ARCHIVE_ID_PREFIX: &str = "$archive/";

/// The client identifier of the session that feeds the copy of `node`.
pub(crate) fn archive_session_name(node: NodeId) -> ByteString {
    format!("{ARCHIVE_ID_PREFIX}{node}").into()
}

/// Whether a session feeds a copy of the archive. See `docs/internals/archive.md`.
pub fn is_archive(client_id: &str) -> bool {
    client_id.starts_with(ARCHIVE_ID_PREFIX)
}

/// A replicated setting with this prefix and a node's ID exists while that node's copy of the archive is stopped for
/// lack of disk space. The copy's queue then counts as full.
pub const ARCHIVE_STOPPED_PREFIX: &str = "archive-stopped/";

#[cfg(test)]
mod tests {
    use super::{SessionId, ShardId};

    #[test]
    fn incarnation_identifies_its_shard() {
        assert_eq!(SessionId::first_of(ShardId(0)), SessionId(1));
        for shard in [0, 1, 63, u16::MAX] {
            let first = SessionId::first_of(ShardId(shard));
            assert_eq!((first.shard(), first.next().shard()), (ShardId(shard), ShardId(shard)));
        }
    }
}
