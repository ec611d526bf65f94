//! The stream of requests from this gateway to one shard.

use super::gather::GatherPart;
use super::passages::Passages;
use super::turns::PublishTurn;
use crate::base::ids::{ConnId, PacketId, Position, ShardId};
use crate::base::time::Instant;
use crate::codec::packet::QoS;
use crate::replication::{Receipt, Upstream};
use crate::shard::{Attach, Attachment, Claim, GatewayId, Op, Passage};
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet};

/// What to do when a request is answered.
#[derive(Debug)]
pub(super) enum OnAnswer {
    /// Nothing.
    Silent,
    /// It was a report of the node's counters.
    Report,
    /// CONNECT. `named`: the shard knows the client's user.
    Attach { receipt: Receipt, claim: Claim, named: bool, attach: Box<Attach> },
    /// The end of a connection. Its client may wait for it.
    Detach { session: Attachment, receipt: Option<Receipt> },
    /// PUBLISH.
    Publish {
        conn: ConnId,
        session: Attachment,
        turn: Option<PublishTurn>,
        id: Option<PacketId>,
        passage: Option<Passage>,
    },
    /// The release of the identifier of a QoS 2 publish that is refused.
    Refusal { conn: ConnId, session: Attachment, turn: PublishTurn },
    /// Recording that QoS 2 publishes may go to `shard`.
    Touch { conn: ConnId, session: Attachment, shard: ShardId },
    /// A part of a combined answer.
    Part { gather: u64, part: GatherPart },
    /// Progress of a session's queue. PUBREL or the next message may wait for it.
    Progress { session: Attachment, receipt: Option<Receipt> },
}

impl OnAnswer {
    /// Whether it is a subscription of a clean session, or the end of one.
    pub(super) fn is_hear(&self) -> bool {
        matches!(self, OnAnswer::Part { part, .. } if part.is_hear())
    }
}

/// The receivers of retained messages in a hub's queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tag {
    pub(super) conn: ConnId,
    pub(super) qos: QoS,
    pub(super) subscription_id: Option<u32>,
}

/// One generation of the stream to one shard.
#[derive(Debug)]
pub(super) struct RequestStream {
    pub(super) gateway: GatewayId,
    pub(super) requests: Upstream<Op, OnAnswer>,
    /// Publishes that may need no entry.
    pub(super) passages: Passages,
    /// When the shard was first asked for something. From then on the gateway renews its lease
    /// there.
    pub(super) used_since: Option<Instant>,
    /// When the last renewal was sent that the shard's leader has confirmed.
    pub(super) renewed_at: Option<Instant>,
    /// The last request that the shard had applied when it confirmed a renewal.
    pub(super) applied: u64,
    /// The next position of the hub's queue. `None` until the hub hears something.
    pub(super) hub_next: Option<Position>,
    /// The leader was lost, and its successor is asked for the hub's queue when it has answered so many
    /// more subscriptions. The last one may have applied them already: then messages count for them
    /// that must not come before the answer.
    pub(super) unanswered_hears: usize,
    /// How much of the hub's queue the shard knows to be delivered.
    pub(super) hub_told: Position,
    /// Subscriptions that count from a position of the hub's queue on, which has not come yet. By
    /// position and tag.
    pub(super) beginning: BTreeMap<(Position, u64), (ConnId, TopicFilter)>,
    /// Combined answers that wait for a position of the hub's queue, and how many of their parts do.
    pub(super) ending: BTreeMap<(Position, u64), usize>,
    pub(super) tags: BTreeMap<u64, Tag>,
    /// Tags that are no longer needed from a position of the hub's queue on.
    pub(super) tags_end: BTreeSet<(Position, u64)>,
}

impl RequestStream {
    pub(super) fn new(gateway: GatewayId) -> Self {
        RequestStream {
            gateway,
            requests: Upstream::new(),
            passages: Passages::default(),
            used_since: None,
            renewed_at: None,
            applied: 0,
            hub_next: None,
            unanswered_hears: 0,
            hub_told: Position(0),
            beginning: BTreeMap::new(),
            ending: BTreeMap::new(),
            tags: BTreeMap::new(),
            tags_end: BTreeSet::new(),
        }
    }

    pub(super) fn request(&mut self, op: Op, ticket: OnAnswer, now: Instant) {
        self.used_since.get_or_insert(now);
        self.requests.request(op, ticket);
    }

    /// A publish that was to pass, and became an entry, is answered or given up.
    pub(super) fn settled(&mut self, passage: Option<Passage>) {
        if let Some(passage) = passage.filter(|passage| passage.gateway == self.gateway) {
            self.passages.settled(passage.number);
        }
    }

    /// The shard's leader has applied the requests up to `last`. If that is no more than at the
    /// last renewal, a leader has not taken what came next (it was handing over, or full): it is
    /// sent again. What had come after all is known by its number.
    pub(super) fn note_applied(&mut self, last: u64) {
        if last == self.applied {
            self.requests.resend_from(last + 1);
        }
        self.applied = last;
    }

    /// Tells the shard how far its hub's queue was heard.
    pub(super) fn tell_heard(&mut self, now: Instant) {
        if let Some(upto) = self.hub_next.filter(|next| *next > self.hub_told) {
            self.hub_told = upto;
            self.request(Op::Heard { upto }, OnAnswer::Silent, now);
        }
    }

    /// The gateway was dropped by the shard, or must take itself for dropped: begins the next
    /// generation and gives back what was never answered.
    pub(super) fn begin_anew(&mut self) -> Vec<OnAnswer> {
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
