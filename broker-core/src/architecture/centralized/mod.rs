//! The `centralized` architecture: a standalone node with a single shard.
//!
//! The node holds all sessions and handles all publishes. A publish is acknowledged once its log
//! entry is on the local disk, or immediately if no durable state depends on it. Data on that disk
//! survives a crash.

mod admin;
pub(super) mod admission;
mod architecture_impl;
mod attach;
mod backlog;
mod migration;

use crate::api::{Durability, Output, TimerKind};
use crate::architecture::backlog_budget::BacklogGauge;
use crate::architecture::disk_quota::DiskQuota;
use crate::architecture::effects::{CommitAction, SubscribeTarget, UnsubscribeTarget};
use crate::architecture::expiry_search::ExpiredMessageSweep;
use crate::architecture::local_retained::LocalRetainedCursors;
use crate::architecture::segment_files::SegmentFiles;
use crate::architecture::snapshot_encoder::SnapshotEncoder;
use crate::architecture::snapshot_policy::SnapshotPolicy;
use crate::architecture::startup_clock::StartupClockReading;
use crate::architecture::{SHARD, effects};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, Lsn, PacketId};
use crate::base::time::{ClockOffset, Duration, Instant};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::gateway::inbound::ResponseCodes;
use crate::gateway::{ClientIntent, Gateway};
use crate::message::Message;
use crate::probe::ProbeEvent;
use crate::replication::{CommitProof, Receipt, StandaloneLog};
use crate::shard::admin::AdminOp;
use crate::shard::backlog::BacklogOp;
use crate::shard::deadlines::ALIVE_INTERVAL;
use crate::shard::downtime::DowntimeOp;
use crate::shard::retained_op::RetainedOp;
use crate::shard::{
    ApplyResult, FencingToken, Op, PublishOp, QueueLimits, ReadRules, ShardEntry, ShardState, SideEffect,
};
use crate::topic::TopicFilter;
use admission::DISK_FULL;
use attach::PendingWills;
use std::collections::VecDeque;
use std::rc::Rc;

/// How often a no-op entry records that the node is still running, while a connected client has a
/// session expiry or will delay. Recovery assumes that a crash happened within `ALIVE_INTERVAL` of
/// the last entry, so this period must be shorter.
const ALIVE_PERIOD: Duration = Duration::from_secs(4);

/// The state that a standalone node has recovered from its disk.
pub(crate) struct StandaloneState {
    /// The shard state.
    pub state: ShardState,
    /// The last WAL record applied to the state.
    pub last: Lsn,
    /// The size in bytes of the WAL records after the snapshot.
    pub log_bytes: u64,
    /// The size of the snapshot in bytes.
    pub snapshot_bytes: u64,
}

/// The [`Architecture`](super::Architecture) of a standalone node.
pub struct CentralizedNode {
    /// The highest feature level that this build supports.
    max_level: FeatureLevel,
    group: StandaloneLog<CommitAction>,
    /// The last WAL record found on disk at startup.
    opened_at: Lsn,
    state: ShardState,
    effects: Vec<SideEffect>,
    /// The wall-clock offset most recently proposed to the log.
    clock: ClockOffset,
    /// `None` until the wall clock has been read.
    startup_clock: Option<StartupClockReading>,
    /// A round-robin counter that picks the receiving member of a shared subscription, for messages
    /// that bypass the log.
    rotation: u64,
    last_entry_at: Instant,
    /// The entry of the last deferred publish.
    last_deferred: Lsn,
    tick_proposed: bool,
    /// The number of SUBSCRIBE entries that are not committed yet.
    pending_subscribes: u32,
    /// The number of `$SYS` statistics entries that are not committed yet.
    reports_pending: u32,
    snapshots: SnapshotPolicy,
    /// The last record included in the last snapshot.
    snapshot_upto: Lsn,
    /// The snapshot that is being encoded, if any.
    encoding: Option<SnapshotEncoder>,
    disk_quota: DiskQuota,
    segment_files: SegmentFiles,
    expiry_search: ExpiredMessageSweep,
    backlog_gauge: BacklogGauge,
    /// The last connection that was closed because a publish had to be refused. Its later publishes
    /// are ignored too.
    cut_off: Option<ConnId>,
    pending_wills: PendingWills,
    local_retained: LocalRetainedCursors,
    /// The requests for retained messages. They wait for the timer, so that no turn runs a cursor to its end.
    retained_requests: VecDeque<(ConnId, RetainedOp)>,
    admin: admin::AdminRequests,
    /// The changed memberships in shared subscriptions. `None` unless they are being recorded.
    member_changes: Option<Vec<migration::GroupMemberChange>>,
}

impl CentralizedNode {
    /// Creates the node from the recovered state, as a build whose highest feature level is `max_level`.
    pub(crate) fn new(
        max_level: FeatureLevel,
        opened: StandaloneState,
        durability: Durability,
        snapshot_log_bytes: u64,
        now: Instant,
    ) -> Self {
        CentralizedNode {
            max_level,
            group: StandaloneLog::new(durability, opened.last, opened.log_bytes, now),
            opened_at: opened.last,
            clock: opened.state.clock(),
            startup_clock: None,
            state: opened.state,
            effects: Vec::new(),
            rotation: 0,
            last_entry_at: now,
            last_deferred: Lsn(0),
            tick_proposed: false,
            pending_subscribes: 0,
            reports_pending: 0,
            snapshots: SnapshotPolicy::new(snapshot_log_bytes, opened.snapshot_bytes),
            snapshot_upto: Lsn(0),
            encoding: None,
            disk_quota: DiskQuota::default(),
            segment_files: SegmentFiles::default(),
            expiry_search: ExpiredMessageSweep::default(),
            backlog_gauge: BacklogGauge::default(),
            cut_off: None,
            pending_wills: PendingWills::default(),
            local_retained: LocalRetainedCursors::default(),
            retained_requests: VecDeque::new(),
            admin: admin::AdminRequests::default(),
            member_changes: None,
        }
    }

    /// Appends the log entry that marks a process start, which ends the previous process's
    /// connections and applies `limits`. Also raises the feature level to this build's highest,
    /// since there are no peers to stay compatible with.
    pub(crate) fn boot(&mut self, limits: QueueLimits, gateway: &mut Gateway) {
        self.propose(gateway, Op::Boot(limits), CommitAction::Silent, true);
        if self.admin.is_federated && self.state.level() < FeatureLevel::GROUP_QUEUES {
            self.propose(
                gateway,
                Op::Backlog(Box::new(BacklogOp::ForgoGroupQueues)),
                CommitAction::Silent,
                true,
            );
        }
        if self.state.level() < self.max_level {
            self.propose(gateway, Op::Level(self.max_level), CommitAction::Silent, true);
        }
        // An outage without any message that can expire still explains a correction after the next one.
        if self.opened_at > Lsn(0) {
            self.propose(gateway, Op::Downtime(DowntimeOp::Resume), CommitAction::Silent, true);
        }
        gateway.turn().annotator.level = self.max_level;
    }

    /// Returns the shard state, with all committed entries applied.
    pub(crate) fn shard_state(&self) -> &ShardState {
        &self.state
    }

    /// Handles a client's request.
    pub(crate) fn on_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway) {
        match intent {
            ClientIntent::Publish { conn, session, durable, receipt, inbound, message } => {
                let inbound = inbound.filter(|_| durable);
                self.on_publish(conn, session, receipt, inbound, message, gateway);
            }
            ClientIntent::Answer { receipt, reason, unless_taken } => {
                self.answer_in_order(receipt, reason, unless_taken, gateway);
            }
            ClientIntent::Attach { receipt, attach, .. } if !self.may_attach(&attach) => {
                gateway.refuse_for_disk_space(receipt.conn());
                gateway.abandon_attach(&attach.client_id);
            }
            ClientIntent::Attach { receipt, claim, attach } => {
                let exists = self.state.session_of(&attach.client_id).is_some();
                if exists || !gateway.shed_unknown_session(receipt.conn(), &attach) {
                    self.on_attach(receipt, claim, attach, gateway);
                }
            }
            ClientIntent::Release { session, receipt, id } => {
                gateway.add_uncommitted(receipt.conn());
                // PUBCOMP waits for the entry. The client may then reuse the identifier, and if a crash lost
                // the release, its next message would count as a duplicate.
                self.propose(gateway, Op::Release { session, id }, CommitAction::Release { receipt }, true);
            }
            ClientIntent::Subscribe { session, durable, receipt, subscription_id, filters } => {
                self.on_subscribe(session, durable, receipt, subscription_id, filters, gateway);
            }
            ClientIntent::Unsubscribe { session, durable, receipt, filters } => {
                self.on_unsubscribe(session, durable, receipt, filters, gateway);
            }
            ClientIntent::Progress { session, receipt, steps, .. } => {
                let urgent = receipt.is_some();
                let on_commit = CommitAction::Progress { session: session.session_id, receipt };
                self.propose(gateway, Op::Progress { session, steps }, on_commit, urgent);
            }
            ClientIntent::Detach { receipt, detach } => {
                self.end_connection(receipt, detach, gateway);
            }
            ClientIntent::Retained { conn, op: op @ RetainedOp::CloseClean { .. }, .. } => {
                self.serve_retained(conn, op, gateway);
            }
            ClientIntent::Retained { conn, op, .. } => self.retained_requests.push_back((conn, op)),
            ClientIntent::Report { op, .. } => {
                self.propose(gateway, Op::Connection(op), CommitAction::Silent, false);
            }
            ClientIntent::ForgetExchanges { session, releases_too } => {
                let op = AdminOp::ForgetExchanges { session: session.session_id, releases_too };
                self.propose(gateway, Op::Admin(Box::new(op)), CommitAction::Silent, true);
            }
            ClientIntent::ReadRules { session, permissions, is_joining, .. } => {
                let (id, rules) = (session.session_id, ReadRules::of(&permissions));
                let is_needed = is_joining
                    || self.state.is_group_member(id)
                    || (self.state.keeps_read_rules(id) && rules.as_ref() != self.state.read_rules(id));
                if is_needed {
                    let op = Op::SetReadRules { session, rules, is_joining };
                    self.propose(gateway, op, CommitAction::Silent, true);
                }
            }
        }
    }

    fn serve_retained(&mut self, conn: ConnId, op: RetainedOp, gateway: &mut Gateway) {
        match op {
            RetainedOp::Fetch { .. } => {
                self.propose(gateway, Op::Retained(op), CommitAction::Retained { conn }, true);
            }
            RetainedOp::FetchClean { tag } => self.local_retained.fetch(tag, &self.state, gateway),
            RetainedOp::CloseClean { tag } => self.local_retained.close(tag, gateway),
        }
    }

    /// If WAL writes are stalled, returns when to close the connections whose disconnect would
    /// start a session expiry or will delay timer. After a crash, recovery would assume that they
    /// closed at that time, so they must not stay open longer.
    fn stall_ends(&self) -> Option<Instant> {
        let stalled = self.group.stalled_since().filter(|_| self.state.timed_sessions().len() > 0)?;
        Some(stalled + ALIVE_INTERVAL)
    }

    /// Applies the committed entries and delivers their effects.
    pub(crate) fn advance(&mut self, gateway: &mut Gateway) {
        while let Some(commit) = self.group.next_commit() {
            let mut effects = std::mem::take(&mut self.effects);
            let verdict = commit.entry.map(|entry| {
                probe!(state: &self.state);
                let verdict = self.state.apply(&entry, &mut effects);
                count_variant!(&entry.op);
                probe!(ProbeEvent::applied(None, &entry, &verdict));
                probe!(state: &self.state);
                if let Some(changes) = &mut self.member_changes {
                    migration::record_member_changes(&entry.op, &effects, &self.state, changes);
                }
                verdict
            });
            self.local_retained.on_applied(&effects, &self.state, gateway);
            self.on_commit(commit.on_commit, verdict, commit.committed, &mut effects, gateway);
            self.effects = effects;
        }
        // With asynchronous durability, the deferred CONNECTs commit as soon as they are proposed,
        // so apply them too.
        if self.release_attaches(gateway) {
            self.advance(gateway);
        }
    }

    /// Ends the event-loop turn: emits the WAL write, starts or continues a snapshot if the log has
    /// grown enough, and sets the next deadline.
    pub(crate) fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        let alive = self.last_entry_at + ALIVE_PERIOD;
        let due = self.state.next_deadline().filter(|_| !self.tick_proposed);
        let due = due.map(|at| now + at.saturating_since(gateway.wall()));
        let log_bytes = self.new_log_bytes();
        if self.group.needs_urgent_sync() || self.snapshots.needs_record(log_bytes, &self.disk_quota, now) {
            self.propose(gateway, Op::Tick, CommitAction::Silent, true);
        }
        if let Some(write) = self.group.take_write(now) {
            gateway.output(Output::Persist { write: write.id, records: write.records, urgent: write.urgent });
        }
        let stall_ends = self.stall_ends().filter(|end| *end > now);
        if self.snapshots.is_due(self.new_log_bytes(), || self.state.size(), &self.disk_quota, now) {
            self.begin_snapshot(now, gateway.turn());
        }
        self.continue_snapshot(now, gateway.turn());
        let next_check = self.snapshots.next_check_at(&self.disk_quota, now);
        let piece = self.encoding.as_ref().map(SnapshotEncoder::next_at);
        let sweep = self.sweep_deadline(gateway);
        let batch = (!self.retained_requests.is_empty()).then_some(now);
        let next =
            [Some(alive), due, batch, stall_ends, next_check, piece, sweep].into_iter().flatten().min();
        gateway.timers().set(TimerKind::Expiry, next.unwrap_or(alive));
    }

    fn propose(&mut self, gateway: &Gateway, op: Op, on_commit: CommitAction, urgent: bool) {
        self.last_entry_at = gateway.now();
        self.group.propose(ShardEntry { at: gateway.wall(), stamp: None, op }, on_commit, urgent);
    }

    fn on_publish(
        &mut self,
        conn: ConnId,
        session: FencingToken,
        receipt: Option<Receipt>,
        inbound: Option<PacketId>,
        message: Rc<Message>,
        gateway: &mut Gateway,
    ) {
        // An uncommitted subscription may match, so log the message: a subscriber must receive
        // every publish that is acknowledged after its SUBACK.
        let wanted =
            message.is_queueable() && (self.pending_subscribes > 0 || self.state.must_queue(&message));
        if self.cut_off == Some(conn) {
            return;
        }
        let is_stored = message.retain || inbound.is_some() || wanted;
        if is_stored && !self.has_space_for_message(conn, &message, gateway) {
            let taken = inbound.map(|id| (session.session_id, id));
            return self.refuse_publish(conn, receipt, taken, &message, &DISK_FULL, gateway);
        }
        let may_overtake = !gateway.conns.has_nothing_to_overtake(conn);
        if may_overtake && gateway.conns.awaits_refusal(conn, &message) {
            return gateway.conns.hold_publish(conn, session, receipt, inbound, message);
        }
        if may_overtake && !gateway.keeps_order(conn, &message) {
            return;
        }
        // Without disk space, recorded QoS 0 still reaches the connected subscribers.
        let is_stored = is_stored
            || (self.state.is_recorded(&message.topic)
                && self.has_space_for_message(conn, &message, gateway));
        if is_stored {
            gateway.add_uncommitted(conn);
            let mut message = message;
            Rc::make_mut(&mut message).make_owned();
            self.mark_clean_subscriber(&mut message, gateway);
            let op = Op::Publish(PublishOp { session, inbound, message });
            self.propose(gateway, op, CommitAction::Publish { conn, receipt }, true);
        } else if may_overtake && gateway.conns.has_uncommitted(conn) {
            gateway.add_uncommitted(conn);
            self.group.propose_barrier(CommitAction::Qos0Publish { conn, receipt, message });
        } else {
            self.publish_qos0(receipt, self.group.at_once(), &message, gateway);
        }
    }

    /// Delivers a message that needs no log entry to the connected subscribers, and acknowledges
    /// it.
    fn publish_qos0(
        &mut self,
        receipt: Option<Receipt>,
        committed: CommitProof,
        message: &Rc<Message>,
        gateway: &mut Gateway,
    ) {
        self.rotation = self.rotation.wrapping_add(1);
        self.local_retained.before_publish(&message.topic, &self.state, gateway);
        let live = gateway.deliver_live(message, false);
        let matched = self.state.route_qos0(message, self.rotation, |effect| {
            if let SideEffect::Qos0Publish { session, message, retain, subscription_ids } = effect {
                gateway.deliver_qos0(session, &message, retain, &subscription_ids);
            }
        });
        if let Some(receipt) = receipt {
            gateway.confirm(receipt, committed, ResponseCodes::Reason(effects::accepted(live || matched)));
        }
    }

    /// Handles a committed entry: responds to the client that caused it, and delivers the resulting
    /// messages and events.
    fn on_commit(
        &mut self,
        on_commit: CommitAction,
        verdict: Option<ApplyResult>,
        committed: CommitProof,
        effects: &mut Vec<SideEffect>,
        gateway: &mut Gateway,
    ) {
        // On a takeover, disconnect the old connection before sending CONNACK to the new one.
        for effect in effects.iter() {
            if let SideEffect::Evicted { session, .. } = effect {
                gateway.evict(*session);
            }
        }
        if let Some(conn) = on_commit.ordered_connection() {
            gateway.remove_uncommitted(conn);
        }
        match (on_commit, verdict) {
            (CommitAction::Silent, _) => {}
            (CommitAction::Tick, _) => self.tick_proposed = false,
            (CommitAction::Report, _) => self.reports_pending -= 1,
            (CommitAction::Admin { number }, verdict) => self.admin.on_commit(number, verdict),
            (CommitAction::Close { receipt }, _) => {
                if let Some(receipt) = receipt {
                    gateway.confirm(receipt, committed, ResponseCodes::Reason(ReasonCode::Success));
                }
            }
            (CommitAction::Progress { session, receipt }, _) => {
                if let Some(receipt) = receipt {
                    gateway.confirm(receipt, committed, ResponseCodes::Reason(ReasonCode::Success));
                }
                // The client's delivery progress is committed, so more queued messages may be sent
                // to it.
                gateway.set_ready(session, SHARD);
            }
            (CommitAction::Answer { receipt, reason, unless_taken }, _) => {
                self.answer(receipt, committed, reason, unless_taken, gateway);
            }
            (CommitAction::Qos0Publish { receipt, message, .. }, _) => {
                self.publish_qos0(receipt, committed, &message, gateway);
            }
            (CommitAction::Publish { receipt, .. }, Some(verdict)) => {
                let live = effects::dispatch_effects(effects, gateway);
                effects::confirm_publish(receipt, committed, &verdict, live, gateway);
            }
            (CommitAction::Retained { conn }, Some(ApplyResult::RetainedBatch { end, is_last })) => {
                gateway.on_retained_batch(conn, SHARD, None, end, is_last);
            }
            (CommitAction::Attach { receipt }, verdict) => {
                self.confirm_attach(receipt, committed, verdict.as_ref(), gateway);
            }
            (CommitAction::Release { receipt }, Some(ApplyResult::Released { known })) => {
                let reason = if known { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
                gateway.confirm(receipt, committed, ResponseCodes::Reason(reason));
            }
            (CommitAction::Subscribe { receipt, subscription_id, filters }, verdict) => {
                self.pending_subscribes -= 1;
                if let Some(ApplyResult::Subscribed(answers)) = verdict {
                    let targets = effects::SubscribeRequest { subscription_id, filters };
                    effects::confirm_subscribe(
                        &self.state,
                        &mut self.local_retained,
                        receipt,
                        committed,
                        targets,
                        answers,
                        gateway,
                    );
                }
            }
            (CommitAction::Unsubscribe { receipt, filters }, Some(ApplyResult::Unsubscribed(existed))) => {
                effects::confirm_unsubscribe(receipt, committed, filters, existed, gateway);
            }
            // The client's session has ended or been taken over, and its connection is already
            // closed.
            (
                CommitAction::Publish { .. }
                | CommitAction::Release { .. }
                | CommitAction::Unsubscribe { .. }
                | CommitAction::Retained { .. },
                _,
            ) => {}
        }
        effects::dispatch_effects(effects, gateway);
    }

    fn on_subscribe(
        &mut self,
        session: FencingToken,
        durable: bool,
        receipt: Receipt,
        subscription_id: Option<u32>,
        filters: Vec<Result<(TopicFilter, SubscriptionOptions), ReasonCode>>,
        gateway: &mut Gateway,
    ) {
        let mut for_shard = Vec::new();
        let targets = filters.into_iter().map(|filter| match filter {
            Err(reason) => SubscribeTarget::Refused(reason),
            Ok((filter, options)) if durable || filter.share().is_some() => {
                for_shard.push((filter, options));
                SubscribeTarget::Shard
            }
            Ok((filter, options)) => SubscribeTarget::CleanQueue(filter, options),
        });
        let mut targets: Vec<SubscribeTarget> = targets.collect();
        self.refuse_filters(session, &mut for_shard, &mut targets, gateway);
        if for_shard.is_empty() {
            let committed = self.group.at_once();
            let targets = effects::SubscribeRequest { subscription_id, filters: targets };
            effects::confirm_subscribe(
                &self.state,
                &mut self.local_retained,
                receipt,
                committed,
                targets,
                Vec::new(),
                gateway,
            );
        } else {
            let op = Op::Subscribe { session, subscription_id, filters: for_shard };
            gateway.add_uncommitted(receipt.conn());
            self.pending_subscribes += 1;
            let on_commit = CommitAction::Subscribe { receipt, subscription_id, filters: targets };
            self.propose(gateway, op, on_commit, true);
        }
    }

    fn on_unsubscribe(
        &mut self,
        session: FencingToken,
        durable: bool,
        receipt: Receipt,
        filters: Vec<Result<TopicFilter, ReasonCode>>,
        gateway: &mut Gateway,
    ) {
        let mut for_shard = Vec::new();
        let targets = filters.into_iter().map(|filter| match filter {
            Err(reason) => UnsubscribeTarget::Refused(reason),
            Ok(filter) if durable || filter.share().is_some() => {
                for_shard.push(filter);
                UnsubscribeTarget::Shard
            }
            Ok(filter) => UnsubscribeTarget::CleanQueue(filter),
        });
        let targets: Vec<UnsubscribeTarget> = targets.collect();
        if for_shard.is_empty() {
            effects::confirm_unsubscribe(receipt, self.group.at_once(), targets, Vec::new(), gateway);
        } else {
            let op = Op::Unsubscribe { session, filters: for_shard };
            gateway.add_uncommitted(receipt.conn());
            self.propose(gateway, op, CommitAction::Unsubscribe { receipt, filters: targets }, true);
        }
    }
}
