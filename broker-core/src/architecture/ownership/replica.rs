//! One replica of a shard: its Raft node, its applied shard state, and the leader-only state while
//! it leads.

use super::arrivals::Arrivals;
use super::clock::ShardClock;
use super::dirty::Dirty;
use super::leader::{Lead, LeaderContext, propose};
use super::peer::frame::{Frame, OutgoingFrame};
use super::peer::heartbeats::Heartbeats;
use super::ticks::Elapsed;
use super::validate;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::FormatError;
use crate::base::ids::{Index, NodeId, ShardId, Term};
use crate::base::time::{ClockOffset, Instant, WallTime};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::outbound::deliver::drop_event;
use crate::membership::{Assignment, Placement};
use crate::raft::Reader;
use crate::raft::{Commit, RaftGroup, Role, StepError, TICK};
use crate::replication::local;
use crate::replication::node_log::NodeLog;
use crate::replication::replica::{Replica as Recorded, SnapshotMeta};
use crate::shard::{Effect, Entry, Op, QueueLimits, ShardSnapshotEncoder, ShardState, SnapshotError};
use bytes::Bytes;

/// One replica of a shard.
pub(super) struct ShardReplica {
    shard: ShardId,
    placement: Placement,
    /// The Raft node, with a dirty flag because most of a leader's event-loop turns do not change
    /// it.
    group: Dirty<RaftGroup>,
    pub(super) machine: ShardState,
    /// The state from the snapshot on disk, decoded at startup. It is installed when the group
    /// delivers that snapshot.
    preloaded: Option<Box<ShardState>>,
    limits: QueueLimits,
    arrivals: Arrivals,
    clock: ShardClock,
    lead: Option<Lead>,
    /// The latest term in which this replica led. It proposed the entries of that term.
    led: Option<Term>,
    /// The target of the leadership transfer at the last check.
    handing_over_to: Option<NodeId>,
    effects: Vec<Effect>,
    /// The applied index at the last compaction of the in-memory log.
    given_back_at: Index,
}

impl ShardReplica {
    pub(super) fn new(
        shard: ShardId,
        placement: Placement,
        mut group: RaftGroup,
        limits: QueueLimits,
    ) -> Self {
        group.validate_snapshots(move |chunks| {
            chunks.is_empty() || validate::restore_shard(shard, placement, chunks).is_some()
        });
        let machine = ShardState::new(shard, placement);
        let arrivals = Arrivals::new(group.last());
        ShardReplica {
            shard,
            placement,
            group: Dirty::new(group),
            machine,
            preloaded: None,
            limits,
            arrivals,
            clock: ShardClock::default(),
            lead: None,
            led: None,
            handing_over_to: None,
            effects: Vec::new(),
            given_back_at: Index(0),
        }
    }

    /// Provides the decoded snapshot that the replica was opened with.
    pub(super) fn preload(&mut self, machine: ShardState) {
        self.preloaded = Some(Box::new(machine));
    }

    /// The leader's state, if this replica leads and serves.
    pub(super) fn leading(&mut self) -> Option<(&mut Lead, &ShardState, &RaftGroup)> {
        let lead = self.lead.as_mut().filter(|lead| lead.serves())?;
        Some((lead, &self.machine, &self.group))
    }

    /// Like `leading`, but with mutable access to the Raft group for proposing entries.
    pub(super) fn leading_to_propose(&mut self) -> Option<(&mut Lead, &ShardState, &mut RaftGroup)> {
        let lead = self.lead.as_mut().filter(|lead| lead.serves())?;
        Some((lead, &self.machine, &mut self.group))
    }

    /// Handles a new link to `peer`.
    pub(super) fn on_peer_up(&mut self, peer: NodeId) {
        if let Some(lead) =
            self.lead.as_mut().filter(|_| self.group.followers().any(|follower| follower == peer))
        {
            lead.on_follower_reconnected();
        }
    }

    /// The current term, if this replica leads and serves.
    pub(super) fn serving_since(&self) -> Option<Term> {
        self.lead.as_ref().filter(|lead| lead.serves()).map(Lead::term)
    }

    /// The current shard time, as a leader would stamp it on an entry.
    pub(super) fn time(&self, now: Instant, wall: WallTime) -> WallTime {
        self.clock.time(self.machine.time(), now, wall)
    }

    /// Returns the current offset of the wall clock `wall` from shard time. `recorded` is the
    /// offset stored on disk.
    pub(super) fn wall_clock_offset(
        &mut self,
        now: Instant,
        wall: WallTime,
        recorded: ClockOffset,
    ) -> ClockOffset {
        self.clock.look(self.machine.time(), now, wall, recorded)
    }

    /// Captures this replica for the node's snapshot. The shard state is returned separately,
    /// frozen but not yet encoded. It is `None` if a Raft snapshot is about to replace it.
    pub(super) fn whole(&self) -> (Recorded, Option<ShardSnapshotEncoder>) {
        let mut machine = None;
        let recorded = self.group.replica(|| {
            machine = Some(self.machine.freeze());
            Vec::new()
        });
        (recorded, machine)
    }

    /// Whether a follower needs a snapshot.
    pub(super) fn needs_follower_snapshot(&self) -> bool {
        self.group.wants_machine()
    }

    /// Starts a snapshot for a follower. Returns its log position, the frozen shard state, and its
    /// approximate size in bytes.
    pub(super) fn begin_offer(&mut self) -> (SnapshotMeta, ShardSnapshotEncoder, u64) {
        (self.group.begin_offer(), self.machine.freeze(), self.machine.size())
    }

    /// Handles a Raft message from another replica.
    ///
    /// # Errors
    /// If the message is rejected. The replica is then unchanged.
    pub(super) fn step(&mut self, from: NodeId, message: &Bytes) -> Result<(), StepError> {
        // The entries can share the message's buffer without copying: they make up nearly all of
        // it, and are freed together.
        format::sharing(message, || self.group.step(from, message))
    }

    /// Whether the replica must be advanced again in this event-loop turn.
    pub(super) fn is_unsaid(&self) -> bool {
        self.group.is_unsaid()
    }

    /// As leader, takes the next reconfiguration step towards the assignment `wanted`. Returns true
    /// once the group matches it.
    pub(super) fn steer(&mut self, wanted: &Assignment) -> bool {
        self.group.steer(&wanted.replicas, wanted.epoch)
    }

    /// Pauses unlogged publishes, and returns whether all are answered, so that a leadership
    /// transfer causes no retries.
    pub(super) fn is_quiet(&mut self) -> bool {
        self.lead.as_mut().is_none_or(Lead::is_quiet)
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
    pub(super) fn give_up(self, log: &mut NodeLog) {
        self.group.into_inner().give_up(log);
    }

    /// Whether [`ShardReplica::advance`] has nothing to do until the next input.
    pub(super) fn is_settled(&self, log: &NodeLog) -> bool {
        let is_settled = !self.group.is_marked() || self.group.is_settled(log);
        is_settled && !self.lead.as_ref().is_some_and(Lead::needs_first_entry)
    }

    /// Clears the dirty flag, once [`ShardReplica::advance`] has nothing to do.
    pub(super) fn rest(&mut self) {
        self.group.clear_dirty();
    }

    /// Marks the replica dirty, because some of its WAL records have become durable.
    pub(super) fn on_persisted(&mut self) {
        self.group.mark();
    }

    /// Appends new Raft state to the WAL, sends the messages that are ready, and applies committed
    /// entries.
    pub(super) fn advance(
        &mut self,
        log: &mut NodeLog,
        gateway: &mut Gateway,
        around: &LeaderContext<'_>,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let has_moved = self.group.is_marked();
        if has_moved {
            self.advance_group(log, gateway, around, out);
        }
        // Flush earlier unlogged publishes before answering a SUBSCRIBE.
        if let Some(lead) = self.lead.as_mut().filter(|lead| lead.serves()) {
            let time = self.clock.time(self.machine.time(), gateway.now(), gateway.wall());
            lead.pass_on(&self.group, time, out);
        }
        if has_moved {
            self.apply_committed(gateway, around, out);
        }
        if let Some(lead) = self.lead.as_mut().filter(|lead| lead.serves() && lead.has_work()) {
            let time = self.clock.time(self.machine.time(), gateway.now(), gateway.wall());
            lead.push_all(&self.machine, (time, gateway.now()), around, out);
        }
    }

    /// Processes the Raft group's pending writes and messages, and creates or drops the leader
    /// state.
    fn advance_group(
        &mut self,
        log: &mut NodeLog,
        gateway: &mut Gateway,
        around: &LeaderContext<'_>,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let mut said = Vec::new();
        self.group.advance(log, &mut said);
        let shard = self.shard;
        out.extend(
            said.into_iter().map(|(to, message)| OutgoingFrame { to, frame: Frame::Raft { shard, message } }),
        );
        for run in self.group.take_appended() {
            self.arrivals.came(run, gateway.arrival_time());
        }
        self.sync_leader_state(gateway);
        self.track_leadership_transfer(gateway, around, out);
    }

    fn apply_committed(
        &mut self,
        gateway: &mut Gateway,
        around: &LeaderContext<'_>,
        out: &mut Vec<OutgoingFrame>,
    ) {
        while let Some(commit) = self.group.next_committed() {
            match commit {
                Commit::Machine { chunks, .. } => {
                    self.restore(&chunks);
                    self.clock.restored(self.machine.time(), gateway.now());
                    if let Some(from) = self.group.take_sender() {
                        gateway.event(Event::StateTaken { shard: self.shard, from });
                    }
                }
                Commit::Entry { index, term, data } => {
                    let came_at = self.arrivals.take(index);
                    if let Some(proposed_at) = came_at.filter(|_| self.led == Some(term)) {
                        gateway.note_replicated(proposed_at);
                    }
                    self.apply(term, &data, gateway, around, out);
                    self.clock.entry(came_at, self.machine.time(), gateway.now());
                }
            }
        }
    }

    fn sync_leader_state(&mut self, gateway: &Gateway) {
        let Role::Leader { term } = self.group.role() else {
            self.lead = None;
            self.clock.follow();
            return;
        };
        if self.lead.as_ref().is_none_or(|lead| lead.term() != term) {
            self.lead = Some(Lead::new(self.shard, term, gateway.now()));
            self.led = Some(term);
            self.clock.lead(self.machine.time(), gateway.now(), gateway.wall());
        }
        if self.lead.as_ref().is_some_and(Lead::needs_first_entry) {
            let at = self.time(gateway.now(), gateway.wall());
            let proposed = propose(&mut self.group, &Entry { at, stamp: None, op: Op::Lead(self.limits) });
            self.lead.as_mut().expect("just set").note_proposed(proposed);
        }
    }

    /// Detects the start or the failure of a leadership transfer. After a failure, gateways must
    /// resend the refused requests.
    fn track_leadership_transfer(
        &mut self,
        gateway: &mut Gateway,
        around: &LeaderContext<'_>,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let to = self.group.handing_over_to();
        let before = std::mem::replace(&mut self.handing_over_to, to);
        match to {
            Some(to) if before != Some(to) => {
                gateway.event(Event::HandingOver { shard: self.shard, to });
            }
            None if before.is_some() => {
                self.lead.iter_mut().for_each(|lead| lead.go_on(around, out));
            }
            _ => {}
        }
    }

    fn restore(&mut self, chunks: &[Bytes]) {
        self.machine = if let Some(machine) = self.preloaded.take() {
            *machine
        } else if chunks.is_empty() {
            ShardState::new(self.shard, self.placement)
        } else {
            // The snapshot was validated before it was stored.
            ShardState::restore(chunks, self.placement).expect("a machine that is here can be read")
        };
    }

    fn apply(
        &mut self,
        term: Term,
        data: &[u8],
        gateway: &mut Gateway,
        around: &LeaderContext<'_>,
        out: &mut Vec<OutgoingFrame>,
    ) {
        // The entry was validated before it was stored.
        let entry = local::decode_entry(data).expect("an entry that is here can be read");
        let mut effects = std::mem::take(&mut self.effects);
        let verdict = self.machine.apply(&entry, &mut effects);
        // Every replica logs why a message was dropped, so that the event survives the loss of any
        // one node. Only the replica that proposed the entry counts it in the metrics.
        let counts = self.led == Some(term);
        for effect in &effects {
            if let Effect::Dropped { client_id, message, reason } = effect {
                let dropped = drop_event(client_id.clone(), message, *reason);
                if counts { gateway.event(dropped) } else { gateway.record(dropped) }
            }
        }
        if let Some(lead) = &mut self.lead {
            lead.on_applied(term, &entry, verdict, &mut effects, &self.machine, gateway, around, out);
        }
        effects.clear();
        self.effects = effects;
    }

    /// Advances the timers by `elapsed`. Returns whether this replica leads and has frames to send
    /// apart from Raft messages.
    pub(super) fn on_tick(
        &mut self,
        elapsed: Elapsed,
        level: FeatureLevel,
        heartbeats: &mut Heartbeats<'_>,
        gateway: &Gateway,
    ) -> bool {
        let group = self.group.get_mut_untracked();
        if !heartbeats.coalesce(self.shard, group) && !group.pass_quietly(elapsed.ticks) {
            self.group.tick_in_step(elapsed.ticks, elapsed.beats);
        }
        // A leader's log compaction also depends on the progress of its followers.
        if self.group.applied() != self.given_back_at || self.lead.is_some() {
            self.given_back_at = self.group.applied();
            self.group.get_mut_untracked().give_back(self.machine.size());
        }
        let time = self.time(gateway.now(), gateway.wall());
        if let Some(lead) = self.lead.as_mut().filter(|lead| lead.serves()) {
            lead.on_timer(&self.machine, &mut self.group, level, time, gateway.now());
        }
        self.lead.as_ref().is_some_and(Lead::has_work)
    }

    /// Handles a coalesced heartbeat from `leader`.
    pub(super) fn hear_again(&mut self, leader: NodeId) {
        self.group.get_mut_untracked().hear_again(leader);
    }

    /// Whether the replica is idle enough to skip the next tick.
    pub(super) fn is_calm(&self, gateway: &Gateway) -> bool {
        let soon = self.time(gateway.now(), gateway.wall()) + 2 * TICK;
        self.group.is_calm() && self.lead.as_ref().is_none_or(|lead| lead.is_calm(&self.machine, soon))
    }

    /// Handles the loss of the link to `peer`.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.group.unreachable(peer);
        if let Some(lead) = &mut self.lead {
            lead.on_peer_down(peer);
        }
    }
}

/// The validator for a shard's entries and snapshots, for a binary of feature level `program`.
pub(super) fn reader(program: FeatureLevel) -> Reader {
    Reader {
        program,
        entry: local::check_entry,
        machine: |program, chunks| {
            ShardState::check_snapshot(program, chunks).map_err(|why| match why {
                SnapshotError::Version(version) => FormatError::Version(version),
                SnapshotError::Malformed | SnapshotError::Shards { .. } => FormatError::Malformed,
            })
        },
    }
}
