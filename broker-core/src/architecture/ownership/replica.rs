//! One replica of a shard: its Raft node, its applied shard state, and the leader-only state while
//! it leads.

use super::arrivals::EntryArrivalTimes;
use super::clock::{ClockReading, ShardClock};
use super::dirty::DirtyTracked;
use super::entry_cache::EntryCache;
use super::leader::{NodeContext, ShardLeader, propose};
use super::peer::frame::{Frame, OutgoingFrame};
use super::peer::heartbeats::HeartbeatBatch;
use super::peer::liveness::PeerLivenessTable;
use super::snapshot_decoding::SnapshotDecoders;
use super::ticks::ElapsedTicks;
use crate::architecture::inspect::LeaderView;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::FormatError;
use crate::base::ids::{LogIndex, NodeId, ShardId, Term};
use crate::base::time::{ClockOffset, Instant, WallTime};
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::gateway::outbound::deliver::drop_event;
use crate::membership::ShardMap;
use crate::probe::ProbeEvent;
use crate::raft::{CommittedItem, FormatValidator, RaftGroup, RaftRole, RaftView, StepError, TICK};
use crate::replication::local;
use crate::replication::node_log::NodeLog;
use crate::replication::replica::{EntryKind, LogEntry, PersistentReplica as StoredReplica, SnapshotMeta};
use crate::shard::downtime::DowntimeOp;
use crate::shard::{
    Op, QueueLimits, ShardEntry, ShardSnapshotEncoder, ShardState, SideEffect, SnapshotError,
};
use crate::wal::message_files::SegmentId;
use bytes::Bytes;

/// One replica of a shard.
pub(super) struct ShardReplica {
    shard: ShardId,
    placement: ShardMap,
    /// The Raft node, with a dirty flag because most of a leader's event-loop turns do not change
    /// it.
    group: DirtyTracked<RaftGroup>,
    pub(super) state: ShardState,
    pub(super) incoming: SnapshotDecoders,
    limits: QueueLimits,
    arrivals: EntryArrivalTimes,
    pub(super) clock: ShardClock,
    leader: Option<ShardLeader>,
    /// The latest term in which this replica led, which identifies the entries that it proposed
    /// itself.
    led_term: Option<Term>,
    /// The target of the leadership transfer when the replica was last advanced. Used to detect
    /// that a transfer has started or failed.
    transfer_target: Option<NodeId>,
    effects: Vec<SideEffect>,
    /// The entries that this replica has validated as a follower.
    decoded: EntryCache,
    /// The applied index at the last compaction of the in-memory log.
    compacted_at: LogIndex,
    /// The cache of [`ShardReplica::is_segment_live`], and the term for which it holds.
    live_segments: Option<(Term, Vec<SegmentId>)>,
}

impl ShardReplica {
    pub(super) fn new(
        shard: ShardId,
        placement: ShardMap,
        mut group: RaftGroup,
        limits: QueueLimits,
    ) -> Self {
        group.validate_snapshots();
        group.enable_deferred_syncs();
        group.delay_transfers();
        let state = ShardState::new(shard, placement);
        let arrivals = EntryArrivalTimes::new(group.last());
        ShardReplica {
            shard,
            placement,
            group: DirtyTracked::new(group),
            state,
            incoming: SnapshotDecoders::default(),
            limits,
            arrivals,
            clock: ShardClock::default(),
            leader: None,
            led_term: None,
            transfer_target: None,
            effects: Vec::new(),
            decoded: EntryCache::default(),
            compacted_at: LogIndex(0),
            live_segments: None,
        }
    }

    /// Provides the decoded snapshot that the replica was opened with.
    pub(super) fn preload(&mut self, state: ShardState) {
        self.incoming.insert(self.group.applied(), state);
    }

    /// The leader's state, if this replica is the leader and has applied the first entry of its
    /// term.
    pub(super) fn leading(&mut self) -> Option<(&mut ShardLeader, &ShardState, &RaftGroup)> {
        let leader = self.leader.as_mut().filter(|leader| leader.serves())?;
        Some((leader, &self.state, &self.group))
    }

    /// Like `leading`, but with mutable access to the Raft group for proposing entries.
    pub(super) fn leading_to_propose(&mut self) -> Option<(&mut ShardLeader, &ShardState, &mut RaftGroup)> {
        let leader = self.leader.as_mut().filter(|leader| leader.serves())?;
        Some((leader, &self.state, &mut self.group))
    }

    /// Handles a new link to `peer`.
    pub(super) fn on_peer_up(&mut self, peer: NodeId) {
        self.group.get_mut_untracked().abort_snapshot_transfer(peer);
        if let Some(leader) =
            self.leader.as_mut().filter(|_| self.group.followers().any(|follower| follower == peer))
        {
            leader.on_follower_reconnected();
        }
    }

    /// The current term, if this replica is the leader and has applied the first entry of its term.
    pub(super) fn serving_since(&self) -> Option<Term> {
        self.leader.as_ref().filter(|leader| leader.serves()).map(ShardLeader::term)
    }

    /// Whether this replica leads, and knows that no committed entry has made the segment `id` obsolete.
    ///
    /// A leader's log has every committed entry, but a new leader does not know which of its entries these
    /// are. So it applies all of them to a copy of its state. If the copy still refers to the segment, then
    /// so does every committed state, and no replica can have deleted the file as obsolete.
    pub(super) fn is_segment_live(&mut self, id: SegmentId) -> bool {
        let is_referenced = self.state.segments().get(id).is_some();
        let Some(leader) = self.leader.as_ref().filter(|_| is_referenced) else { return false };
        if leader.serves() {
            return true;
        }
        let term = leader.term();
        self.live_segments.take_if(|(cached, _)| *cached != term);
        let (_, live) = self.live_segments.get_or_insert_with(|| {
            let mut state = self.state.clone();
            for data in self.group.unapplied_entries() {
                let entry = local::decode_entry(&data).expect("the entry was validated before it was stored");
                state.apply(&entry, &mut Vec::new());
            }
            (term, state.segments().ids().collect())
        });
        live.contains(&id)
    }

    /// The state that this replica keeps for the gateway of `node`, if it serves as the leader.
    pub(super) fn leader_view(&self, node: NodeId) -> Option<LeaderView<'_>> {
        let leader = self.leader.as_ref().filter(|leader| leader.serves())?;
        Some(leader.view(node, &self.state, &self.group))
    }

    /// The current shard time, as a leader would stamp it on an entry.
    pub(super) fn time(&self, now: Instant, wall: WallTime) -> WallTime {
        self.clock.time(self.state.time(), now, wall)
    }

    pub(super) fn read_clock(&self, turn: &LoopTurn) -> ClockReading {
        ClockReading { time: self.time(turn.now(), turn.wall()), now: turn.now() }
    }

    /// Returns the current offset of the wall clock `wall` from shard time. `recorded` is the
    /// offset stored on disk.
    pub(super) fn wall_clock_offset(
        &mut self,
        now: Instant,
        wall: WallTime,
        recorded: ClockOffset,
    ) -> ClockOffset {
        self.clock.measure_offset(self.state.time(), now, wall, recorded)
    }

    /// Proposes `op` at shard time `at`. A refusal can only delay an expiry.
    pub(super) fn propose_downtime(&mut self, op: DowntimeOp, at: WallTime) {
        propose(&mut self.group, &ShardEntry { at, stamp: None, op: Op::Downtime(op) });
    }

    /// Captures this replica for the node's snapshot. The shard state is returned separately,
    /// frozen but not yet encoded. That part is `None` if a received Raft snapshot is about to
    /// replace the state.
    pub(super) fn freeze(&self) -> (StoredReplica, Option<ShardSnapshotEncoder>) {
        let mut state = None;
        let recorded = self.group.replica(|| {
            state = Some(self.state.freeze());
            Vec::new()
        });
        (recorded, state)
    }

    /// Starts a snapshot for a follower. Returns its log position, the frozen shard state, and its
    /// approximate size in bytes.
    pub(super) fn begin_snapshot(&mut self) -> (SnapshotMeta, ShardSnapshotEncoder, u64) {
        (self.group.begin_snapshot(), self.state.freeze_for_transfer(), self.state.size())
    }

    /// Handles a Raft message from another replica.
    ///
    /// # Errors
    /// If the message is rejected. The replica is then unchanged.
    pub(super) fn step(&mut self, from: NodeId, message: &Bytes) -> Result<(), StepError> {
        let check = &mut |reader: FormatValidator, index, entry: &LogEntry| {
            if entry.kind != EntryKind::State || entry.data.is_empty() {
                return reader.check_entry(entry);
            }
            let decoded = local::decode_checked(reader.program, &entry.data)?;
            self.decoded.insert(index, entry.data.clone(), decoded);
            Ok(())
        };
        // The entries can share the message's buffer without copying: they make up nearly all of
        // it, and are freed together.
        format::sharing(message, || self.group.step_with(from, message, check))?;
        self.incoming.start(&mut self.group, self.shard, self.placement)
    }

    /// See [`SnapshotDecoders::resume`].
    pub(super) fn resume_decoding(&mut self, now: Instant) -> Result<(), NodeId> {
        self.incoming.resume(&mut self.group, now)
    }

    /// Stops accepting publishes that bypass the Raft log, and returns whether all those in flight
    /// have been answered. A leadership transfer waits for this, so that it causes no retries.
    pub(super) fn quiesce(&mut self) -> bool {
        self.leader.as_mut().is_none_or(ShardLeader::quiesce)
    }

    /// The replica's Raft node.
    pub(super) fn group(&self) -> &RaftGroup {
        &self.group
    }

    /// The replica's Raft node, for modification. Marks it dirty.
    pub(super) fn group_mut(&mut self) -> &mut RaftGroup {
        &mut self.group
    }

    /// Removes the replica from this node, and records the removal in the WAL.
    pub(super) fn destroy(self, log: &mut NodeLog) {
        self.group.into_inner().destroy(log);
    }

    /// Whether [`ShardReplica::advance`] has nothing to do until the next input.
    pub(super) fn is_settled(&self, log: &NodeLog) -> bool {
        let is_settled = !self.group.is_dirty() || self.group.is_settled(log);
        is_settled && !self.leader.as_ref().is_some_and(ShardLeader::needs_first_entry)
    }

    /// Clears the dirty flag, once [`ShardReplica::advance`] has nothing to do.
    pub(super) fn clear_dirty(&mut self) {
        self.group.clear_dirty();
    }

    /// Marks the replica dirty, because some of its WAL records have become durable.
    pub(super) fn on_persisted(&mut self) {
        self.group.mark();
    }

    /// Appends new Raft state to the WAL, sends the messages that are ready, and applies committed
    /// entries.
    pub(super) fn advance(&mut self, log: &mut NodeLog, cx: &mut NodeContext<'_>) {
        let is_dirty = self.group.is_dirty();
        if is_dirty {
            self.advance_group(log, cx);
        }
        // Send pending publishes that bypass the Raft log before applying entries, so that they are
        // not delivered after the answer to a later SUBSCRIBE.
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.serves()) {
            let time = self.clock.time(self.state.time(), cx.turn.now(), cx.turn.wall());
            leader.flush_unlogged_publishes(&self.group, cx.linked, time, cx.out);
        }
        if is_dirty {
            self.apply_committed(cx);
        }
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.serves() && leader.has_work()) {
            let time = self.clock.time(self.state.time(), cx.turn.now(), cx.turn.wall());
            leader.push_all(&mut cx.for_leader(&self.state, time));
        }
        if self.group.pending_transfer().is_some() {
            self.drain_for_transfer(cx);
        }
    }

    /// The recorded filters that this replica has announced as the leader.
    pub(super) fn recorded_filters_frame(&self) -> Option<Frame> {
        self.leader.as_ref()?.recorded_filters_frame()
    }

    /// Starts the pending leadership transfer, once the QoS 0 messages in flight are delivered.
    fn drain_for_transfer(&mut self, cx: &mut NodeContext<'_>) {
        let time = self.time(cx.turn.now(), cx.turn.wall());
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.serves()) {
            if !leader.poll_drain(&self.group, &mut cx.for_leader(&self.state, time)) {
                return;
            }
            leader.end_drain();
        }
        self.group.start_pending_transfer();
    }

    /// Lets the leader log a change of the suspected gateways that cannot wait for the next tick.
    pub(super) fn review_gateways(&mut self, log: &NodeLog, contacts: &PeerLivenessTable, turn: &LoopTurn) {
        if self.leader.as_ref().is_some_and(|leader| leader.serves() && leader.must_review_gateways()) {
            let clock = self.read_clock(turn);
            let leader = self.leader.as_mut().expect("checked above");
            leader.review_gateways(&self.state, &mut self.group, log, contacts, clock);
        }
    }

    /// Processes the Raft group's pending writes and messages, and creates or drops the leader
    /// state.
    fn advance_group(&mut self, log: &mut NodeLog, cx: &mut NodeContext<'_>) {
        let mut messages = Vec::new();
        self.group.advance(log, &mut messages);
        let shard = self.shard;
        for (to, message) in messages {
            let frame = if self.group.grant_deferral(to, &message) {
                Frame::DeferrableAppend { shard, message }
            } else {
                Frame::Raft { shard, message }
            };
            cx.out.push(OutgoingFrame { to, frame });
        }
        self.group.update_standby_deadline(cx.turn.now());
        for run in self.group.take_appended() {
            self.arrivals.record(run, cx.turn.arrival_time());
            // Entries that arrive already committed may be old. Discard their arrival times, so that they do
            // not set a synchronized shard clock back.
            let commit = RaftView(&self.group).commit();
            if self.clock.is_synchronized() && run.0 <= commit {
                self.arrivals.invalidate_through(commit.min(run.1));
            }
        }
        self.sync_leader_state(cx.turn);
        self.track_leadership_transfer(cx);
    }

    fn apply_committed(&mut self, cx: &mut NodeContext<'_>) {
        while let Some(commit) = self.group.next_committed() {
            match commit {
                CommittedItem::State { index, chunks } => {
                    self.restore(index, &chunks);
                    self.clock.restored(self.state.time(), cx.turn.now());
                    if let Some(from) = self.group.take_sender() {
                        marker!(SnapshotInstalled);
                        cx.turn.event(Event::StateTaken { shard: self.shard, from });
                    }
                }
                CommittedItem::Entry { index, term, data } => {
                    // The timestamp was current when the entry arrived, which can be long ago.
                    let arrived_at = self.arrivals.take(index);
                    if let Some(proposed_at) = arrived_at.filter(|_| self.led_term == Some(term))
                        && !self.group.may_have_deferred_applied()
                    {
                        cx.turn.note_replicated(proposed_at);
                    }
                    self.apply(index, term, &data, cx);
                    self.clock.entry(arrived_at, self.state.time(), cx.turn.now());
                }
            }
        }
    }

    fn sync_leader_state(&mut self, turn: &LoopTurn) {
        let RaftRole::Leader { term } = self.group.role() else {
            marker!(LeaderSteppedDown, if self.leader.is_some());
            self.leader = None;
            self.clock.on_step_down();
            return;
        };
        if self.leader.as_ref().is_none_or(|leader| leader.term() != term) {
            self.leader = Some(ShardLeader::new(self.shard, term, turn.now()));
            marker!(LeaderElected);
            self.led_term = Some(term);
            self.clock.adopt_agreed_time(self.state.time(), turn.now(), turn.wall());
            self.clock.on_elected(self.state.time(), turn.now(), turn.wall());
        }
        // The leader serves once this entry is applied. Until then its state may lack committed entries.
        if self.leader.as_ref().is_some_and(ShardLeader::needs_first_entry) {
            let at = self.time(turn.now(), turn.wall());
            let entry = ShardEntry { at, stamp: None, op: Op::Lead(self.limits) };
            let proposed = propose(&mut self.group, &entry);
            probe!(ProbeEvent::Proposed {
                shard: self.shard,
                entry: Box::new(entry.clone()),
                is_accepted: proposed
            });
            self.leader.as_mut().expect("the leader state was just created").note_proposed(proposed);
            if proposed {
                self.raise_level(turn);
            }
            // The entry must follow the rise, or older data would get an entry that its level lacks.
            let has_risen = self.leader.as_ref().is_some_and(|leader| leader.has_proposed_rise(&self.state));
            if proposed && has_risen && self.clock.ends_outage() {
                self.propose_downtime(DowntimeOp::Resume, at);
            }
        }
    }

    /// Lets a leader that does not serve yet propose the feature level that it needs for serving.
    fn raise_level(&mut self, turn: &LoopTurn) {
        let clock = self.read_clock(turn);
        if let Some(leader) = self.leader.as_mut().filter(|it| !it.serves() && !it.needs_first_entry()) {
            leader.raise_level(&self.state, &mut self.group, FeatureLevel::OLDEST_SERVED, clock);
        }
    }

    /// Detects the start or the failure of a leadership transfer. After a failure, gateways must
    /// resend the refused requests.
    fn track_leadership_transfer(&mut self, cx: &mut NodeContext<'_>) {
        let to = self.group.transfer_target();
        let before = std::mem::replace(&mut self.transfer_target, to);
        match to {
            Some(to) if before != Some(to) => {
                cx.turn.event(Event::HandingOver { shard: self.shard, to });
            }
            None if before.is_some() => {
                let time = self.time(cx.turn.now(), cx.turn.wall());
                let cx = &mut cx.for_leader(&self.state, time);
                if let Some(leader) = &mut self.leader {
                    leader.end_drain();
                    leader.resume_requests(cx);
                }
            }
            _ => {}
        }
    }

    fn restore(&mut self, index: LogIndex, chunks: &[Bytes]) {
        self.state = if chunks.is_empty() {
            ShardState::new(self.shard, self.placement)
        } else {
            self.incoming.take(index)
        };
        probe!(state: &self.state);
    }

    #[inline]
    fn decode(&mut self, index: LogIndex, data: &[u8]) -> ShardEntry {
        let cache = match &mut self.leader {
            Some(leader) if leader.serves() => &mut leader.decoded,
            _ => &mut self.decoded,
        };
        let decode = || local::decode_entry(data).expect("the entry was validated before it was stored");
        cache.take(index, data).unwrap_or_else(decode)
    }

    fn apply(&mut self, index: LogIndex, term: Term, data: &[u8], cx: &mut NodeContext<'_>) {
        let entry = self.decode(index, data);
        let mut effects = std::mem::take(&mut self.effects);
        probe!(state: &self.state);
        let verdict = self.state.apply(&entry, &mut effects);
        count_variant!(&entry.op);
        probe!(ProbeEvent::applied(Some(index), &entry, &verdict));
        probe!(state: &self.state);
        // The rest of a long queue is sent only as progress commits, so it waits for the followers too.
        for (session, _) in entry.op.progress() {
            let session_state = self.state.session_state(session.session_id);
            cx.turn.has_backlog |= session_state.is_some_and(|it| it.queue.tail() > it.send_end());
        }
        // Every replica logs why a message was dropped, so that the event survives the loss of any
        // one node. Only the replica that proposed the entry counts it in the metrics.
        let counts = self.led_term == Some(term);
        for effect in &effects {
            let dropped = match effect {
                SideEffect::Dropped { client_id, message, reason } => {
                    drop_event(client_id.clone(), message, *reason)
                }
                SideEffect::BacklogDropped { client_id, count, reason } => {
                    Event::BacklogDropped { client_id: client_id.clone(), count: *count, reason: *reason }
                }
                SideEffect::WillSuperseded(will) => Event::WillSuperseded {
                    client_id: will.publisher.clone(),
                    topic: will.topic.as_str().into(),
                    payload: will.payload.clone(),
                },
                _ => continue,
            };
            if counts { cx.turn.event(dropped) } else { cx.turn.record(dropped) }
        }
        if let Some(leader) = &mut self.leader {
            let time = self.clock.time(self.state.time(), cx.turn.now(), cx.turn.wall());
            let leader_cx = &mut cx.for_leader(&self.state, time);
            // The gateways learn of a new recording subscription before its client does.
            let has_served = leader.serves();
            if has_served && entry.op.publish().is_none() {
                leader.announce_recorded_filters(leader_cx);
            }
            leader.on_applied(term, &entry, verdict, &mut effects, leader_cx);
            // The first request can publish a will, whose time must not follow the previous leader's clock.
            if !has_served && leader.serves() {
                let clock = ClockReading { time, now: cx.turn.now() };
                leader.log_system_clock(&self.state, &mut self.group, cx.turn, clock);
            }
        }
        effects.clear();
        self.effects = effects;
    }

    /// Advances the timers by `elapsed`. Returns whether this replica leads and has frames to send
    /// apart from Raft messages.
    pub(super) fn on_tick(
        &mut self,
        log: &NodeLog,
        contacts: &PeerLivenessTable,
        elapsed: ElapsedTicks,
        level: FeatureLevel,
        heartbeats: &mut HeartbeatBatch<'_>,
        turn: &LoopTurn,
    ) -> bool {
        self.incoming.discard_stale(&self.group);
        let group = self.group.get_mut_untracked();
        if !heartbeats.coalesce(self.shard, group) && !group.try_fast_tick(elapsed.ticks) {
            self.group.tick_in_step(elapsed.ticks, elapsed.beats);
        }
        // A leader's log compaction also depends on the progress of its followers.
        if self.group.applied() != self.compacted_at || self.leader.is_some() {
            self.compacted_at = self.group.applied();
            self.group.get_mut_untracked().retain_for_catch_up(!self.state.segments().is_empty());
            self.group.get_mut_untracked().compact_log(self.state.size());
        }
        self.raise_level(turn);
        let clock = self.read_clock(turn);
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.serves()) {
            audit!(leader.audit(&self.state, &self.group));
            leader.log_system_clock(&self.state, &mut self.group, turn, clock);
            leader.review_gateways(&self.state, &mut self.group, log, contacts, clock);
            leader.on_timer(&self.state, &mut self.group, level, log, contacts, clock);
        }
        self.leader.as_ref().is_some_and(ShardLeader::has_work) || self.group.pending_transfer().is_some()
    }

    pub(super) fn on_disk_space(&mut self) {
        self.group.get_mut_untracked().set_full(false);
    }

    /// Handles a coalesced heartbeat from `leader`.
    pub(super) fn on_coalesced_heartbeat(&mut self, leader: NodeId) {
        self.group.get_mut_untracked().on_coalesced_heartbeat(leader);
    }

    /// Whether the replica is idle enough to skip the next tick.
    pub(super) fn is_idle(&self, turn: &LoopTurn) -> bool {
        let soon = self.time(turn.now(), turn.wall()) + 2 * TICK;
        self.group.is_idle() && self.leader.as_ref().is_none_or(|leader| leader.is_idle(&self.state, soon))
    }

    /// Handles the loss of the link to `peer`.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.group.unreachable(peer);
        if let Some(leader) = &mut self.leader {
            leader.on_peer_down(peer);
        }
    }
}

/// The validator for a shard's entries and snapshots, for a binary of feature level `max_level`.
pub(super) fn reader(max_level: FeatureLevel) -> FormatValidator {
    FormatValidator {
        program: max_level,
        entry: local::check_entry,
        state: |max_level, chunks| {
            ShardState::check_snapshot(max_level, chunks).map_err(|why| match why {
                SnapshotError::Version(version) => FormatError::Version(version),
                SnapshotError::Malformed | SnapshotError::Shards { .. } => FormatError::Malformed,
            })
        },
    }
}
