//! Read-only access to a replica's Raft state and messages, for debugging and the simulator.

use super::convert::{members_of, node_of, raft_id};
use super::group::RaftGroup;
use super::setup::ELECTION_TICKS;
use super::snapshot_transfer::SnapshotReceiver;
use super::wire::Wire;
use crate::base::ids::{Index, NodeId, Term};
use crate::replication::configuration::Configuration;
use raft::INVALID_ID;
use raft::eraftpb::MessageType;
use std::fmt;

/// The variant index of [`Wire::Append`], which postcard writes first.
const APPEND: u8 = 0;
/// The variant index of [`Wire::Campaign`].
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
    pub fn commit(self) -> Index {
        Index(self.0.raw.raft.raft_log.committed)
    }

    /// The last index of the log.
    pub fn last(self) -> Index {
        self.0.last()
    }

    /// The term of the entry at `index`. `None` if the entry is compacted or beyond the log.
    pub fn term_at(self, index: Index) -> Option<Term> {
        self.0.raw.raft.raft_log.term(index.0).ok().filter(|term| *term != 0).map(Term)
    }

    /// Whether a snapshot or a committed entry waits to be applied. The state and the membership
    /// then need not correspond to the applied index.
    pub fn is_applying(self) -> bool {
        !self.0.commits.is_empty() || self.0.is_installing()
    }

    /// The number of pieces that have arrived of the snapshot in transfer; 0 without a transfer.
    pub fn snapshot_pieces(self) -> u32 {
        self.0.receiving.as_ref().map_or(0, SnapshotReceiver::taken)
    }

    /// The membership that the replica writes into snapshots.
    pub fn members(self) -> &'a Configuration {
        self.0.members()
    }

    /// The membership with which raft-rs counts quorums.
    pub fn quorum_members(self) -> Configuration {
        members_of(&self.0.raw.raft.prs().conf().to_conf_state(), self.0.members().epoch)
    }
}

impl RaftGroup {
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
        let Ok(Wire::Campaign { term, .. }) = Wire::decode(message) else { return Ok(()) };
        let raft = &self.raw.raft;
        let has_leader = raft.leader_id != INVALID_ID && raft.election_elapsed < ELECTION_TICKS;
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
pub enum RaftClaim {
    /// The sender has reached the term.
    Term,
    /// The sender has voted for itself.
    VoteRequest,
    /// The sender has voted for the receiver.
    Vote,
    /// The sender has stored the leader's log up to this index.
    Stored(Index),
}

/// The term and the claim of an encoded message. `None` if the message claims nothing that must be
/// durable, like a pre-vote.
pub(crate) fn claim_of(message: &[u8]) -> Option<(Term, RaftClaim)> {
    // Only the term of an append is read, because decoding would copy its entries.
    if let [_version, APPEND, fields @ ..] = message {
        return postcard::from_bytes(fields).ok().map(|term| (term, RaftClaim::Term));
    }
    match Wire::decode(message).ok()? {
        Wire::Campaign { pre: false, term, .. } => Some((term, RaftClaim::VoteRequest)),
        Wire::Vote { pre: false, granted: true, term, .. } => Some((term, RaftClaim::Vote)),
        Wire::Appended { term, index, refused: None, .. } => Some((term, RaftClaim::Stored(index))),
        Wire::Append { term, .. }
        | Wire::Appended { term, .. }
        | Wire::Heartbeat { term, .. }
        | Wire::HeartbeatResponse { term, .. }
        | Wire::TakeOver { term }
        | Wire::Piece { term, .. } => Some((term, RaftClaim::Term)),
        Wire::Campaign { .. } | Wire::Vote { .. } | Wire::PieceAck { .. } | Wire::Declined { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{CAMPAIGN, Index, RaftClaim, Term, Wire, claim_of};
    use crate::raft::wire::LogPosition;

    #[test]
    fn claims_are_read_from_encoded_messages() {
        let (term, position) = (Term(300), LogPosition::default());
        let append = Wire::Append { term, previous: position, commit: Index(1), entries: Vec::new() };
        assert_eq!(claim_of(&append.encode()), Some((term, RaftClaim::Term)));
        let vote = |pre| Wire::Vote { pre, term, granted: true, committed: position }.encode();
        assert_eq!(claim_of(&vote(false)), Some((term, RaftClaim::Vote)));
        assert_eq!(claim_of(&vote(true)), None);
        let campaign =
            Wire::Campaign { pre: true, term, last: position, committed: position, transfer: false };
        assert_eq!(campaign.encode()[1], CAMPAIGN);
    }
}
