//! The work of a shard's leader: it answers requests, pushes queues, brings the outbox to other
//! shards, and keeps the leases of gateways.

mod answer;
mod late;
mod outbox;
mod passing;
mod push;
mod refused;
mod request;
mod takeover;
mod volatile;
mod waiting;
mod watch;

use crate::base::ids::{Incarnation, NodeId, ShardId, Term};
use crate::base::level::Level;
use crate::base::time::{Instant, WallTime};
use crate::shard::{Authors, GatewayId, Machine};
use late::Late;
use passing::Passing;
pub(super) use passing::portions;
use push::{HubFeed, QueuePush};
use refused::Refused;
pub(super) use request::propose;
use std::collections::{BTreeMap, BTreeSet};
pub(super) use takeover::Question;
use takeover::Takeovers;
use waiting::WaitingAnswers;

/// What a leader knows of the rest of the cluster.
pub(super) struct Surroundings<'a> {
    /// The leader of each shard, as far as known, and its term.
    pub(super) leaders: &'a [(Option<NodeId>, u64)],
    /// This node, and all nodes that it has a link to.
    pub(super) linked: &'a [NodeId],
}

/// The state of a leader. It begins empty: everything durable is in the machine.
#[derive(Debug)]
pub(super) struct Lead {
    shard: ShardId,
    term: Term,
    since: Instant,
    proposed: bool,
    serves: bool,
    feeds: BTreeMap<Incarnation, QueuePush>,
    ready: BTreeSet<Incarnation>,
    hub_feeds: BTreeMap<GatewayId, HubFeed>,
    hubs_ready: BTreeSet<GatewayId>,
    /// The next outbox number to send to each shard.
    outbox_next: BTreeMap<ShardId, u64>,
    outbox_ready: BTreeSet<ShardId>,
    /// When the outbox to a shard was last sent from its beginning, or partly confirmed.
    outbox_moved: BTreeMap<ShardId, Instant>,
    confirmed: BTreeMap<ShardId, u64>,
    /// How much of that was proposed to be recorded.
    trimmed: BTreeMap<ShardId, u64>,
    /// The node that sent the last entry of another shard's outbox.
    forwarders: BTreeMap<ShardId, NodeId>,
    waiting: WaitingAnswers,
    heard: BTreeMap<GatewayId, Instant>,
    lost: BTreeSet<GatewayId>,
    last_entry_at: Instant,
    tick_proposed: bool,
    /// Whether a follower has reconnected since the last [`Op::Tick`](crate::shard::Op::Tick).
    follower_needs_time: bool,
    /// The level that was proposed for the machine.
    raised: Level,
    rotation: u64,
    /// Who has lately published QoS 0 without RETAIN, which is not recorded.
    authors: Authors,
    takeovers: Takeovers,
    /// How many QoS 0 messages were handed out or kept.
    handed_out: u64,
    /// QoS 0 for sessions whose connection cannot get it yet.
    late: Late,
    refused: Refused,
    /// QoS 1 and 2 that need no entry.
    passing: Passing,
}

impl Lead {
    pub(super) fn new(shard: ShardId, term: Term, now: Instant) -> Self {
        Lead {
            shard,
            term,
            since: now,
            proposed: false,
            serves: false,
            feeds: BTreeMap::new(),
            ready: BTreeSet::new(),
            hub_feeds: BTreeMap::new(),
            hubs_ready: BTreeSet::new(),
            outbox_next: BTreeMap::new(),
            outbox_ready: BTreeSet::new(),
            outbox_moved: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            trimmed: BTreeMap::new(),
            forwarders: BTreeMap::new(),
            waiting: WaitingAnswers::default(),
            heard: BTreeMap::new(),
            lost: BTreeSet::new(),
            last_entry_at: now,
            tick_proposed: false,
            follower_needs_time: false,
            raised: Level::FIRST,
            rotation: 0,
            authors: Authors::default(),
            takeovers: Takeovers::default(),
            handed_out: 0,
            late: Late::default(),
            refused: Refused::default(),
            passing: Passing::default(),
        }
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    /// Whether everything that was ever acknowledged is applied here.
    pub(super) fn serves(&self) -> bool {
        self.serves
    }

    /// Whether nothing hangs on the next tick. Nothing is due before `soon`.
    pub(super) fn is_calm(&self, machine: &Machine, soon: WallTime) -> bool {
        let is_due = machine.next_due().is_some_and(|at| at <= soon);
        self.serves && !is_due && !self.refused.is_all() && !self.passing.is_closed()
    }

    /// Whether there is something to hand out, to ask or to answer.
    pub(super) fn has_work(&self) -> bool {
        let has_ready =
            !self.ready.is_empty() || !self.hubs_ready.is_empty() || !self.outbox_ready.is_empty();
        has_ready || self.refused.is_over() || self.takeovers.has_ended() || self.passing.has_work()
    }

    /// Whether the first entry of the term is still to be proposed.
    pub(super) fn is_to_propose(&self) -> bool {
        !self.proposed
    }

    pub(super) fn note_proposed(&mut self, proposed: bool) {
        self.proposed = proposed;
    }

    /// The link to a member is lost. It will ask again for what it needs.
    pub(in crate::routing::ownership) fn on_peer_down(&mut self, peer: NodeId) {
        self.feeds.retain(|_, feed| feed.to != peer);
        self.hub_feeds.retain(|_, feed| feed.to != peer);
        self.ready.extend(self.late.on_peer_down(peer));
        self.takeovers.on_peer_down(peer);
        self.passing.on_peer_down(peer);
    }

    /// `shard` has a new leader. Everything that it has not confirmed is sent again.
    pub(in crate::routing::ownership) fn on_leads(&mut self, shard: ShardId) {
        self.outbox_next.remove(&shard);
        self.outbox_ready.insert(shard);
    }
}
