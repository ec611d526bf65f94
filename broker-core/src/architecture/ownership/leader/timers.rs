//! The leader's periodic work: session expiry and delayed wills, gateway leases, and outbox
//! retransmission.

use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::clock::ClockReading;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::architecture::ownership::peer::liveness::PeerLivenessTable;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use crate::base::time::{ClockOffset, Duration, Instant};
use crate::gateway::LoopTurn;
use crate::raft::RaftGroup;
use crate::replication::node_log::{DEFERRAL_MIN, NodeLog};
use crate::shard::deadlines::{ALIVE_INTERVAL, TOMBSTONE_TTL};
use crate::shard::late_wills::WillOp;
use crate::shard::{FencingToken, GatewayId, Op, RequestSender, ShardEntry, ShardState};

/// The lease duration. A gateway that has sent nothing for this long is dropped.
const LEASE: Duration = Duration::from_secs(10);
/// Extra lease time at the start of a term. After a leadership transfer, the old leader may keep
/// confirming leases for this long. After an ordinary election, the election timeout has already
/// provided that margin.
const TRANSFER_LEASE_GRACE: Duration = Duration::from_secs(1);
/// Maximum interval between log entries while a connected session has a timer that starts at its
/// disconnect. After a crash, the disconnect time is estimated from the timestamp of the last
/// entry, so this interval bounds the error. With its deferred sync, such an entry is on disk every 4 s.
const ALIVE_PERIOD: Duration = Duration::from_millis(3_500);
/// Up to this many uncommitted bytes, gateways may resend requests that are already proposed. That is cheap,
/// and the shard discards the duplicates when it applies them.
const CHEAP_RESEND_BYTES_MAX: usize = 16 << 10;

const _: () = assert!(ALIVE_PERIOD.as_nanos() < ALIVE_INTERVAL.as_nanos());

/// How long after it was last seen a gateway certainly still has its lease and its clients: the lease
/// duration minus one renewal interval. This exceeds the maximum age of a logged last-seen time, which is 4 s
/// plus one renewal interval.
const LEASE_KEPT: Duration = Duration::from_millis(6_500);

impl ShardLeader {
    /// Handles a gateway's lease renewal.
    pub(crate) fn on_renew(
        &mut self,
        gateway: GatewayId,
        at: Instant,
        group: &RaftGroup,
        cx: &mut LeaderContext<'_>,
    ) {
        // `applied` is 0 if the shard has dropped this gateway's state, or if the first request is still on
        // its way. The gateway can tell which, and resends the requests after `last`.
        let applied = cx.state.last_sequence(RequestSender::Gateway(gateway));
        let is_bulk = group.uncommitted_bytes() > threshold!(CheapResendBytes, CHEAP_RESEND_BYTES_MAX);
        let last = if is_bulk { self.pending.last_accepted(gateway, applied) } else { applied };
        self.last_seen.insert(gateway, cx.clock.now);
        let frame = Frame::Renewed { shard: self.shard, gateway, at, last };
        cx.out.push(OutgoingFrame { to: gateway.node, frame });
    }

    /// Checks the connections that node `from` reports as open. Tells the node to close each
    /// connection whose session has ended or was taken over.
    pub(crate) fn on_open_connections(
        &self,
        from: NodeId,
        sessions: Vec<FencingToken>,
        cx: &mut LeaderContext<'_>,
    ) {
        for session in sessions {
            let record = cx.state.session(session.session_id);
            if record.is_none_or(|record| record.fencing_token() != session) {
                cx.out.push(OutgoingFrame { to: from, frame: Frame::Evicted { session } });
            }
        }
    }

    /// Schedules an entry with the current shard time. A follower sets its shard clock from the
    /// last entry that it receives. After catching up on old entries, its clock would lag without a
    /// fresh one.
    pub(crate) fn on_follower_reconnected(&mut self) {
        self.follower_needs_time = true;
    }

    /// Called each tick. Handles timeouts, retransmits outboxes, and proposes entries for expiry,
    /// expired leases, outbox trimming, and a rise to the cluster's feature level `level`.
    pub(crate) fn on_timer(
        &mut self,
        state: &ShardState,
        group: &mut RaftGroup,
        level: FeatureLevel,
        log: &NodeLog,
        contacts: &PeerLivenessTable,
        clock: ClockReading,
    ) {
        self.refused.on_timer(group);
        let pushes = &self.pushes;
        let unblocked =
            self.reconnect_buffer.on_timer(clock.now, |session| pushes.waiting_since(session, state));
        self.pushes.schedule(unblocked);
        self.takeovers.on_timer(clock.now);
        self.recent_attaches.on_timer(clock.now);
        self.pushes.schedule_clean_queues(self.throttled.keys().copied());
        self.unlogged.on_timer(clock.now);
        self.publisher_fencing.evict_expired(clock.time, TOMBSTONE_TTL);
        let due = state.next_deadline().is_some_and(|at| at <= clock.time);
        self.outboxes.on_timer(state, clock.now);
        self.raise_level(state, group, level, clock);
        let overdue =
            self.deferred_periodic.take_if(|(_, at)| clock.now.saturating_since(*at) >= DEFERRAL_MIN);
        if overdue.is_some_and(|(index, _)| index > group.applied()) {
            group.expedite();
        }
        if is_in_earlier_period(self.liveness_logged_at, clock) {
            self.log_liveness(state, group, contacts, clock);
        }
        let silent = is_in_earlier_period(self.last_entry_at, clock);
        let timed = state.timed_sessions().len() > 0;
        let is_tick_awaited = due || self.follower_needs_time;
        if !self.tick_proposed && (due || (silent && timed) || self.follower_needs_time) {
            self.tick_proposed =
                self.propose(group, &ShardEntry { at: clock.time, stamp: None, op: Op::Tick }, clock.now);
            self.follower_needs_time &= !self.tick_proposed;
            if self.tick_proposed && !is_tick_awaited {
                self.defer_periodic_entry(group, clock.now);
            }
        } else if is_tick_awaited {
            group.expedite();
        }
        for gateway in state.gateways() {
            let last_seen = self
                .last_seen
                .get(&gateway)
                .copied()
                .unwrap_or(self.since + TRANSFER_LEASE_GRACE)
                .max(self.since);
            // `LEASE` outlasts the gateway's own lease, so it closes its clients before their will messages
            // are published.
            let has_ended =
                clock.now.saturating_since(last_seen) > LEASE || has_restarted(gateway, group.node(), log);
            if has_ended && !self.lost.contains(&gateway) {
                self.log_liveness(state, group, contacts, clock);
                let entry = ShardEntry { at: clock.time, stamp: None, op: Op::GatewayLost(gateway) };
                if self.propose(group, &entry, clock.now) {
                    marker!(GatewayDropProposed);
                    self.lost.insert(gateway);
                }
            }
        }
        self.trim_outboxes(group, clock);
    }

    /// Proposes to raise the shard to the feature level `level`, unless that is unnecessary.
    pub(crate) fn raise_level(
        &mut self,
        state: &ShardState,
        group: &mut RaftGroup,
        level: FeatureLevel,
        clock: ClockReading,
    ) {
        let entry = ShardEntry { at: clock.time, stamp: None, op: Op::Level(level) };
        if state.level().max(self.raised) < level && self.propose(group, &entry, clock.now) {
            marker!(ShardLevelProposed);
            self.raised = level;
        }
    }

    /// Logs the offset of this node's system clock from shard time if it has changed, so that all replicas
    /// give a will message the same Unix time.
    pub(crate) fn log_system_clock(
        &mut self,
        state: &ShardState,
        group: &mut RaftGroup,
        turn: &LoopTurn,
        clock: ClockReading,
    ) {
        let offset = ClockOffset::between(turn.annotator.system_time(turn.wall()), clock.time);
        if turn.annotator.is_enabled()
            && offset.is_step_from(self.system_clock.unwrap_or(state.clock()))
            && self.propose(
                group,
                &ShardEntry { at: clock.time, stamp: None, op: Op::Clock(offset) },
                clock.now,
            )
        {
            self.system_clock = Some(offset);
        }
    }

    /// Proposes to log when each gateway was last alive, if a connection has a retained will message. The
    /// shard uses that time as the disconnect time for the will messages of a lost gateway. A refused
    /// proposal is harmless: the shard keeps the earlier times.
    pub(crate) fn log_liveness(
        &mut self,
        state: &ShardState,
        group: &mut RaftGroup,
        contacts: &PeerLivenessTable,
        clock: ClockReading,
    ) {
        if !state.dates_wills() {
            return;
        }
        let alive = |gateway: GatewayId| {
            let logged =
                state.alive_at(gateway).map(|at| clock.now.saturating_sub(clock.time.saturating_since(at)));
            let known = self.last_seen.get(&gateway).copied().max(logged)?;
            // A link that is still up does not prove that this gateway ID is alive: the node may have closed
            // its clients, and continued under a new ID.
            let lost =
                contacts.first_loss(gateway.node, known, clock.now).filter(|at| *at <= known + LEASE_KEPT);
            Some((gateway, clock.time.saturating_sub(clock.now.saturating_since(lost.unwrap_or(known)))))
        };
        let op = Op::Will(WillOp::GatewaysAlive(state.gateways().filter_map(alive).collect()));
        if self.propose(group, &ShardEntry { at: clock.time, stamp: None, op }, clock.now) {
            self.liveness_logged_at = clock.now;
            self.defer_periodic_entry(group, clock.now);
        }
    }

    /// Lets the last proposal wait for a later sync. It records a time, so it waits for at most [`DEFERRAL_MIN`].
    fn defer_periodic_entry(&mut self, group: &mut RaftGroup, now: Instant) {
        group.defer_last_proposal(|| true);
        self.deferred_periodic = group.last_deferred().map(|index| (index, now));
    }
}

/// Whether shard time has passed a multiple of [`ALIVE_PERIOD`] since `at`. The shards have nearly the same
/// time, so their periodic entries share one sync.
fn is_in_earlier_period(at: Instant, clock: ClockReading) -> bool {
    clock.now.saturating_since(at).as_millis() > u128::from(clock.time.as_millis()) % ALIVE_PERIOD.as_millis()
}

/// Whether the node of `gateway` has restarted since, so that the gateway's connections are gone and its
/// lease need not be awaited. `log` belongs to the node `own`.
fn has_restarted(gateway: GatewayId, own: NodeId, log: &NodeLog) -> bool {
    if gateway.node == own {
        return log.boot_epoch() > gateway.boot_epoch;
    }
    log.hello_of(gateway.node).is_some_and(|hello| hello.boot_epoch > gateway.boot_epoch)
}
