//! The state of a shard, and the function that applies entries to it.
//!
//! A shard has two roles:
//!
//! - As the home shard of sessions, it stores their records (`session_table`) and manages their
//!   connections and subscriptions (`session_lifecycle`).
//! - As the owner of topics (`topics`), it holds the messages, a queue for each subscribed session
//!   and for each gateway, the shared subscriptions and the retained messages.
//!
//! The first role drives the second through [`CrossShardOp`](super::CrossShardOp)s. Operations for
//! other shards go into an outbox, and those for this shard are applied within the same entry.

mod admin;
mod admission;
mod backlog;
mod context;
mod downtime;
mod expiry;
pub mod export;
pub(crate) mod inspect;
mod invariants;
pub(crate) mod locks;
mod persistence;
pub mod read;
mod recording;
mod restore;
mod resubscribe;
mod retained_delivery;
pub(crate) mod salvage;
mod session_lifecycle;
mod session_table;
mod stuck_messages;
mod topics;
mod unawaited;
mod view;

use super::admin::{AdminOpResult, AdminState};
use super::apply_result::{ApplyResult, CachedResponse, SideEffect};
use super::backlog::BacklogOp;
use super::clean_batch::CleanChange;
use super::connection_op::ConnectionOp;
use super::deadlines::{Deadlines, TimeoutAction};
use super::deduplication::{DedupTable, SequenceCheck};
use super::downtime::DowntimeLog;
use super::entry::{FencingToken, Op, PublishOp, QueueLimits, ShardEntry};
use super::late_wills::WillOp;
use super::outbox::ShardOutboxes;
use super::request_id::{GatewayId, RequestSender, SequenceStamp, UnloggedPublishId};
use super::retained_op::RetainedOp;
use super::shard_set::ShardSet;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, SessionId, ShardId};
use crate::base::limits::Limits;
use crate::base::time::{ClockOffset, WallTime};
use crate::event::SessionEnd;
use crate::membership::ShardMap;
use context::ShardContext;
pub(crate) use expiry::ExpiryCursor;
use session_lifecycle::{CrossShardRouter, SessionLifecycle};
use session_table::SessionTable;
use topics::TopicState;

/// The deterministic state machine of one shard.
#[derive(Clone, Debug)]
pub struct ShardState {
    context: ShardContext,
    streams: DedupTable,
    sessions: SessionTable,
    topics: TopicState,
    outboxes: ShardOutboxes,
    admin: AdminState,
    /// The destination shards for which the entry being applied has added operations to the outbox.
    dirty_outboxes: ShardSet,
}

impl ShardState {
    /// Creates the empty state of one shard of `placement`. Default limits apply until the first
    /// [`Op::Boot`] or [`Op::Lead`].
    pub fn new(shard: ShardId, placement: ShardMap) -> Self {
        let limits = QueueLimits::from(&Limits::default());
        ShardState {
            streams: DedupTable::default(),
            sessions: SessionTable::new(SessionId::first_of(shard)),
            topics: TopicState::new(),
            outboxes: ShardOutboxes::default(),
            admin: AdminState::default(),
            dirty_outboxes: ShardSet::default(),
            context: ShardContext {
                shard,
                placement,
                limits,
                level: FeatureLevel::default(),
                time: WallTime::default(),
                clock: ClockOffset::default(),
                downtimes: DowntimeLog::default(),
                deadlines: Deadlines::default(),
            },
        }
    }

    /// Creates the empty state of a standalone node's only shard.
    pub fn standalone() -> Self {
        ShardState::new(ShardId(0), standalone_placement())
    }

    /// Applies one committed entry, after processing the deadlines that have expired by the entry's
    /// time.
    ///
    /// An entry with a [`SequenceStamp`] is applied only if it has its producer's next sequence number. A
    /// duplicate returns the cached verdict and only advances time.
    pub fn apply(&mut self, entry: &ShardEntry, effects: &mut Vec<SideEffect>) -> ApplyResult {
        let last_entry_at = self.context.time;
        // Shard time never goes back, although a new leader's clock may lag.
        self.context.time = last_entry_at.max(entry.at);
        // Raise the feature level if the operation needs it. This is safe because an operation is
        // proposed only once all replicas support its level.
        self.raise_level(&entry.op, effects);
        let verdict = match entry.stamp {
            None => self.apply_unstamped(&entry.op, last_entry_at, effects),
            Some(stamp) => self.apply_stamped(stamp, &entry.op, last_entry_at, effects),
        };
        self.topics.messages.seal_excess(self.context.shard, self.context.level);
        if !self.dirty_outboxes.is_empty() {
            let dirty = std::mem::take(&mut self.dirty_outboxes);
            effects.extend(dirty.iter().map(|to| SideEffect::Forward { to }));
        }
        verdict
    }

    fn raise_level(&mut self, op: &Op, effects: &mut Vec<SideEffect>) {
        let before = self.context.level;
        self.context.level = before.max(op.level());
        let is_federated = matches!(op, Op::Backlog(op) if **op == BacklogOp::ForgoGroupQueues);
        if before < FeatureLevel::GROUP_QUEUES
            && self.context.level >= FeatureLevel::GROUP_QUEUES
            && !is_federated
        {
            self.topics.dispatcher(&self.context.limits, effects).enable();
        }
        if before < FeatureLevel::MEMBER_WINDOWS && self.context.level >= FeatureLevel::MEMBER_WINDOWS {
            self.topics.shared.divide_windows(self.context.placement);
        }
        if before < FeatureLevel::QOS0_FOR_ALL_QUEUES
            && self.context.level >= FeatureLevel::QOS0_FOR_ALL_QUEUES
        {
            self.topics.shared.queues_for_qos0_groups = true;
            self.topics.dispatcher(&self.context.limits, effects).refill_all();
        }
        self.topics.shared.locks_backlogs = self.context.level >= FeatureLevel::LOCKED_QUEUES;
    }

    fn apply_unstamped(
        &mut self,
        op: &Op,
        last_entry_at: WallTime,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        // Close lost connections before processing deadlines. Their session expiry and will delay
        // start in the past, so they may already be due.
        match op {
            Op::Boot(limits) => {
                self.context.limits = *limits;
                self.lifecycle(effects).close_all(last_entry_at, |_| true);
            }
            Op::Lead(limits) => {
                self.context.limits = *limits;
                self.topics.dispatcher(limits, effects).refill_all();
            }
            Op::GatewayLost(gateway) => self.drop_gateway(*gateway, last_entry_at, effects),
            _ => {}
        }
        self.process_deadlines(effects);
        self.execute(None, op, effects)
    }

    fn apply_stamped(
        &mut self,
        stamp: SequenceStamp,
        op: &Op,
        last_entry_at: WallTime,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        let check = self.streams.check_sequence(stamp);
        if let SequenceCheck::First(gateway) = check {
            self.drop_older_gateways(gateway, last_entry_at, effects);
        }
        self.process_deadlines(effects);
        if let SequenceCheck::Skip(verdict) = check {
            marker!(RequestSkipped);
            return verdict;
        }
        let verdict = self.execute(Some(stamp.producer), op, effects);
        self.date_request(stamp.producer, op, &verdict);
        let awaits = self.required_confirmations(op);
        // The verdict is replicated state, so that any later leader answers a resent request the same way.
        self.streams.applied(stamp, CachedResponse { verdict: verdict.clone(), awaits });
        verdict
    }

    /// Executes `op` for its sender `producer`, which is `None` if the shard's leader or a
    /// standalone node created the entry itself.
    fn execute(
        &mut self,
        producer: Option<RequestSender>,
        op: &Op,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        if !may_request(producer, op) {
            return ApplyResult::UnknownProducer;
        }
        let gateway = producer.and_then(RequestSender::gateway).unwrap_or_default();
        match op {
            Op::Boot(_) | Op::Lead(_) | Op::GatewayLost(_) | Op::Level(_) => ApplyResult::Applied,
            Op::Tick => {
                self.topics.retired.release_step(&mut self.topics.messages, effects);
                ApplyResult::Applied
            }
            Op::Attach(_) | Op::AttachAs { .. } if self.is_restoring() => {
                ApplyResult::Admin(AdminOpResult::Restoring)
            }
            Op::Attach(attach) => self.lifecycle(effects).attach(attach, None, gateway),
            Op::AttachAs { claim, attach } => self.lifecycle(effects).attach(attach, Some(claim), gateway),
            Op::Detach(detach) => self.lifecycle(effects).detach(detach),
            Op::Subscribe { session, subscription_id, filters }
                if !self.context.is_home_of(session.session_id) =>
            {
                self.resubscribe(*session, *subscription_id, filters, effects)
            }
            Op::Subscribe { session, subscription_id, filters } => {
                self.lifecycle(effects).subscribe(*session, *subscription_id, filters)
            }
            Op::Unsubscribe { session, filters } => self.lifecycle(effects).unsubscribe(*session, filters),
            Op::SetReadRules { session, rules, is_joining } => {
                self.lifecycle(effects).set_read_rules(*session, rules.as_ref(), *is_joining)
            }
            Op::Adopt { client_id, user, expiry_s, moved } => {
                let level = self.context.level;
                self.lifecycle(effects).import(client_id, user, *expiry_s, moved, level)
            }
            Op::Own { session, user } if self.sessions.is_current(*session) => {
                self.sessions.set_owner_if_none(session.session_id, user);
                ApplyResult::Applied
            }
            Op::Touch { shard, .. } if shard.0 >= self.context.placement.shards() => ApplyResult::Fenced,
            Op::Touch { session, shard } => match self.sessions.current(*session) {
                Some(record) => {
                    record.touched.insert(*shard);
                    ApplyResult::Touched
                }
                None => ApplyResult::Fenced,
            },
            Op::Publish(publish) => self.publish(publish, None, effects),
            Op::RetryUnlogged { publish, unlogged_id: id } => self.publish(publish, Some(*id), effects),
            Op::Report(message) => self.topics.publish_sys(message, &mut self.context, effects),
            Op::Release { session, id } if self.admit(*session) => ApplyResult::Released {
                known: self.topics.session_states.release_inbound(session.session_id, *id),
            },
            Op::AskTaken { session, id } if self.admit(*session) => ApplyResult::Released {
                known: self.topics.session_states.has_inbound(session.session_id, *id),
            },
            Op::Progress { session, steps } if self.admit(*session) => {
                self.topics.record_progress(session.session_id, steps, &self.context.limits, effects);
                ApplyResult::Applied
            }
            Op::Own { .. } | Op::Release { .. } | Op::AskTaken { .. } | Op::Progress { .. } => {
                ApplyResult::Fenced
            }
            Op::SubscribeClean { filter, retained, tag } => {
                let retained_tag = retained.then_some(*tag);
                self.topics.subscribe_gateway(gateway, filter, retained_tag, &self.context, effects).into()
            }
            Op::CleanBatch(changes) => {
                let results = changes.iter().filter_map(|change| match change {
                    CleanChange::Subscribe { filter, retained, tag } => {
                        let retained_tag = retained.then_some(*tag);
                        Some(self.topics.subscribe_gateway(
                            gateway,
                            filter,
                            retained_tag,
                            &self.context,
                            effects,
                        ))
                    }
                    CleanChange::Unsubscribe { filter } => {
                        self.topics.clean_queues.unsubscribe(gateway, filter);
                        None
                    }
                });
                ApplyResult::CleanBatch(results.collect())
            }
            Op::Retained(RetainedOp::Fetch { session, .. }) if !self.admit(*session) => ApplyResult::Fenced,
            Op::Retained(op) => self.topics.apply_retained_op(gateway, *op, &self.context, effects),
            Op::UnsubscribeClean { filter } => {
                self.topics.clean_queues.unsubscribe(gateway, filter);
                ApplyResult::Applied
            }
            Op::CleanProgress { upto } => {
                self.topics.clean_queues.acknowledge(gateway, *upto, &mut self.topics.messages);
                ApplyResult::Applied
            }
            Op::Peer(op) => {
                self.topics.apply_peer_op(op, &mut self.context, effects);
                ApplyResult::Applied
            }
            Op::StreamConfirmed { shard, upto } => {
                self.outboxes.confirm(*shard, *upto);
                ApplyResult::Applied
            }
            Op::Admin(op) => ApplyResult::Admin(self.apply_admin(producer, op, effects)),
            Op::ProgressBatch(batch) => {
                let mut fenced = Vec::new();
                for (session, steps) in batch {
                    if self.admit(*session) {
                        self.topics.record_progress(session.session_id, steps, &self.context.limits, effects);
                    } else {
                        fenced.push(*session);
                    }
                }
                if fenced.is_empty() { ApplyResult::Applied } else { ApplyResult::PartlyFenced(fenced) }
            }
            Op::Backlog(op) => {
                self.topics.apply_backlog_op(op, &self.context, effects);
                ApplyResult::Applied
            }
            Op::Will(op) => {
                self.apply_will_op(op);
                ApplyResult::Applied
            }
            Op::Suspension(op) => {
                for session in self.topics.session_states.apply_suspension(op) {
                    effects.push(SideEffect::Ready(session));
                    self.topics.dispatcher(&self.context.limits, effects).refill(session);
                }
                ApplyResult::Applied
            }
            Op::Connection(op) => {
                self.apply_connection_op(op, effects);
                ApplyResult::Applied
            }
            Op::Downtime(op) => {
                self.apply_downtime_op(*op, effects);
                ApplyResult::Applied
            }
            Op::Clock(offset) => {
                self.context.clock = *offset;
                ApplyResult::Applied
            }
        }
    }

    fn apply_connection_op(&mut self, op: &ConnectionOp, effects: &mut Vec<SideEffect>) {
        match op {
            ConnectionOp::Connected { session, info, details, announced_at } => {
                self.lifecycle(effects).announce_connect(*session, info, details, *announced_at);
            }
            ConnectionOp::Closed { session, reason } => {
                if self.sessions.is_current(*session) {
                    self.lifecycle(effects).announce_close(session.session_id, reason);
                }
            }
            ConnectionOp::Stuck { session, position } => self.topics.on_stuck(*session, *position),
            ConnectionOp::Skip { session, position } => {
                self.topics.skip(*session, *position, &self.context.limits, effects);
            }
        }
    }

    /// Borrows the parts of the state that session operations change.
    fn lifecycle<'a>(&'a mut self, effects: &'a mut Vec<SideEffect>) -> SessionLifecycle<'a> {
        let ShardState { context, sessions, topics, outboxes, dirty_outboxes, admin, .. } = self;
        SessionLifecycle {
            sessions,
            admin,
            router: CrossShardRouter { context, topics, outboxes, dirty_outboxes, effects },
        }
    }

    /// Checks that a connection has not been superseded, and records its epoch. The session's home
    /// shard sees every connect and session end. Other shards learn of a new epoch from the home
    /// shard or from the connection's own requests, whichever arrives first.
    fn admit(&mut self, session: FencingToken) -> bool {
        if self.context.is_home_of(session.session_id) {
            self.sessions.is_current(session)
        } else {
            self.topics.session_states.admit(session)
        }
    }

    fn publish(
        &mut self,
        publish: &PublishOp,
        unlogged_id: Option<UnloggedPublishId>,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        if !self.admit(publish.session) {
            return ApplyResult::Fenced;
        }
        let verdict = self.topics.publish(publish, unlogged_id, &mut self.context, effects);
        // The home shard must know which shards hold the session's QoS 2 packet identifiers. An
        // earlier `Op::Touch` registers any other shard; the home shard registers itself here.
        if publish.inbound.is_some()
            && matches!(verdict, ApplyResult::Accepted { .. })
            && let Some(record) = self.sessions.get_mut(publish.session.session_id)
        {
            record.touched.insert(self.context.shard);
        }
        verdict
    }

    fn process_deadlines(&mut self, effects: &mut Vec<SideEffect>) {
        while let Some(timeout) = self.context.deadlines.pop_expired(self.context.time) {
            match timeout {
                TimeoutAction::Will(session) => self.lifecycle(effects).send_will(session),
                TimeoutAction::Session(session) => self.lifecycle(effects).end(session, SessionEnd::Expired),
                TimeoutAction::Retained(topic, offset) => {
                    self.topics.expire_retained(&topic, offset, &mut self.context, effects);
                }
                TimeoutAction::Tombstone(session) => self.topics.session_states.remove_tombstone(session),
            }
        }
    }

    /// Removes the state held for the gateway ID `lost` and for the IDs that its node used before a
    /// restart or lost lease: disconnects their sessions, and removes their clean-session queues
    /// and request streams. Sessions whose home is another shard are disconnected by that shard.
    fn drop_gateway(&mut self, lost: GatewayId, last_entry_at: WallTime, effects: &mut Vec<SideEffect>) {
        self.lifecycle(effects).close_all(last_entry_at, |gateway| gateway.is_covered_by(lost));
        self.topics.clean_queues.remove_gateway(lost, &mut self.topics.messages);
        self.sessions.will_times.remove_gateway(lost);
        self.streams.drop_gateway(lost);
        self.topics.cursors.remove_gateway(lost);
    }

    /// Drops the state held under a node's earlier gateway IDs when `newer` appears. A node has one
    /// gateway at a time, but takes a higher ID after each restart or lost lease, so the shard may
    /// still hold sessions, clean-session queues and streams under the earlier IDs.
    fn drop_older_gateways(
        &mut self,
        newer: GatewayId,
        last_entry_at: WallTime,
        effects: &mut Vec<SideEffect>,
    ) {
        let connected = self.sessions.records().values().filter_map(|record| record.gateway);
        let known = connected
            .chain(self.topics.clean_queues.by_gateway().keys().copied())
            .chain(self.streams.gateways());
        let newest = known.filter(|gateway| gateway.is_covered_by(newer)).max();
        if let Some(newest) = newest {
            self.drop_gateway(newest, last_entry_at, effects);
        }
    }

    /// The outbox sequence numbers that other shards must confirm before the response to `op` may
    /// be sent.
    ///
    /// SUBSCRIBE and UNSUBSCRIBE wait for all pending operations for the shards of their filters,
    /// including those of earlier requests. Otherwise UNSUBACK could be sent before the route is
    /// removed.
    ///
    /// CONNECT waits for the client's pending wills. Otherwise an earlier "offline" will could
    /// overwrite a retained "online" message that the client publishes after reconnecting.
    fn required_confirmations(&self, op: &Op) -> Vec<(ShardId, u64)> {
        let shards = match op {
            Op::Subscribe { filters, .. } => {
                self.context.shards_of_all(filters.iter().map(|(filter, _)| filter))
            }
            Op::Unsubscribe { filters, .. } => self.context.shards_of_all(filters.iter()),
            Op::Attach(attach) | Op::AttachAs { attach, .. } => {
                return self.outboxes.wills_of(&attach.client_id);
            }
            _ => return Vec::new(),
        };
        let last = |shard| self.outboxes.last_unconfirmed(shard).map(|last| (shard, last));
        shards.iter().filter_map(last).collect()
    }

    /// The lowest boot epoch of `node` whose gateways this shard does not suspect.
    pub(crate) fn alive_from(&self, node: NodeId) -> u64 {
        self.topics.session_states.suspensions.alive_from(node)
    }

    /// Whether no leader may push the session's queue, because its gateway is or was suspected.
    pub(crate) fn is_suspended(&self, session: SessionId) -> bool {
        self.topics.session_states.suspensions.contains(session)
    }

    pub(crate) fn suspended_sessions(&self) -> impl Iterator<Item = SessionId> {
        self.topics.session_states.suspensions.pushed_end.iter().map(|(session, _)| *session)
    }

    /// Whether a connection has a retained will message, so that the leader must log when gateways were
    /// alive.
    pub(crate) fn dates_wills(&self) -> bool {
        self.context.level >= FeatureLevel::LATE_WILLS && self.sessions.has_retained_wills()
    }

    /// The latest logged time at which `gateway` was alive.
    pub(crate) fn alive_at(&self, gateway: GatewayId) -> Option<WallTime> {
        self.sessions.will_times.alive_at.get(&gateway).copied()
    }

    /// Records the times that decide whether a [late will](crate::shard::late_wills) is superseded.
    fn apply_will_op(&mut self, op: &WillOp) {
        match op {
            WillOp::Closed { session, at, is_gateway_lost } => {
                let record = self.sessions.current(*session);
                if record.is_some_and(|record| record.gateway.is_some() && record.has_retained_will()) {
                    self.sessions.will_times.on_closed(session.session_id, *at, *is_gateway_lost);
                }
            }
            WillOp::GatewaysAlive(times) => {
                // An earlier entry may have dropped a gateway since the leader listed it.
                for (gateway, at) in times {
                    if self.streams.last_sequence(RequestSender::Gateway(*gateway)) > 0 {
                        self.sessions.will_times.on_alive(*gateway, *at);
                    }
                }
            }
        }
    }

    /// Records the time of a gateway's request, if it has registered a retained will message or written a
    /// retained message. A standalone node sends no requests, and its will messages are never late.
    fn date_request(&mut self, producer: RequestSender, op: &Op, verdict: &ApplyResult) {
        let RequestSender::Gateway(gateway) = producer else { return };
        if self.context.level < FeatureLevel::LATE_WILLS {
            return;
        }
        match verdict {
            // The gateway is alive now, so retained publishes from before this CONNECT cannot supersede its
            // will message.
            ApplyResult::Attached { .. } if self.dates_wills() => {
                self.sessions.will_times.on_alive(gateway, self.context.time);
            }
            ApplyResult::Accepted { .. } => {
                if let Some(publish) = op.publish().filter(|publish| publish.message.retain)
                    && !self.context.is_copy(&publish.message)
                {
                    self.topics.retained.date_write(&publish.message, self.context.time);
                }
            }
            _ => {}
        }
    }
}

/// The placement of a cluster of one node with one shard.
fn standalone_placement() -> ShardMap {
    ShardMap::new(1)
}

/// Whether the sender `producer` may request `op`. Gateways request client operations, and other
/// shards request operations for their sessions. `None` is the shard's own leader, which requests
/// maintenance operations, or a standalone node, which also requests client operations.
fn may_request(producer: Option<RequestSender>, op: &Op) -> bool {
    match op {
        Op::Boot(_) | Op::Lead(_) | Op::GatewayLost(_) | Op::StreamConfirmed { .. } => producer.is_none(),
        Op::Tick | Op::Level(_) | Op::Clock(_) | Op::Adopt { .. } | Op::Backlog(_) => producer.is_none(),
        Op::SubscribeClean { .. }
        | Op::UnsubscribeClean { .. }
        | Op::CleanBatch(_)
        | Op::CleanProgress { .. }
        | Op::RetryUnlogged { .. } => {
            matches!(producer, Some(RequestSender::Gateway(_)))
        }
        Op::Will(WillOp::GatewaysAlive(_)) | Op::Suspension(_) | Op::Downtime(_) => producer.is_none(),
        Op::Will(WillOp::Closed { .. }) => matches!(producer, Some(RequestSender::Gateway(_))),
        Op::Peer(_) => matches!(producer, Some(RequestSender::Shard(_))),
        Op::Attach(_)
        | Op::AttachAs { .. }
        | Op::Own { .. }
        | Op::Report(_)
        | Op::Detach(_)
        | Op::Publish(_)
        | Op::Release { .. }
        | Op::AskTaken { .. }
        | Op::Subscribe { .. }
        | Op::Unsubscribe { .. }
        | Op::Progress { .. }
        | Op::SetReadRules { .. }
        | Op::Admin(_)
        | Op::Connection(_)
        | Op::Retained(_)
        | Op::ProgressBatch(_)
        | Op::Touch { .. } => !matches!(producer, Some(RequestSender::Shard(_))),
    }
}
