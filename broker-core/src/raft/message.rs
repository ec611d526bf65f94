//! The format of Raft messages between replicas: a version byte, then a postcard-encoded [`RaftMessage`].
//!
//! raft-rs uses protobuf for its own messages, but bytes from the network never reach a protobuf
//! decoder.

use super::convert::{base_to_raft, raft_id};
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{self, Versions};
use crate::base::ids::{LogIndex, NodeId, Term};
use crate::replication::replica::{EntryKind, LogEntry, SnapshotMeta};
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, Ready};
use serde::{Deserialize, Serialize};

/// The format versions of [`RaftMessage`].
const VERSIONS: Versions = Versions(&[(2, FeatureLevel::FIRST)]);

/// Variant indexes of [`RaftMessage`], which postcard writes first.
const APPEND: u8 = 0;
const HEARTBEAT_RESPONSE: u8 = 3;
const TAKE_OVER: u8 = 6;
const PIECE: u8 = 7;

/// A Raft message. The variant order is part of the format: add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RaftMessage {
    /// `AppendEntries`: entries that follow `previous`, with the leader's commit index.
    Append { term: Term, previous: LogPosition, commit: LogIndex, entries: Vec<LogEntry> },
    /// The response to an append: the sender's log matches the leader's up to `index`. If `refused`
    /// is set, it does not match at `index`, and `refused` is a hint for where to retry.
    Appended { term: Term, index: LogIndex, commit: LogIndex, refused: Option<LogPosition> },
    /// A leader's heartbeat.
    Heartbeat { term: Term, commit: LogIndex },
    /// The response to a heartbeat.
    HeartbeatResponse { term: Term, commit: LogIndex },
    /// `RequestVote` for `term`, or a pre-vote if `pre` is set. The sender's log ends at `last`.
    Campaign { pre: bool, term: Term, last: LogPosition, committed: LogPosition, transfer: bool },
    /// The response to a vote or pre-vote request.
    Vote { pre: bool, term: Term, granted: bool, committed: LogPosition },
    /// `TimeoutNow`: the leader is transferring leadership to the receiver.
    TakeOver { term: Term },
    /// A piece of the snapshot at `base`, for a follower too far behind to catch up from the log.
    Piece { term: Term, base: SnapshotMeta, number: u32, count: u32, piece: Bytes },
    /// Acknowledges the first `taken` pieces of the snapshot at `index`.
    PieceAck { term: Term, index: LogIndex, taken: u32 },
    /// Declines a leadership transfer requested by [`RaftMessage::TakeOver`].
    Declined { term: Term },
}

/// A short description of an encoded message. `None` for routine messages such as heartbeats, and
/// for undecodable bytes.
pub(crate) fn describe_message(bytes: &[u8]) -> Option<String> {
    RaftMessage::decode(bytes).ok()?.describe()
}

/// The contents of the entries of an encoded append, or no entries for its response. `None` for other messages.
pub(crate) fn replicated_entries(bytes: &[u8]) -> Option<Vec<Bytes>> {
    match RaftMessage::decode(bytes).ok()? {
        RaftMessage::Append { entries, .. } => Some(entries.into_iter().map(|entry| entry.data).collect()),
        RaftMessage::Appended { .. } => Some(Vec::new()),
        _ => None,
    }
}

/// Whether an encoded message is a heartbeat response, the only kind that may be delayed briefly.
/// This runs for every outgoing message, so it reads only the variant index. Decoding would copy
/// all entries of an append.
pub(crate) fn is_heartbeat_response(bytes: &[u8]) -> bool {
    matches!(bytes, [_version, HEARTBEAT_RESPONSE, ..])
}

pub(super) fn is_append(bytes: &[u8]) -> bool {
    matches!(bytes, [_version, APPEND, ..])
}

/// Whether an encoded message must follow the leader's earlier entries. All others may overtake them: a
/// heartbeat commits only entries that its receiver has acknowledged.
pub(crate) fn is_ordered(bytes: &[u8]) -> bool {
    matches!(bytes, [_version, APPEND | TAKE_OVER | PIECE, ..])
}

/// A log position: an index and the term of its entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogPosition {
    pub(super) index: LogIndex,
    pub(super) term: Term,
}

impl RaftMessage {
    pub(super) fn encode(&self) -> Bytes {
        format::encode(VERSIONS.of(FeatureLevel::FIRST), self)
    }

    /// A short description of the message. `None` for routine messages such as heartbeats.
    fn describe(&self) -> Option<String> {
        Some(match self {
            RaftMessage::Append { entries, .. } if !entries.is_empty() => match entries.len() {
                1 => "Append 1 entry".to_owned(),
                count => format!("Append {count} entries"),
            },
            RaftMessage::Appended { index, refused: None, .. } => format!("Appended up to {index}"),
            RaftMessage::Campaign { term, .. } => format!("Campaign in term {term}"),
            RaftMessage::Vote { term, granted, .. } => format!("Vote in term {term}: {granted}"),
            _ => return None,
        })
    }

    /// Decodes a message. Fails with `Some(version)` if the format version is unsupported, or with
    /// `None` if the bytes are malformed or have trailing data.
    pub(super) fn decode(bytes: &[u8]) -> Result<RaftMessage, Option<u8>> {
        match bytes.split_first() {
            Some((&version, body)) if VERSIONS.is_readable_by(FeatureLevel::NEWEST, version) => {
                format::exactly(body).ok_or(None)
            }
            Some((&version, _)) => Err(Some(version)),
            None => Err(None),
        }
    }

    /// Converts an outgoing raft-rs message. Snapshots are not handled here, because they are sent
    /// in pieces.
    ///
    /// # Panics
    /// If the message is a snapshot, or of a type that replicas do not exchange.
    pub(super) fn of_raft(mut message: Message) -> RaftMessage {
        let (term, index, commit) = (Term(message.term), LogIndex(message.index), LogIndex(message.commit));
        let position = LogPosition { index, term: Term(message.log_term) };
        let committed = LogPosition { index: commit, term: Term(message.commit_term) };
        let kind = message.get_msg_type();
        match kind {
            MessageType::MsgAppend => {
                let entries = message.take_entries().iter().map(entry_of_raft).collect();
                RaftMessage::Append { term, previous: position, commit, entries }
            }
            MessageType::MsgAppendResponse => {
                let hint = LogPosition { index: LogIndex(message.reject_hint), term: Term(message.log_term) };
                RaftMessage::Appended { term, index, commit, refused: message.reject.then_some(hint) }
            }
            MessageType::MsgHeartbeat => RaftMessage::Heartbeat { term, commit },
            MessageType::MsgHeartbeatResponse => RaftMessage::HeartbeatResponse { term, commit },
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let transfer = message.context == CAMPAIGN_TRANSFER;
                let pre = kind == MessageType::MsgRequestPreVote;
                RaftMessage::Campaign { pre, term, last: position, committed, transfer }
            }
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
                let pre = kind == MessageType::MsgRequestPreVoteResponse;
                RaftMessage::Vote { pre, term, granted: !message.reject, committed }
            }
            MessageType::MsgTimeoutNow => RaftMessage::TakeOver { term },
            other => unreachable!("replicas do not exchange {other:?} messages"),
        }
    }

    /// Converts to a raft-rs message from `from` to `to`. `None` for the messages that are handled
    /// outside raft-rs.
    pub(super) fn into_raft(self, from: NodeId, to: NodeId) -> Option<Message> {
        let mut message = Message { from: raft_id(from), to: raft_id(to), ..Default::default() };
        match self {
            RaftMessage::Append { term, previous, commit, entries } => {
                message.set_msg_type(MessageType::MsgAppend);
                (message.term, message.commit) = (term.0, commit.0);
                (message.index, message.log_term) = (previous.index.0, previous.term.0);
                let entries: Vec<Entry> = (previous.index.0 + 1..)
                    .zip(entries)
                    .map(|(index, entry)| entry_to_raft(LogIndex(index), entry))
                    .collect();
                message.set_entries(entries.into());
            }
            RaftMessage::Appended { term, index, commit, refused } => {
                message.set_msg_type(MessageType::MsgAppendResponse);
                (message.term, message.index, message.commit) = (term.0, index.0, commit.0);
                if let Some(hint) = refused {
                    message.reject = true;
                    (message.reject_hint, message.log_term) = (hint.index.0, hint.term.0);
                }
            }
            RaftMessage::Heartbeat { term, commit } => {
                message.set_msg_type(MessageType::MsgHeartbeat);
                (message.term, message.commit) = (term.0, commit.0);
            }
            RaftMessage::HeartbeatResponse { term, commit } => {
                message.set_msg_type(MessageType::MsgHeartbeatResponse);
                (message.term, message.commit) = (term.0, commit.0);
            }
            RaftMessage::Campaign { pre, term, last, committed, transfer } => {
                let kinds = [MessageType::MsgRequestVote, MessageType::MsgRequestPreVote];
                message.set_msg_type(kinds[usize::from(pre)]);
                (message.term, message.index, message.log_term) = (term.0, last.index.0, last.term.0);
                (message.commit, message.commit_term) = (committed.index.0, committed.term.0);
                if transfer {
                    message.context = Bytes::from_static(CAMPAIGN_TRANSFER);
                }
            }
            RaftMessage::Vote { pre, term, granted, committed } => {
                let kinds = [MessageType::MsgRequestVoteResponse, MessageType::MsgRequestPreVoteResponse];
                message.set_msg_type(kinds[usize::from(pre)]);
                (message.term, message.reject) = (term.0, !granted);
                (message.commit, message.commit_term) = (committed.index.0, committed.term.0);
            }
            RaftMessage::TakeOver { term } => {
                message.set_msg_type(MessageType::MsgTimeoutNow);
                message.term = term.0;
            }
            RaftMessage::Piece { .. } | RaftMessage::PieceAck { .. } | RaftMessage::Declined { .. } => {
                return None;
            }
        }
        Some(message)
    }
}

/// Builds the `MsgSnapshot` that announces a fully received snapshot to raft-rs.
pub(super) fn snapshot_to_raft(base: &SnapshotMeta, term: Term, from: NodeId, to: NodeId) -> Message {
    let mut message = Message { from: raft_id(from), to: raft_id(to), term: term.0, ..Default::default() };
    message.set_msg_type(MessageType::MsgSnapshot);
    message.set_snapshot(base_to_raft(base));
    message
}

/// Whether `ready` commits a configuration change. The commit index must then be written to the
/// WAL: otherwise the replica would restart with the old configuration, in which a quorum may no
/// longer be reachable.
pub(super) fn commits_configuration(ready: &Ready) -> bool {
    ready.committed_entries().iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal)
}

#[inline]
pub(super) fn entry_of_raft(entry: &Entry) -> LogEntry {
    let term = Term(entry.term);
    match entry.get_entry_type() {
        EntryType::EntryNormal => LogEntry { term, kind: EntryKind::State, data: entry.data.clone() },
        // A configuration change proposed on this node has the raft-rs encoding in `data` and the
        // encoded `ConfigChange` in `context`. A change that was received or read from disk has the
        // encoded `ConfigChange` in `data`.
        _ if entry.context.is_empty() => {
            LogEntry { term, kind: EntryKind::Members, data: entry.data.clone() }
        }
        _ => LogEntry { term, kind: EntryKind::Members, data: entry.context.clone() },
    }
}

pub(super) fn entry_to_raft(index: LogIndex, entry: LogEntry) -> Entry {
    let mut raft = Entry { index: index.0, term: entry.term.0, data: entry.data, ..Default::default() };
    if entry.kind == EntryKind::Members {
        raft.set_entry_type(EntryType::EntryConfChangeV2);
    }
    raft
}

#[cfg(test)]
mod tests {
    use super::{Bytes, EntryKind, LogEntry, LogIndex, LogPosition, NodeId, RaftMessage, SnapshotMeta, Term};
    use crate::base::format::tests::check_golden_bytes;
    use crate::base::rng::Rng;
    use crate::replication::configuration::RaftConfig;

    const FROM: NodeId = NodeId(0);
    const TO: NodeId = NodeId(2);

    fn position(index: u64, term: u64) -> LogPosition {
        LogPosition { index: LogIndex(index), term: Term(term) }
    }

    fn one_of_each() -> Vec<RaftMessage> {
        let (term, index, commit) = (Term(4), LogIndex(7), LogIndex(6));
        let entries = vec![
            LogEntry { term: Term(3), kind: EntryKind::State, data: Bytes::new() },
            LogEntry { term, kind: EntryKind::State, data: Bytes::from_static(b"entry") },
            LogEntry { term, kind: EntryKind::Members, data: Bytes::from_static(b"change") },
        ];
        let base = SnapshotMeta { index, term: Term(2), members: RaftConfig::of(&[FROM, TO]) };
        let mut all = vec![
            RaftMessage::Append { term, previous: position(7, 3), commit, entries },
            RaftMessage::Appended { term, index, commit, refused: None },
            RaftMessage::Appended { term, index, commit, refused: Some(position(5, 2)) },
            RaftMessage::Heartbeat { term, commit },
            RaftMessage::HeartbeatResponse { term, commit },
            RaftMessage::TakeOver { term },
            RaftMessage::Piece { term, base, number: 1, count: 3, piece: Bytes::from_static(b"piece") },
            RaftMessage::PieceAck { term, index, taken: 2 },
            RaftMessage::Declined { term },
        ];
        for (pre, flag) in [(false, false), (false, true), (true, false), (true, true)] {
            all.push(RaftMessage::Campaign {
                pre,
                term,
                last: position(7, 3),
                committed: position(6, 3),
                transfer: flag,
            });
            all.push(RaftMessage::Vote { pre, term, granted: flag, committed: position(6, 3) });
        }
        all
    }

    #[test]
    fn message_encoding_is_stable() {
        check_golden_bytes("Wire", |bytes| RaftMessage::decode(bytes).ok(), RaftMessage::encode, &[]);
    }

    #[test]
    fn every_message_round_trips() {
        for wire in one_of_each() {
            assert_eq!(RaftMessage::decode(&wire.encode()), Ok(wire.clone()));
            let ours = matches!(
                wire,
                RaftMessage::Piece { .. } | RaftMessage::PieceAck { .. } | RaftMessage::Declined { .. }
            );
            match wire.clone().into_raft(FROM, TO) {
                Some(message) => assert_eq!(RaftMessage::of_raft(message), wire),
                None => assert!(ours, "{wire:?}"),
            }
        }
    }

    #[test]
    fn only_heartbeat_responses_may_be_delayed() {
        for wire in one_of_each() {
            assert_eq!(
                super::is_heartbeat_response(&wire.encode()),
                matches!(wire, RaftMessage::HeartbeatResponse { .. }),
                "{wire:?}"
            );
        }
    }

    #[test]
    fn only_entries_snapshots_and_transfers_are_ordered() {
        for wire in one_of_each() {
            let is_ordered = matches!(
                wire,
                RaftMessage::Append { .. } | RaftMessage::Piece { .. } | RaftMessage::TakeOver { .. }
            );
            assert_eq!(super::is_ordered(&wire.encode()), is_ordered, "{wire:?}");
        }
    }

    #[test]
    fn malformed_messages_are_rejected() {
        assert_eq!(RaftMessage::decode(&[]), Err(None));
        assert_eq!(RaftMessage::decode(&[9, 0, 0]), Err(Some(9)));
        let mut rng = Rng::from_seed(1);
        for wire in one_of_each() {
            let mut bytes = wire.encode().to_vec();
            assert_eq!(RaftMessage::decode(&bytes[..bytes.len() - 1]), Err(None), "truncated {wire:?}");
            bytes.push(0);
            assert_eq!(RaftMessage::decode(&bytes), Err(None), "{wire:?} with a trailing byte");
            // Decoding must not panic on a corrupted byte.
            for _ in 0..200 {
                let mut damaged = bytes.clone();
                let at = usize::try_from(rng.below(damaged.len() as u64)).expect("a short message");
                damaged[at] ^= u8::try_from(rng.between(1, 255)).expect("a byte");
                if let Ok(other) = RaftMessage::decode(&damaged) {
                    assert_eq!(RaftMessage::decode(&other.encode()), Ok(other));
                }
            }
        }
    }

    #[test]
    fn only_notable_messages_are_described() {
        let descriptions: Vec<String> =
            one_of_each().iter().filter_map(|wire| super::describe_message(&wire.encode())).collect();
        assert_eq!(descriptions[..3], ["Append 3 entries", "Appended up to 7", "Campaign in term 4"]);
        assert_eq!(descriptions[3..5], ["Vote in term 4: false", "Campaign in term 4"]);
        assert_eq!(descriptions.len(), 10);
        let nothing = RaftMessage::Append {
            term: Term(4),
            previous: position(7, 3),
            commit: LogIndex(6),
            entries: vec![],
        };
        assert_eq!((super::describe_message(&nothing.encode()), super::describe_message(b"?")), (None, None));
    }
}
