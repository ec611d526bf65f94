//! The disk space that a Raft message needs, so that a follower with a full disk can drop it.

use super::message::RaftMessage;
use crate::replication::replica::LogEntry;

/// The variant indices of [`RaftMessage::Append`] and [`RaftMessage::Piece`] in the encoded message.
const APPEND: u8 = 0;
const PIECE: u8 = 7;

/// The data that a follower must write to disk if it accepts a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FollowerDiskDemand {
    /// The message needs no significant disk space: at most an update of the term, vote or commit
    /// index.
    Nothing,
    /// The message is an append, whose entries need disk space. An empty append counts too:
    /// answering it would make the leader send all missing entries again.
    Entries,
    /// The message is a piece of a snapshot whose total size is about `bytes`. The snapshot is
    /// written to disk when its last piece has arrived.
    Snapshot { bytes: u64, is_last_piece: bool },
}

impl FollowerDiskDemand {
    /// Estimates the disk space that an encoded message needs. A snapshot's first piece is its largest, and is assumed
    /// to have `piece_bytes` unless it is this message.
    pub(crate) fn of(message: &[u8], piece_bytes: usize) -> Self {
        // Match on the variant index, because decoding an append would copy all its entries.
        match message {
            [_version, APPEND, ..] => FollowerDiskDemand::Entries,
            [_version, PIECE, ..] => match RaftMessage::decode(message) {
                Ok(RaftMessage::Piece { number, count, piece, .. }) => {
                    let others = count.saturating_sub(1);
                    let is_last_piece = number == others;
                    let last = if is_last_piece { piece.len() as u64 } else { 0 };
                    let piece_bytes = if number == 0 { piece.len() } else { piece_bytes.max(piece.len()) };
                    let bytes = u64::from(others).saturating_mul(piece_bytes as u64);
                    FollowerDiskDemand::Snapshot { bytes: bytes.saturating_add(last), is_last_piece }
                }
                _ => FollowerDiskDemand::Nothing,
            },
            _ => FollowerDiskDemand::Nothing,
        }
    }

    /// The entries of an encoded append; none for any other message.
    pub(crate) fn entries(message: &[u8]) -> Vec<LogEntry> {
        match RaftMessage::decode(message) {
            Ok(RaftMessage::Append { entries, .. }) => entries,
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{FollowerDiskDemand, RaftMessage};
    use crate::base::ids::{LogIndex, NodeId, Term};
    use crate::raft::message::LogPosition;
    use crate::replication::replica::SnapshotMeta;

    #[test]
    fn the_demand_is_read_from_the_encoded_message() {
        let (term, commit) = (Term(1), LogIndex(1));
        let demand = |wire: RaftMessage| FollowerDiskDemand::of(&wire.encode(), 100);
        let piece = |number, len| {
            let base = SnapshotMeta::of_new_group(&[NodeId(1)]);
            RaftMessage::Piece { term, base, number, count: 3, piece: vec![0; len].into() }
        };
        let append =
            RaftMessage::Append { term, previous: LogPosition::default(), commit, entries: Vec::new() };
        assert_eq!(demand(append), FollowerDiskDemand::Entries);
        assert_eq!(demand(RaftMessage::Heartbeat { term, commit }), FollowerDiskDemand::Nothing);
        assert_eq!(demand(piece(0, 100)), FollowerDiskDemand::Snapshot { bytes: 200, is_last_piece: false });
        assert_eq!(demand(piece(0, 30)), FollowerDiskDemand::Snapshot { bytes: 60, is_last_piece: false });
        assert_eq!(demand(piece(2, 7)), FollowerDiskDemand::Snapshot { bytes: 207, is_last_piece: true });
    }
}
