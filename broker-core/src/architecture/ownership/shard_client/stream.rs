//! The stream of requests from this gateway to one shard.

pub(super) mod deferred;

use super::ack_order::PublishSequence;
use super::multi_shard_ack::ShardRequestKind;
use crate::architecture::ownership::unlogged_publish::UnloggedPublishes;
use crate::base::ids::{ConnId, PacketId, QueuePos, ShardId};
use crate::base::time::Instant;
use crate::codec::packet::QoS;
use crate::replication::{Receipt, RequestWindow};
use crate::shard::retained_op::RetainedOp;
use crate::shard::{AttachOp, FencingToken, GatewayId, Op, OwnerClaim, UnloggedPublishId};
use crate::topic::TopicFilter;
use deferred::DeferredSubscriptions;
use std::collections::{BTreeMap, BTreeSet};

/// The context needed to handle the answer to a request.
#[derive(Debug)]
pub(super) enum RequestContext {
    /// The answer is ignored.
    Silent,
    /// A publish of the node's `$SYS` statistics.
    Report,
    /// An administrator's operation, with the number of its request.
    Admin { number: u64 },
    /// CONNECT.
    Attach { receipt: Receipt, claim: OwnerClaim, attach: Box<AttachOp> },
    /// A disconnect. `receipt` is set if the client waits for it to be committed.
    Detach { session: FencingToken, receipt: Option<Receipt> },
    /// PUBLISH.
    Publish(PublishContext),
    /// A query whether a shard holds the packet identifier of a refused QoS 2 publish.
    Refusal { conn: ConnId, session: FencingToken, ack_slot: PublishSequence },
    /// A request to add `shard` to the session's list of shards that may store its QoS 2 packet
    /// identifiers.
    Touch { conn: ConnId, session: FencingToken, shard: ShardId },
    /// One part of an acknowledgement that combines the answers of several shards.
    Part { multi_ack: u64, part: ShardRequestKind },
    /// The subscriptions of an `Op::CleanBatch`, each like `Part`.
    CleanBatch(Vec<(u64, ShardRequestKind)>),
    /// A report of delivery progress in a session's queue. If `receipt` is set, a PUBREL or the
    /// next message to the client waits until the report is committed.
    Progress { session: FencingToken, receipt: Receipt },
    /// The progress of several connections, none of which waits for the answer.
    ProgressBatch(Vec<FencingToken>),
    /// A request that advances or closes a retained cursor.
    Retained { conn: ConnId, op: RetainedOp },
}

/// The context of a logged publish.
#[derive(Debug)]
pub(super) struct PublishContext {
    pub(super) conn: ConnId,
    pub(super) session: FencingToken,
    pub(super) ack_slot: Option<PublishSequence>,
    pub(super) id: Option<PacketId>,
    pub(super) unlogged_id: Option<UnloggedPublishId>,
}

impl RequestContext {
    /// Whether the request belongs to a SUBSCRIBE or UNSUBSCRIBE of a clean session.
    pub(super) fn is_clean_request(&self) -> bool {
        self.parts().any(ShardRequestKind::is_clean_request)
    }

    /// The parts of acknowledgements that wait for the request.
    pub(super) fn parts(&self) -> impl Iterator<Item = &ShardRequestKind> {
        let (one, batch) = match self {
            RequestContext::Part { part, .. } => (Some(part), &[][..]),
            RequestContext::CleanBatch(parts) => (None, &parts[..]),
            _ => (None, &[][..]),
        };
        one.into_iter().chain(batch.iter().map(|(_, part)| part))
    }
}

/// The connection and options with which to deliver the retained messages of one clean-session
/// subscription. Stored in `RequestStream::tags` under a unique number, which the gateway sends
/// with the subscription and the shard echoes on each retained message.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetainedRecipient {
    pub(super) conn: ConnId,
    pub(super) qos: QoS,
    pub(super) no_local: bool,
    pub(super) subscription_id: Option<u32>,
}

/// The ordered requests from this gateway to one shard, and the gateway's position in the queue
/// that the shard keeps for its clean sessions. After a lost lease, the stream restarts under a new
/// gateway ID.
#[derive(Debug, Default)]
pub(super) struct RequestStream {
    pub(super) gateway: GatewayId,
    pub(super) requests: RequestWindow<Op, RequestContext>,
    /// The unlogged publishes to this shard.
    pub(super) unlogged: UnloggedPublishes<Option<PublishSequence>>,
    /// When the first request was queued. From then on the gateway renews its lease with the shard.
    pub(super) used_since: Option<Instant>,
    /// The send time of the last lease renewal that the leader confirmed.
    pub(super) renewed_at: Option<Instant>,
    /// The sequence number of this gateway's last applied request, as reported by the shard in its
    /// latest lease confirmation.
    pub(super) applied: u64,
    /// The next position to consume from the clean-session queue, which is the shard's queue for this
    /// gateway's clean sessions. `None` until the first clean session subscribes.
    pub(super) clean_next: Option<QueuePos>,
    /// After a leader change, the number of clean-session subscribe requests that must be answered
    /// before delivery to clean sessions resumes. The queue may already hold messages for these
    /// subscriptions, and only the answers tell at which position each subscription starts.
    pub(super) unanswered_subscriptions: usize,
    /// The position up to which the gateway has reported its clean sessions' queue as delivered.
    pub(super) clean_reported: QueuePos,
    /// Clean-session subscriptions that become active when delivery reaches their start position in
    /// the queue. The key is that position and the subscription's unique number.
    pub(super) beginning: BTreeMap<(QueuePos, u64), (ConnId, TopicFilter)>,
    /// UNSUBACKs that wait until the clean-session queue is consumed up to a position. The key is that
    /// position and the ID of the UNSUBACK's [`MultiShardAck`](super::multi_shard_ack::MultiShardAck). The
    /// value is the number of its filters that wait for the position.
    pub(super) ending: BTreeMap<(QueuePos, u64), usize>,
    /// The subscriber of each clean-session subscription that requested retained messages, by the
    /// subscription's unique number (its tag). The shard marks the retained messages with the tag,
    /// so that the gateway delivers them to that subscriber only.
    pub(super) tags: BTreeMap<u64, RetainedRecipient>,
    /// When to remove each entry of `tags`, as (the subscription's start position in the queue, key
    /// in `tags`). An entry is needed only for retained messages, which all precede that position
    /// unless the subscription is in `cursors`.
    pub(super) tags_end: BTreeSet<(QueuePos, u64)>,
    /// The subscriber of each clean-session subscription that has a retained cursor, by its tag.
    pub(super) cursors: BTreeMap<u64, ConnId>,
    /// The end position and tag of each unconsumed batch of those cursors, with whether it is the last.
    pub(super) batch_ends: BTreeMap<(QueuePos, u64), bool>,
    pub(super) deferred: DeferredSubscriptions,
}

impl RequestStream {
    pub(super) fn new(gateway: GatewayId) -> Self {
        RequestStream { gateway, ..RequestStream::default() }
    }

    /// Queues a request, and returns its sequence number.
    pub(super) fn request(&mut self, op: Op, on_commit: RequestContext, now: Instant) -> u64 {
        self.used_since.get_or_insert(now);
        self.requests.request(op, on_commit)
    }

    /// Records that the logged retry of an unlogged publish was answered or abandoned.
    pub(super) fn settled(&mut self, unlogged_id: Option<UnloggedPublishId>) {
        if let Some(unlogged_id) = unlogged_id.filter(|unlogged_id| unlogged_id.gateway == self.gateway) {
            self.unlogged.settled(unlogged_id.number);
        }
    }

    /// Records that the leader has applied the requests up to sequence number `last`. If `last` has
    /// not advanced since the previous lease renewal, the later requests are resent, because a
    /// leader may drop requests during a leadership transfer or under backpressure. The shard
    /// deduplicates by sequence number. Requests that were `in_transit` are not resent.
    pub(super) fn note_applied(&mut self, last: u64, in_transit: bool) {
        if last == self.applied && !in_transit {
            self.requests.resend_from(last + 1);
        }
        self.applied = last;
    }

    /// Reports to the shard how far the queue for this gateway's clean sessions has been delivered.
    pub(super) fn report_clean_progress(&mut self, now: Instant) {
        if let Some(upto) = self.clean_next.filter(|next| *next > self.clean_reported) {
            self.clean_reported = upto;
            self.request(Op::CleanProgress { upto }, RequestContext::Silent, now);
        }
    }

    /// Restarts the stream under the next gateway ID, because the shard may have dropped the state
    /// of the current ID. Returns the contexts of the unanswered requests.
    pub(super) fn start_next_generation(&mut self) -> Vec<RequestContext> {
        let generation = self.gateway.generation + 1;
        let gateway = GatewayId { generation, ..self.gateway };
        let (leader, term) = self.requests.leadership();
        let mut fresh = RequestStream::new(gateway);
        if let Some(leader) = leader {
            fresh.requests.on_leader(leader, term);
        }
        std::mem::replace(self, fresh).requests.abandon().collect()
    }
}
