//! Validation of Raft messages from other replicas.
//!
//! raft-rs trusts its peers and panics on messages that contradict its state. A member that has
//! lost acknowledged entries, or is not the node it claims to be, must not crash this node, so such
//! messages are rejected before raft-rs sees them.

use super::convert::node_of;
use super::log_storage::GroupLog;
use super::wire::Wire;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::FormatError;
use crate::base::ids::{COUNTER_MAX, Index, Term};
use raft::{RawNode, StateRole};
use std::fmt;

/// The reason why a Raft message was rejected. The replica's term, vote and log are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepError {
    /// The message has a format version that this binary does not support.
    Version(u8),
    /// The message requires a feature level that this binary does not support.
    Level(FeatureLevel),
    /// The message cannot be decoded.
    Malformed,
    /// The sender is this node itself.
    Own,
    /// The message is inconsistent in itself, or contradicts this replica's state.
    Impossible(&'static str),
    /// The leader relies on entries that this replica acknowledged but has since lost from its
    /// disk. The replica must not continue under the same member identity.
    LostEntries {
        /// The last index in this replica's log.
        last: Index,
        /// A higher index that this replica had acknowledged.
        had: Index,
    },
    /// The leader has committed other entries than this replica, so data directories were rolled back.
    Diverged {
        /// The logs differ at or before this entry.
        index: Index,
    },
}

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StepError::Version(version) => write!(f, "it has version {version}, which is unknown here"),
            StepError::Level(level) => write!(f, "it is of level {level}, which is unknown here"),
            StepError::Malformed => f.write_str("it cannot be decoded"),
            StepError::Own => f.write_str("it comes from this node itself"),
            StepError::Impossible(why) => f.write_str(why),
            StepError::LostEntries { last, had } => write!(
                f,
                "the log ends with entry {last}, and entry {had} had been acknowledged: the disk lost it; remove the node from the \
                 cluster and let it come back under a new number, with an empty data folder"
            ),
            StepError::Diverged { index } => {
                write!(f, "the leader and this replica have committed different entries up to entry {index}")
            }
        }
    }
}

impl std::error::Error for StepError {}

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
pub(super) fn check(wire: &Wire, raw: &RawNode<GroupLog>) -> Result<(), StepError> {
    let term = term_of(wire);
    require((1..=COUNTER_MAX).contains(&term.0), "its term is none")?;
    let last = raw.raft.raft_log.last_index();
    match wire {
        Wire::Append { previous, commit, entries, .. } => {
            require(previous.index.0 >= 1 && previous.term.0 >= 1, "entries follow nothing")?;
            let end = previous.index.0.saturating_add(entries.len() as u64);
            require(end <= COUNTER_MAX && commit.0 <= COUNTER_MAX, "its indices are none")?;
            let mut before = previous.term;
            for entry in entries {
                require(before <= entry.term && entry.term <= term, "the terms of its entries do not rise")?;
                before = entry.term;
            }
            require(before <= term, "it follows an entry of a later term")
        }
        Wire::Appended { index, refused, .. } => {
            // Only a response to this leader in its current term can be checked against its log.
            let concerns = raw.raft.state == StateRole::Leader && term.0 == raw.raft.term;
            let hint = refused.map_or(0, |place| place.index.0);
            require(!concerns || (index.0 <= last && hint <= last), "it has entries that its leader has not")
        }
        Wire::Heartbeat { commit, .. } => {
            if term.0 >= raw.raft.term && commit.0 > last {
                return Err(StepError::LostEntries { last: Index(last), had: *commit });
            }
            Ok(())
        }
        Wire::Piece { base, number, count, .. } => {
            require((1..=COUNTER_MAX).contains(&base.index.0), "a machine at no place")?;
            require(base.term.0 >= 1 && base.term <= term, "a machine of a later term")?;
            require(number < count, "a piece beyond the last one")?;
            require(base.members.is_valid(), "a snapshot with an invalid configuration")?;
            require(
                node_of(raw.raft.id).is_some_and(|node| base.members.contains(node)),
                "a machine for others",
            )
        }
        Wire::Campaign { .. }
        | Wire::Vote { .. }
        | Wire::Heard { .. }
        | Wire::TakeOver { .. }
        | Wire::Taken { .. }
        | Wire::Declined { .. } => Ok(()),
    }
}

/// The term of a message: the sender's term, or for a pre-vote the proposed term.
pub(super) fn term_of(wire: &Wire) -> Term {
    match wire {
        Wire::Append { term, .. }
        | Wire::Appended { term, .. }
        | Wire::Heartbeat { term, .. }
        | Wire::Heard { term, .. }
        | Wire::Campaign { term, .. }
        | Wire::Vote { term, .. }
        | Wire::TakeOver { term }
        | Wire::Declined { term }
        | Wire::Piece { term, .. }
        | Wire::Taken { term, .. } => *term,
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), StepError> {
    if holds { Ok(()) } else { Err(StepError::Impossible(otherwise)) }
}
