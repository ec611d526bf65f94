//! Read-only access to a replica's Raft state and messages, for debugging and the simulator.

use super::convert::{members_of, node_of, raft_id};
use super::group::RaftGroup;
use super::message::RaftMessage;
use super::setup::election_ticks;
use super::snapshot_transfer::SnapshotReceiver;
use crate::base::ids::{LogIndex, Lsn, NodeId, Term};
use crate::replication::configuration::RaftConfig;
use raft::eraftpb::MessageType;
use raft::{INVALID_ID, ProgressState};
use std::fmt;

/// The variant index of [`RaftMessage::Append`], which postcard writes first.
const APPEND: u8 = 0;
/// The variant index of [`RaftMessage::Campaign`].
const CAMPAIGN: u8 = 4;

/// The Raft state of one replica.
#[derive(Clone, Copy, Debug)]
pub struct RaftView<'a>(pub(crate) &'a RaftGroup);

impl<'a> RaftView<'a> {
    /// The current term, and the candidate that the replica voted for in it.
    pub fn term_and_vote(self) -> (Term, Option<NodeId>) {
        (self.0.term(), node_of(self.0.raw.raft.vote))
    }

    /// The current term, if the replica is the leader.
    #[inline]
    pub fn leader_term(self) -> Option<Term> {
        self.0.is_leader().then(|| self.0.term())
    }

    /// The commit index.
    #[inline]
    pub fn commit(self) -> LogIndex {
        LogIndex(self.0.raw.raft.raft_log.committed)
    }

    /// The last index of the log.
    pub fn last(self) -> LogIndex {
        self.0.last()
    }

    /// The term of the entry at `index`. `None` if the entry is compacted or beyond the log.
    pub fn term_at(self, index: LogIndex) -> Option<Term> {
        self.0.raw.raft.raft_log.term(index.0).ok().filter(|term| *term != 0).map(Term)
    }

    /// Whether a snapshot or a committed entry waits to be applied. The state and the membership
    /// then need not correspond to the applied index.
    pub fn is_applying(self) -> bool {
        !self.0.commits.is_empty() || self.0.is_installing()
    }

    /// The number of pieces that have arrived of the snapshot in transfer; 0 without a transfer.
    pub fn snapshot_pieces(self) -> u32 {
        self.0.receiving.partial.as_ref().map_or(0, SnapshotReceiver::taken)
    }

    /// The membership that the replica writes into snapshots.
    pub fn members(self) -> &'a RaftConfig {
        self.0.members()
    }

    /// The membership with which raft-rs counts quorums.
    pub fn quorum_members(self) -> RaftConfig {
        members_of(&self.0.raw.raft.prs().conf().to_conf_state(), self.0.members().epoch)
    }

    /// Checks that the replica's volatile state agrees with that of raft-rs. A new term or a restart repairs
    /// a mismatch, so checks of client-visible behavior would seldom find one.
    ///
    /// # Errors
    /// A description of the mismatch, which completes a sentence that starts with the replica's name.
    pub fn check(self) -> Result<(), String> {
        let (group, raft) = (self.0, &self.0.raw.raft);
        let (applied, reported) = (group.applied(), raft.raft_log.applied);
        if !self.is_applying() && reported != applied.0 {
            return Err(format!(
                "has not reported its applied index to raft-rs; expected {applied}, found {reported}"
            ));
        }
        if let Some((expected, found)) = group.raw.store().miscounted_bytes() {
            return Err(format!("miscounts the size of its log; expected {expected} bytes, found {found}"));
        }
        if group.is_leader() { self.check_leader() } else { Ok(()) }
    }

    fn check_leader(self) -> Result<(), String> {
        let (group, raft) = (self.0, &self.0.raw.raft);
        if raft.election_elapsed >= election_ticks() {
            let (due, ticks) = (election_ticks(), raft.election_elapsed);
            return Err(format!("has skipped its quorum check; it is due after {due} ticks, not {ticks}"));
        }
        if group.has_applied_all_proposals(group.term()) && group.uncommitted_bytes() > 0 {
            let bytes = group.uncommitted_bytes();
            return Err(format!("counts applied entries as uncommitted; expected 0 bytes, found {bytes}"));
        }
        let is_queued = |id: u64| {
            let mut messages = raft.msgs.iter().chain(group.unsynced.iter().flat_map(|step| &step.messages));
            messages.any(|message| message.to == id && message.get_msg_type() == MessageType::MsgSnapshot)
        };
        let paused = raft
            .prs()
            .iter()
            .filter(|(id, progress)| progress.state == ProgressState::Snapshot && !is_queued(**id));
        let orphaned =
            paused.filter_map(|(id, _)| node_of(*id)).filter(|to| !group.sending.has_transfer(*to));
        orphaned.min().map_or(Ok(()), |to| {
            Err(format!(
                "waits for a snapshot transfer that has ended; replication to node {to} stays paused in term {}",
                group.term()
            ))
        })
    }
}

impl RaftGroup {
    /// Whether the creation of this replica, a received snapshot or a committed configuration change is
    /// missing from a WAL that is synced up to `durable`.
    pub(crate) fn has_unsynced_change(&self, durable: Lsn) -> bool {
        (self.is_joining() && durable < self.recorded)
            || self.is_installing()
            || self.unsynced.iter().any(|step| step.reconfigures)
    }

    /// Describes the replica's pending work, such as transfers. A healthy node with disk space ends it
    /// promptly.
    pub(crate) fn outstanding_work(&self) -> impl Iterator<Item = String> {
        let (group, term) = (self.setup.group, self.term());
        let transfer = self.transfer_target().map(|to| format!("a leadership transfer to node {to}"));
        let pinned =
            self.raw.store().pinned_after().map(|index| format!("the log pinned after index {index}"));
        let items = transfer.into_iter().chain(pinned);
        items.map(move |item| format!("{item} in group {group} and term {term}"))
    }

    /// Whether this replica delays its campaigns and declines leadership transfers.
    pub(crate) fn avoids_leadership(&self) -> bool {
        self.avoids_leadership
    }

    /// Whether this replica leads in `term`, and has applied every entry that it has accepted.
    pub(crate) fn has_applied_all_proposals(&self, term: Term) -> bool {
        self.is_leader()
            && self.term() == term
            && !self.has_buffered_proposals()
            && self.applied() == self.last()
    }

    /// Checks that this replica answers the `message` that it has just accepted, if that is a vote request
    /// and the replica has no live leader. Its own role does not matter: the candidate may know a later
    /// configuration, whose quorum needs this vote.
    pub(crate) fn audit_vote(&self, from: NodeId, message: &[u8]) -> Result<(), String> {
        let [_version, CAMPAIGN, ..] = message else { return Ok(()) };
        let Ok(RaftMessage::Campaign { term, .. }) = RaftMessage::decode(message) else { return Ok(()) };
        let raft = &self.raw.raft;
        let has_leader = raft.leader_id != INVALID_ID && raft.election_elapsed < election_ticks();
        let is_answered = raft.msgs.iter().any(|response| {
            use MessageType::{MsgRequestPreVoteResponse, MsgRequestVoteResponse};
            response.to == raft_id(from)
                && matches!(response.get_msg_type(), MsgRequestPreVoteResponse | MsgRequestVoteResponse)
        });
        if is_answered || has_leader || term < self.term() || self.is_joining() || self.is_quarantined {
            return Ok(());
        }
        Err(format!(
            "ignores a vote request in group {} although it has no live leader; node {from} campaigns in term \
             {term}, and the replica is in term {} with the members {:?}",
            self.setup.group,
            self.term(),
            self.members()
        ))
    }
}

impl fmt::Debug for RaftGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftGroup")
            .field("group", &self.setup.group)
            .field("role", &self.role())
            .field("applied", &self.applied())
            .finish_non_exhaustive()
    }
}

/// The claim that a Raft message makes about its sender's state in the message's term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderStateClaim {
    /// The sender has reached the term.
    Term,
    /// The sender has voted for itself.
    VoteRequest,
    /// The sender has voted for the receiver.
    Vote,
    /// The sender has stored the leader's log up to this index.
    Stored(LogIndex),
}

/// The term and the claim of an encoded message. `None` if the message claims nothing that must be
/// durable, like a pre-vote.
pub(crate) fn claim_of(message: &[u8]) -> Option<(Term, SenderStateClaim)> {
    // Only the term of an append is read, because decoding would copy its entries.
    if let [_version, APPEND, fields @ ..] = message {
        return postcard::from_bytes(fields).ok().map(|term| (term, SenderStateClaim::Term));
    }
    match RaftMessage::decode(message).ok()? {
        RaftMessage::Campaign { pre: false, term, .. } => Some((term, SenderStateClaim::VoteRequest)),
        RaftMessage::Vote { pre: false, granted: true, term, .. } => Some((term, SenderStateClaim::Vote)),
        RaftMessage::Appended { term, index, refused: None, .. } => {
            Some((term, SenderStateClaim::Stored(index)))
        }
        RaftMessage::Append { term, .. }
        | RaftMessage::Appended { term, .. }
        | RaftMessage::Heartbeat { term, .. }
        | RaftMessage::HeartbeatResponse { term, .. }
        | RaftMessage::TakeOver { term }
        | RaftMessage::Piece { term, .. } => Some((term, SenderStateClaim::Term)),
        RaftMessage::Campaign { .. }
        | RaftMessage::Vote { .. }
        | RaftMessage::PieceAck { .. }
        | RaftMessage::Declined { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{CAMPAIGN, LogIndex, RaftMessage, SenderStateClaim, Term, claim_of};
    use crate::raft::message::LogPosition;

    #[test]
    fn claims_are_read_from_encoded_messages() {
        let (term, position) = (Term(300), LogPosition::default());
        let append =
            RaftMessage::Append { term, previous: position, commit: LogIndex(1), entries: Vec::new() };
        assert_eq!(claim_of(&append.encode()), Some((term, SenderStateClaim::Term)));
        let vote = |pre| RaftMessage::Vote { pre, term, granted: true, committed: position }.encode();
        assert_eq!(claim_of(&vote(false)), Some((term, SenderStateClaim::Vote)));
        assert_eq!(claim_of(&vote(true)), None);
        let campaign =
            RaftMessage::Campaign { pre: true, term, last: position, committed: position, transfer: false };
        assert_eq!(campaign.encode()[1], CAMPAIGN);
    }
}
