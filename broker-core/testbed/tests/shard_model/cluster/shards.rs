//! The state machines of the shards, and a record of every message that they queued.

use broker_core::ids::{Lsn, QueuePos, SessionId, ShardId};
use broker_core::internal::base::rng::Rng;
use broker_core::internal::message::Message;
use broker_core::internal::replication::local::{StandaloneLog, decode};
use broker_core::internal::shard::queue::QueueSlot;
use broker_core::internal::shard::{
    ApplyResult, FencingToken, GatewayId, Op, QueueLimits, RequestSender, SequenceStamp, ShardEntry,
    ShardSnapshotEncoder, ShardState, SideEffect,
};
use broker_core::limits::Limits;
use broker_core::membership::{FilterShards, ShardMap};
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::{Durability, TopicFilter};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A message in a gateway's queue for clean sessions: its number and, for a retained message, the number
/// (tag) of the subscription that requested it.
pub(super) type CleanQueueMessage = (u64, Option<u64>);

/// Every message that was ever queued, by queue index, and the will message of each connection.
#[derive(Default)]
pub(super) struct SeenMessages {
    pub(super) queued: BTreeMap<(SessionId, ShardId), Vec<u64>>,
    pub(super) clean_queues: BTreeMap<(GatewayId, ShardId), Vec<CleanQueueMessage>>,
    /// The message number of the will message of each connection (attachment).
    pub(super) wills: BTreeMap<FencingToken, u64>,
    /// The connections (attachments) whose DISCONNECT discarded the will message.
    pub(super) discarded: BTreeSet<FencingToken>,
}

pub(super) struct ModelShards {
    pub(super) states: Vec<ShardState>,
    pub(super) placement: ShardMap,
    pub(super) seen: SeenMessages,
    pub(super) clock: WallTime,
    logs: Vec<StandaloneLog<()>>,
    entries: Vec<Vec<ShardEntry>>,
    /// The latest point-in-time copy of each shard's state, and the snapshot chunks that it must encode to.
    frozen: BTreeMap<ShardId, (ShardSnapshotEncoder, Vec<Bytes>)>,
}

/// The message's number, which is stored in its payload.
pub(super) fn number(message: &Message) -> u64 {
    u64::from_be_bytes(message.payload.as_ref().try_into().expect("eight bytes"))
}

impl ModelShards {
    pub(super) fn new(count: u16) -> Self {
        let placement = ShardMap::new(count);
        let all = || (0..count).map(ShardId);
        let mut shards = ModelShards {
            states: all().map(|shard| ShardState::new(shard, placement)).collect(),
            placement,
            seen: SeenMessages::default(),
            clock: WallTime::from_millis(1_000),
            logs: all().map(|_| StandaloneLog::new(Durability::Sync, Lsn(0), 0, Instant::ZERO)).collect(),
            entries: all().map(|_| Vec::new()).collect(),
            frozen: BTreeMap::new(),
        };
        all().for_each(|shard| shards.lead(shard));
        shards
    }

    pub(super) fn all(&self) -> impl Iterator<Item = ShardId> + use<> {
        self.placement.all()
    }

    pub(super) fn of_filter(&self, filter: &TopicFilter) -> Vec<ShardId> {
        match self.placement.filter_shards(filter) {
            FilterShards::One(shard) => vec![shard],
            FilterShards::All => self.all().collect(),
        }
    }

    pub(super) fn state(&self, shard: ShardId) -> &ShardState {
        &self.states[usize::from(shard.0)]
    }

    /// Appends an entry to the shard's log, decodes it again and applies it.
    pub(super) fn apply(
        &mut self,
        shard: ShardId,
        stamp: Option<SequenceStamp>,
        op: Op,
    ) -> (ApplyResult, Vec<SideEffect>) {
        let at = usize::from(shard.0);
        self.clock = self.clock + Duration::from_millis(3);
        let entry = ShardEntry { at: self.clock, stamp, op };
        self.logs[at].propose(entry.clone(), (), true);
        let write = self.logs[at].take_write(Instant::ZERO).expect("a record");
        let read = decode(&write.records[0]).expect("the written record is readable");
        assert_eq!(read, entry);
        let mut effects = Vec::new();
        let verdict = self.states[at].apply(&read, &mut effects);
        self.states[at].check();
        self.note(shard, &read, &verdict);
        self.entries[at].push(read);
        (verdict, effects)
    }

    /// Simulates a leader change: the new leader restores its state from a snapshot.
    pub(super) fn change_leader(&mut self, shard: ShardId) {
        let old = self.state(shard);
        let new = ShardState::restore(&old.snapshot(), self.placement).expect("a snapshot can be read");
        assert_eq!(new.snapshot(), old.snapshot(), "a snapshot holds everything");
        if let Some((frozen, then)) = self.frozen.insert(shard, (new.freeze(), new.snapshot())) {
            assert_eq!(frozen.into_chunks(), then, "a frozen copy is unaffected by later entries");
        }
        self.states[usize::from(shard.0)] = new;
        self.lead(shard);
    }

    fn lead(&mut self, shard: ShardId) {
        self.apply(shard, None, Op::Lead(QueueLimits::from(&Limits::default())));
    }

    /// Whether the outbox of `from` holds an operation that `to` has not applied.
    pub(super) fn may_forward(&self, from: ShardId, to: ShardId) -> bool {
        let applied = self.state(to).last_sequence(RequestSender::Shard(from));
        self.state(from).outbox(to, applied + 1).next().is_some()
    }

    /// Delivers one operation from the outbox of `from` to `to`: usually the next one, but
    /// sometimes a duplicate or one out of order.
    pub(super) fn forward(&mut self, from: ShardId, to: ShardId, rng: &mut Rng) -> Vec<SideEffect> {
        let producer = RequestSender::Shard(from);
        let applied = self.state(to).last_sequence(producer);
        let first = match rng.below(8) {
            0 => applied.saturating_sub(2),
            1 => applied + 2,
            _ => applied + 1,
        };
        let Some((sequence, op)) = self.state(from).outbox(to, first).next() else { return Vec::new() };
        let op = Op::Peer(op.clone());
        let (verdict, effects) = self.apply(to, Some(SequenceStamp { producer, sequence, answered: 0 }), op);
        let expected = match sequence {
            _ if sequence <= applied => ApplyResult::AnsweredBefore,
            _ if sequence > applied + 1 => ApplyResult::OutOfTurn { expected: applied + 1 },
            _ => ApplyResult::Applied,
        };
        assert_eq!(verdict, expected, "{sequence} after {applied}");
        let last = if sequence == applied + 1 { sequence } else { applied };
        assert_eq!(self.state(to).last_sequence(producer), last);
        effects
    }

    /// Whether the outbox of `from` holds an operation that `to` has applied but not confirmed.
    pub(super) fn may_confirm(&self, from: ShardId, to: ShardId) -> bool {
        let applied = self.state(to).last_sequence(RequestSender::Shard(from));
        self.state(from).outbox(to, 0).next().is_some_and(|(first, _)| first <= applied)
    }

    pub(super) fn confirm(&mut self, from: ShardId, to: ShardId) {
        let upto = self.state(to).last_sequence(RequestSender::Shard(from));
        self.apply(from, None, Op::StreamConfirmed { shard: to, upto });
    }

    /// Checks that replaying each shard's log reproduces its state.
    pub(super) fn check_replicas(&self) {
        for (state, entries) in self.states.iter().zip(&self.entries) {
            let mut replica = ShardState::new(state.shard(), self.placement);
            for entry in entries {
                replica.apply(entry, &mut Vec::new());
            }
            assert_eq!(replica.snapshot(), state.snapshot(), "a replica of shard {}", state.shard());
        }
    }

    /// Records the messages that an entry added to queues, and its effect on wills.
    fn note(&mut self, shard: ShardId, entry: &ShardEntry, verdict: &ApplyResult) {
        let state = &self.states[usize::from(shard.0)];
        for (session, session_state) in state.session_states() {
            let seen = self.seen.queued.entry((session, shard)).or_default();
            while (seen.len() as u64) < session_state.queue.tail().0 {
                let position = QueuePos(seen.len() as u64);
                let Some(QueueSlot::Waiting(queued)) = session_state.queue.get(position) else {
                    panic!("a newly queued message is still pending");
                };
                seen.push(number(state.message(queued.offset)));
            }
        }
        let producers: BTreeSet<GatewayId> = entry
            .stamp
            .and_then(|stamp| stamp.producer.gateway())
            .into_iter()
            .chain(self.seen.clean_queues.keys().map(|(gateway, _)| *gateway))
            .collect();
        for gateway in producers {
            let Some(clean_queue) = state.clean_queue(gateway) else { continue };
            let seen = self.seen.clean_queues.entry((gateway, shard)).or_default();
            while (seen.len() as u64) < clean_queue.tail().0 {
                let entry = clean_queue
                    .get(QueuePos(seen.len() as u64))
                    .expect("a newly queued message is still pending");
                seen.push((number(state.message(entry.offset)), entry.tag));
            }
        }
        match (&entry.op, verdict) {
            (Op::Attach(attach), ApplyResult::Attached { session, .. }) => {
                if let Some(will) = &attach.will {
                    self.seen.wills.insert(*session, number(&will.message));
                }
            }
            (Op::Detach(detach), ApplyResult::Applied) if detach.discard_will => {
                self.seen.discarded.insert(detach.session);
            }
            _ => {}
        }
    }
}
