//! The leader-only work of a shard: answering requests, pushing queues to gateways, forwarding the
//! outbox to other shards, and tracking gateway leases.

mod audit;
mod backpressure;
mod drain;
mod outbox;
mod pending_answers;
mod pending_requests;
mod push;
mod qos0;
mod recent_attaches;
mod reconnect_buffer;
mod recorded_filters;
mod request;
mod suspicion;
mod takeover;
mod timers;
mod unlogged_publish;

use super::clock::ClockReading;
use super::entry_cache::EntryCache;
use super::leader_table::LeaderTable;
use super::peer::frame::Frames;
use super::unlogged_publish::UnloggedTracker;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{LogIndex, NodeId, ShardId, Term};
use crate::base::time::{ClockOffset, Instant, WallTime};
use crate::gateway::LoopTurn;
use crate::shard::{GatewayId, PublisherFencing, ShardState};
use crate::topic::TopicFilter;
use backpressure::{RefusedRequests, ThrottledResponse};
use drain::DrainProgress;
use outbox::OutboxStreams;
use pending_answers::DelayedResponses;
use pending_requests::PendingRequests;
use push::PushCursors;
use recent_attaches::RecentAttaches;
use reconnect_buffer::ReconnectBuffer;
pub(super) use request::{GatewayRequest, propose};
use std::collections::{BTreeMap, BTreeSet};
use suspicion::PendingSuspensions;
use takeover::PendingTakeovers;
pub(super) use takeover::SessionQuery;
pub(super) use unlogged_publish::UnloggedBatch;

/// The parts of its node that a replica may use.
pub(super) struct NodeContext<'a> {
    pub(super) turn: &'a mut LoopTurn,
    pub(super) leaders: &'a LeaderTable,
    /// This node and all connected peers.
    pub(super) linked: &'a [NodeId],
    pub(super) out: &'a mut Frames,
}

/// A [`NodeContext`] with the applied state and the clock of the shard that the node leads.
pub(super) struct LeaderContext<'a> {
    state: &'a ShardState,
    clock: ClockReading,
    turn: &'a mut LoopTurn,
    leaders: &'a LeaderTable,
    linked: &'a [NodeId],
    out: &'a mut Frames,
}

impl NodeContext<'_> {
    /// `time` is the current shard time.
    pub(super) fn for_leader<'a>(&'a mut self, state: &'a ShardState, time: WallTime) -> LeaderContext<'a> {
        let NodeContext { turn, leaders, linked, out } = self;
        LeaderContext { state, clock: ClockReading { time, now: turn.now() }, turn, leaders, linked, out }
    }
}

/// The volatile state of a shard's leader. It starts empty in each term, because everything durable
/// is in the replicated shard state.
#[derive(Debug, Default)]
pub(super) struct ShardLeader {
    shard: ShardId,
    term: Term,
    since: Instant,
    proposed: bool,
    serves: bool,
    pub(super) pushes: PushCursors,
    outboxes: OutboxStreams,
    waiting: DelayedResponses,
    /// The publish answers that are delayed as backpressure, by the gateway whose queue is congested.
    throttled: BTreeMap<GatewayId, Vec<ThrottledResponse>>,
    last_seen: BTreeMap<GatewayId, Instant>,
    liveness_logged_at: Instant,
    lost: BTreeSet<GatewayId>,
    suspicions: PendingSuspensions,
    last_entry_at: Instant,
    tick_proposed: bool,
    /// A periodic entry whose sync is deferred, and when it was proposed.
    deferred_periodic: Option<(LogIndex, Instant)>,
    /// Whether a follower has reconnected since the last [`Op::Tick`](crate::shard::Op::Tick).
    follower_needs_time: bool,
    /// The highest feature level that this leader has proposed for the shard.
    raised: FeatureLevel,
    /// The offset of the system clock that this leader has last proposed.
    system_clock: Option<ClockOffset>,
    rotation: u64,
    /// The latest connection of each recent publisher. Publishes that bypass the log, such as QoS 0
    /// without RETAIN, are rejected if they come from an earlier connection.
    publisher_fencing: PublisherFencing,
    pub(super) takeovers: PendingTakeovers,
    recent_attaches: RecentAttaches,
    /// The number of QoS 0 messages sent or buffered in this term.
    qos0_sent: u64,
    /// QoS 0 messages buffered for sessions whose new connection is not ready yet.
    reconnect_buffer: ReconnectBuffer,
    /// Set while a leadership transfer waits for the QoS 0 messages in flight.
    drain: Option<DrainProgress>,
    /// The filters of the recording subscriptions that this leader has last announced.
    recorded_filters: Option<Vec<TopicFilter>>,
    refused: RefusedRequests,
    pending: PendingRequests,
    /// The publishes that this leader has proposed.
    pub(super) decoded: EntryCache,
    /// The state of unlogged QoS 1 and 2 publishes.
    unlogged: UnloggedTracker,
}

impl ShardLeader {
    pub(super) fn new(shard: ShardId, term: Term, now: Instant) -> Self {
        ShardLeader { shard, term, since: now, last_entry_at: now, ..ShardLeader::default() }
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    /// Whether this leader is ready to handle requests. It is ready once it has applied the first
    /// entry of its term, and therefore every entry that earlier leaders committed, and once the shard has
    /// reached [`FeatureLevel::OLDEST_SERVED`].
    pub(super) fn serves(&self) -> bool {
        self.serves
    }

    /// Whether the next tick can be skipped: the leader is accepting all requests, and no shard
    /// timer expires by the time `soon`.
    pub(super) fn is_idle(&self, state: &ShardState, soon: WallTime) -> bool {
        let is_due = state.next_deadline().is_some_and(|at| at <= soon);
        self.serves && !is_due && !self.refused.is_all() && !self.unlogged.is_closed()
    }

    /// Whether the leader has frames to send.
    pub(super) fn has_work(&self) -> bool {
        let has_ready = self.pushes.has_work() || self.outboxes.has_work();
        has_ready || self.refused.is_over() || self.takeovers.has_ended() || self.unlogged.has_work()
    }

    /// Whether the shard has reached [`FeatureLevel::OLDEST_SERVED`], or this leader has proposed that level.
    pub(super) fn has_proposed_rise(&self, state: &ShardState) -> bool {
        state.level().max(self.raised) >= FeatureLevel::OLDEST_SERVED
    }

    /// Whether the first entry of the term is still to be proposed.
    pub(super) fn needs_first_entry(&self) -> bool {
        !self.proposed
    }

    pub(super) fn note_proposed(&mut self, proposed: bool) {
        self.proposed = proposed;
    }

    /// Handles the loss of the link to `peer`. The peer requests its queues again after
    /// reconnecting.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.pushes.on_peer_down(peer);
        self.suspicions.is_stale = true;
        self.pushes.schedule(self.reconnect_buffer.on_peer_down(peer));
        self.takeovers.on_peer_down(peer);
        self.drain.iter_mut().for_each(|drain| drain.on_peer_down(peer));
        self.unlogged.on_peer_down(peer);
    }

    /// Handles a leader change in another shard.
    pub(super) fn on_leader_announced(&mut self, shard: ShardId) {
        self.outboxes.on_leader_announced(shard);
    }
}
