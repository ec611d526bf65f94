//! Validation of Raft messages from other replicas.
//!
//! raft-rs trusts its peers and panics on messages that contradict its state. A member that has
//! lost acknowledged entries, or is not the node it claims to be, must not crash this node, so such
//! messages are rejected before raft-rs sees them.

use super::convert::node_of;
use super::log_storage::GroupLog;
use super::message::RaftMessage;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::FormatError;
use crate::base::ids::{COUNTER_MAX, LogIndex, Term};
use raft::{RawNode, StateRole};

/// The reason why a Raft message was rejected. The replica's term, vote and log are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The message has a format version that this binary does not support.
    #[error("message format version {0} is not supported")]
    Version(u8),
    /// The message requires a feature level that this binary does not support.
    #[error("the message requires feature level {0}, which is not supported")]
    Level(FeatureLevel),
    /// The message cannot be decoded.
    #[error("the message cannot be decoded")]
    Malformed,
    /// The sender is this node itself.
    #[error("the message's sender is this node itself")]
    Own,
    /// The message is inconsistent in itself, or contradicts this replica's state.
    #[error("{0}")]
    Impossible(&'static str),
    /// The leader relies on entries that this replica acknowledged but has since lost from its
    /// disk. The node must be replaced by a new cluster member.
    #[error(
        "this replica acknowledged entry {had}, but its log now ends at entry {last}. Was the data directory \
         restored from a copy? Replace this node with `quorate join --replace`; see docs/guide/recovery.md"
    )]
    LostEntries {
        /// The last index in this replica's log.
        last: LogIndex,
        /// The index that this replica had acknowledged to the leader. It is above `last`.
        had: LogIndex,
    },
    /// The committed logs of the leader and this replica diverge. This means that data directories
    /// were rolled back, for example by restoring a backup.
    #[error("the committed logs of the leader and this replica diverge at or before entry {index}")]
    Diverged {
        /// The logs differ at or before this entry.
        index: LogIndex,
    },
}

impl From<FormatError> for StepError {
    fn from(why: FormatError) -> Self {
        match why {
            FormatError::Version(version) => StepError::Version(version),
            FormatError::Level(level) => StepError::Level(level),
            FormatError::Malformed => StepError::Malformed,
        }
    }
}

/// Validates the message `wire` against the state of the replica `raw`.
pub(super) fn check(wire: &RaftMessage, raw: &RawNode<GroupLog>) -> Result<(), StepError> {
    let term = term_of(wire);
    require((1..=COUNTER_MAX).contains(&term.0), "the message's term is out of range")?;
    let last = raw.raft.raft_log.last_index();
    match wire {
        RaftMessage::Append { previous, commit, entries, .. } => {
            require(
                previous.index.0 >= 1 && previous.term.0 >= 1,
                "the append's previous index or term is 0",
            )?;
            let end = previous.index.0.saturating_add(entries.len() as u64);
            require(end <= COUNTER_MAX && commit.0 <= COUNTER_MAX, "the append's indices are out of range")?;
            let mut before = previous.term;
            for entry in entries {
                require(
                    before <= entry.term && entry.term <= term,
                    "the terms of the appended entries decrease, or exceed the leader's term",
                )?;
                before = entry.term;
            }
            require(before <= term, "the append's previous entry has a term above the leader's term")
        }
        RaftMessage::Appended { index, refused, .. } => {
            // Only a response to this leader in its current term can be checked against its log.
            let is_for_this_leader = raw.raft.state == StateRole::Leader && term.0 == raw.raft.term;
            let hint = refused.map_or(0, |position| position.index.0);
            require(
                !is_for_this_leader || (index.0 <= last && hint <= last),
                "the follower acknowledges entries beyond the end of the leader's log",
            )
        }
        RaftMessage::Heartbeat { commit, .. } => {
            if term.0 >= raw.raft.term && commit.0 > last {
                return Err(StepError::LostEntries { last: LogIndex(last), had: *commit });
            }
            Ok(())
        }
        RaftMessage::Piece { base, number, count, .. } => {
            require((1..=COUNTER_MAX).contains(&base.index.0), "the snapshot's index is out of range")?;
            require(
                base.term.0 >= 1 && base.term <= term,
                "the snapshot's term is 0 or above the leader's term",
            )?;
            require(number < count, "the snapshot piece's number exceeds the piece count")?;
            require(base.members.is_valid(), "the snapshot's configuration is invalid")?;
            require(
                node_of(raw.raft.id).is_some_and(|node| base.members.contains(node)),
                "the snapshot's configuration does not include this node",
            )
        }
        RaftMessage::Campaign { .. }
        | RaftMessage::Vote { .. }
        | RaftMessage::HeartbeatResponse { .. }
        | RaftMessage::TakeOver { .. }
        | RaftMessage::PieceAck { .. }
        | RaftMessage::Declined { .. } => Ok(()),
    }
}

/// The term of a message: the sender's term, or for a pre-vote the proposed term.
pub(super) fn term_of(wire: &RaftMessage) -> Term {
    match wire {
        RaftMessage::Append { term, .. }
        | RaftMessage::Appended { term, .. }
        | RaftMessage::Heartbeat { term, .. }
        | RaftMessage::HeartbeatResponse { term, .. }
        | RaftMessage::Campaign { term, .. }
        | RaftMessage::Vote { term, .. }
        | RaftMessage::TakeOver { term }
        | RaftMessage::Declined { term }
        | RaftMessage::Piece { term, .. }
        | RaftMessage::PieceAck { term, .. } => *term,
    }
}

fn require(holds: bool, reason: &'static str) -> Result<(), StepError> {
    if holds { Ok(()) } else { Err(StepError::Impossible(reason)) }
}
