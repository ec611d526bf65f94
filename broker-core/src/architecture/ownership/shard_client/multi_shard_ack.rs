//! Scatter-gather state for acknowledgements that combine the answers of several shards: SUBACK,
//! UNSUBACK and PUBCOMP.

use crate::base::ids::{ConnId, PacketId, ShardId};
use crate::codec::ReasonCode;
use crate::gateway::inbound::ResponseCodes;
use crate::replication::{CommitProof, Receipt};
use crate::shard::{FencingToken, Op, ShardSet};
use crate::topic::TopicFilter;
use std::collections::BTreeMap;

/// The kind of a per-shard request whose answer contributes to a SUBACK, UNSUBACK or PUBCOMP.
#[derive(Debug)]
pub(super) enum ShardRequestKind {
    /// The release of a QoS 2 packet identifier after PUBREL.
    Release,
    /// A request to the session's shard for some filters of a SUBSCRIBE or UNSUBSCRIBE, given by
    /// their indices in the packet.
    Shard(Vec<usize>),
    /// Like `Shard`, for a SUBSCRIBE that was sent to the shard of its filters. If it changes a subscription,
    /// the operation goes to the session's shard.
    Resubscribe(Vec<usize>, Box<Op>),
    /// A subscription that the gateway makes on behalf of a clean session. `tag` is a unique number
    /// that identifies the retained messages sent for this subscription.
    CleanSubscribe { filter: TopicFilter, tag: u64 },
    /// A query for the current end of the gateway's queue for clean sessions. An
    /// UNSUBSCRIBE takes effect at that position.
    CleanPosition,
}

impl ShardRequestKind {
    /// Whether the request belongs to a SUBSCRIBE or UNSUBSCRIBE of a clean session.
    pub(super) fn is_clean_request(&self) -> bool {
        matches!(self, ShardRequestKind::CleanSubscribe { .. } | ShardRequestKind::CleanPosition)
    }
}

#[derive(Debug)]
enum MultiShardAckKind {
    /// A PUBCOMP. `known` is true if any shard had stored the packet identifier `id`.
    Release { id: PacketId, known: bool },
    /// SUBACK or UNSUBACK, with the reason codes that are known so far.
    Reasons(Vec<Option<ReasonCode>>),
}

/// An acknowledgement that still waits for answers from shards.
#[derive(Debug)]
pub(super) struct MultiShardAck {
    receipt: Receipt,
    session: FencingToken,
    remaining: usize,
    kind: MultiShardAckKind,
    /// For each filter handled by the session's shard: its index in the packet, and the shards that will have
    /// a queue for the session if the filter is granted.
    feeds: Vec<(usize, ShardSet)>,
    ends: Vec<TopicFilter>,
}

/// An acknowledgement that is complete and ready to send.
#[derive(Debug)]
pub(super) struct ReadyAck {
    pub(super) receipt: Receipt,
    pub(super) session: FencingToken,
    pub(super) committed: CommitProof,
    pub(super) answer: ResponseCodes,
    /// The released packet identifier, if this is a PUBCOMP.
    pub(super) released: Option<PacketId>,
    /// Shards that now have a queue for the session.
    pub(super) feeds: ShardSet,
    /// The clean-session subscriptions to remove when the UNSUBACK is sent.
    pub(super) ends: Vec<TopicFilter>,
}

impl MultiShardAck {
    pub(super) fn release(receipt: Receipt, session: FencingToken, id: PacketId, shards: usize) -> Self {
        let kind = MultiShardAckKind::Release { id, known: false };
        MultiShardAck { receipt, session, remaining: shards, kind, feeds: Vec::new(), ends: Vec::new() }
    }

    /// Starts collecting the reason codes of a SUBACK or UNSUBACK. `filters` is the number of topic
    /// filters in the request.
    pub(super) fn filters(receipt: Receipt, session: FencingToken, filters: usize) -> Self {
        let kind = MultiShardAckKind::Reasons(vec![None; filters]);
        MultiShardAck { receipt, session, remaining: 0, kind, feeds: Vec::new(), ends: Vec::new() }
    }

    /// Adds `shards` to the number of outstanding answers.
    pub(super) fn expect(&mut self, shards: usize) {
        self.remaining += shards;
    }

    /// Records the shards that will have a queue for the session if the filter at `place` is granted.
    pub(super) fn add_feed_shards(&mut self, place: usize, shards: Vec<ShardId>) {
        self.feeds.push((place, shards.into_iter().collect()));
    }

    /// Records the subscriptions to remove when the UNSUBACK is complete.
    pub(super) fn set_ending_filters(&mut self, filters: Vec<TopicFilter>) {
        self.ends = filters;
    }

    /// Sets the reason code of the filter at index `place`.
    pub(super) fn settle(&mut self, place: usize, reason: ReasonCode) {
        if let MultiShardAckKind::Reasons(reasons) = &mut self.kind {
            reasons[place] = Some(reason);
        }
    }

    /// Records one shard's answer to a PUBREL: whether the shard had stored the packet identifier.
    pub(super) fn released(&mut self, was_known: bool) {
        if let MultiShardAckKind::Release { known, .. } = &mut self.kind {
            *known |= was_known;
        }
    }

    /// Decrements the number of outstanding shard answers.
    pub(super) fn answered(&mut self) {
        self.remaining -= 1;
    }

    /// The connection that waits for the acknowledgement.
    pub(super) fn conn(&self) -> ConnId {
        self.receipt.conn()
    }

    /// The fencing token of the waiting connection.
    pub(super) fn session(&self) -> FencingToken {
        self.session
    }

    fn is_complete(&self) -> bool {
        self.remaining == 0
    }

    fn finish(self, committed: CommitProof) -> ReadyAck {
        let MultiShardAck { receipt, session, kind, feeds, ends, .. } = self;
        let released = match &kind {
            MultiShardAckKind::Release { id, .. } => Some(*id),
            MultiShardAckKind::Reasons(_) => None,
        };
        let answer = match kind {
            MultiShardAckKind::Release { known: true, .. } => ResponseCodes::Reason(ReasonCode::Success),
            MultiShardAckKind::Release { known: false, .. } => {
                ResponseCodes::Reason(ReasonCode::PacketIdentifierNotFound)
            }
            MultiShardAckKind::Reasons(reasons) => {
                let known = |reason: Option<ReasonCode>| reason.expect("every queried shard has answered");
                ResponseCodes::Reasons(reasons.into_iter().map(known).collect())
            }
        };
        let is_granted =
            |place: usize| matches!(&answer, ResponseCodes::Reasons(all) if !all[place].is_error());
        let granted = feeds.into_iter().filter(|(place, _)| is_granted(*place));
        let feeds = granted.fold(ShardSet::default(), |all, (_, shards)| all.union(shards));
        ReadyAck { receipt, session, committed, answer, released, feeds, ends }
    }
}

/// A gateway's SUBACKs, UNSUBACKs and PUBCOMPs that still wait for answers from shards.
#[derive(Debug, Default)]
pub(super) struct MultiShardAcks {
    next: u64,
    open: BTreeMap<u64, MultiShardAck>,
}

impl MultiShardAcks {
    /// The IDs of the acknowledgements that still wait for answers from shards.
    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.open.keys().copied()
    }

    /// The number of one connection's acknowledgements that still wait for answers from shards.
    pub(super) fn count_of(&self, conn: ConnId) -> usize {
        self.open.values().filter(|multi_ack| multi_ack.conn() == conn).count()
    }

    pub(super) fn open(&mut self, multi_ack: MultiShardAck) -> u64 {
        self.next += 1;
        self.open.insert(self.next, multi_ack);
        self.next
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut MultiShardAck> {
        self.open.get_mut(&number)
    }

    /// Removes and returns an acknowledgement if it is complete. `committed` is the proof of commit
    /// from the last shard to answer.
    pub(super) fn take_complete(&mut self, number: u64, committed: CommitProof) -> Option<ReadyAck> {
        self.open.get(&number).filter(|multi_ack| multi_ack.is_complete())?;
        self.open.remove(&number).map(|multi_ack| multi_ack.finish(committed))
    }

    /// Abandons an acknowledgement. Returns the connection that was waiting for it.
    pub(super) fn abandon(&mut self, number: u64) -> Option<ConnId> {
        self.open.remove(&number).map(|multi_ack| multi_ack.conn())
    }
}
