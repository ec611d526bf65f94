//! Snapshotting and restoring the shard state.

use super::context::ShardContext;
use super::session_table::SessionTable;
use super::topics::TopicState;
use super::{ShardState, standalone_placement};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::{COUNTER_MAX, Offset};
use crate::base::incremental::{IncrementalTask, SLOT_WORK, StepBudget};
use crate::base::rng::mix;
use crate::membership::ShardMap;
use crate::shard::clean_queue::{CleanSessionQueue, CleanSessionQueues};
use crate::shard::deadlines::Deadlines;
use crate::shard::message_store::MessageStore;
use crate::shard::queue::QueueSlot;
use crate::shard::queue::encoding::QueueEncoding;
use crate::shard::request_id::GatewayId;
use crate::shard::retained::RetainedMessages;
use crate::shard::session_map::SessionMap;
use crate::shard::session_state::retired::RetiredQueues;
use crate::shard::session_state::{SessionShardState, SessionShardStates};
use crate::shard::shard_set::ShardSet;
use crate::shard::shared_subscriptions::SharedSubscriptions;
use crate::shard::snapshot::encoder::ShardSnapshotEncoder;
use crate::shard::snapshot::{
    self, SnapshotError, WITH_ADMIN, WITH_BACKLOG, WITH_GAPS, WITH_REFUSALS, WITH_RETIRED, WITH_SUSPENSIONS,
    WITH_UNLOGGED_IDS,
};
use bytes::Bytes;
use std::collections::BTreeMap;

impl ShardState {
    /// Encodes the whole state as a snapshot.
    pub fn snapshot(&self) -> Vec<Bytes> {
        self.freeze().into_chunks()
    }

    /// Captures the current state for incremental encoding. Large collections are shared
    /// copy-on-write, so this is cheap even for a large state.
    pub fn freeze(&self) -> ShardSnapshotEncoder {
        self.freeze_with(true)
    }

    /// Like [`ShardState::freeze`], for another replica, which fetches the segments separately. All
    /// replicas produce the same bytes, so a new leader can continue a transfer.
    pub(crate) fn freeze_for_transfer(&self) -> ShardSnapshotEncoder {
        self.freeze_with(false)
    }

    fn freeze_with(&self, includes_unwritten: bool) -> ShardSnapshotEncoder {
        let level = self.context.level;
        let ShardState { context, sessions, .. } = self;
        let TopicState {
            messages,
            session_states,
            publishers,
            refused,
            shared,
            clean_queues,
            retained,
            cursors,
            retired,
            stuck,
            recipient_buffer: _,
        } = &self.topics;
        let has_unlogged_ids = !clean_queues.unlogged_ids().is_empty();
        let has_read_rules = level >= FeatureLevel::READ_RULES;
        let version = if level >= FeatureLevel::LOSSLESS_QUEUES {
            WITH_REFUSALS
        } else if !session_states.recordings.gaps.is_empty() {
            WITH_GAPS
        } else if level >= FeatureLevel::SUSPENSIONS {
            WITH_SUSPENSIONS
        } else if level >= FeatureLevel::RETIRED_QUEUES {
            WITH_RETIRED
        } else if messages.seals() {
            WITH_BACKLOG
        } else if !self.admin.is_empty() {
            WITH_ADMIN
        } else if has_unlogged_ids && !has_read_rules {
            WITH_UNLOGGED_IDS
        } else {
            snapshot::VERSIONS.of(level)
        };
        let mut encoder = ShardSnapshotEncoder::new(version);
        encoder.write_header(&(context.shard, context.placement.shards(), context.limits, context.time));
        encoder.write_header(&(&self.streams, &self.outboxes, sessions.next_session_id()));
        let records = sessions.records();
        encoder.each(records.len(), records.walk(), |_, record, out| format::append(record, out));
        let (next_offset, stored) = messages.parts();
        encoder.value(next_offset);
        encoder.map(stored);
        encoder.session_states(
            session_states.by_session().len(),
            session_states.by_session().walk(),
            if messages.seals() { QueueEncoding::at(level) } else { QueueEncoding::None },
        );
        encoder.map(session_states.tombstones());
        let (latest, expiry_queue) = publishers.parts();
        encoder.map(latest);
        encoder.queue(expiry_queue);
        encoder.map(shared.groups());
        encoder.value(clean_queues.by_gateway().len());
        for (gateway, clean_queue) in clean_queues.by_gateway() {
            encoder.value(*gateway);
            encoder.clean_queue(clean_queue);
        }
        let (writes, replaced, retained) = (retained.writes(), &retained.replaced, retained.by_topic());
        encoder.each(retained.len(), retained.walk(), |topic, offset, out| {
            format::append(&(topic, offset), out);
        });
        if level > FeatureLevel::FIRST {
            encoder.value(level);
            encoder.map(sessions.owners());
            encoder.value(self.context.clock);
        }
        if has_unlogged_ids || has_read_rules {
            encoder.map(clean_queues.unlogged_ids());
        }
        if has_read_rules {
            encoder.map(shared.read_rules());
        }
        if version >= WITH_ADMIN {
            encoder.value(self.admin.clone());
        }
        if version >= WITH_RETIRED {
            encoder.session_states(retired.0.len(), retired.0.walk(), QueueEncoding::at(level));
            encoder.value(sessions.will_times.alive_at.clone());
            encoder.map(&sessions.will_times.ends);
            encoder.map(&writes.stored_at);
            encoder.value(writes.deletions.clone());
            encoder.value(shared.queues.clone());
            encoder.value((session_states.full_sessions.clone(), messages.seals()));
        }
        if version >= WITH_SUSPENSIONS {
            encoder.value(session_states.suspensions.alive_from.clone());
            encoder.map(&session_states.suspensions.pushed_end);
            encoder.value(context.downtimes.clone());
            encoder.map(replaced);
            encoder.map(&sessions.announcements.open);
            encoder.value(sessions.announcements.connected_at_min);
            encoder.map(stuck);
            let (readers, taken_early, opened) = cursors.parts();
            encoder.map(readers);
            encoder.map(taken_early);
            encoder.value(opened);
        }
        if version >= WITH_GAPS {
            encoder.map(&session_states.recordings.gaps);
        }
        if version >= WITH_REFUSALS {
            let (latest, expiry_queue) = refused.parts();
            encoder.map(latest);
            encoder.queue(expiry_queue);
            encoder.map(&shared.clean_members);
            encoder.map(&session_states.locks);
        }
        encoder.backlog(messages, level, includes_unwritten);
        encoder
    }

    /// Checks that a binary whose highest feature level is `program` supports a snapshot's format
    /// version.
    ///
    /// # Errors
    /// If the version is unsupported or the snapshot is empty.
    pub fn check_snapshot(program: FeatureLevel, chunks: &[Bytes]) -> Result<(), SnapshotError> {
        snapshot::check(program, chunks)
    }

    /// Restores the state from a snapshot.
    ///
    /// # Errors
    /// If the snapshot is malformed, has an unsupported version, or is from a cluster with a
    /// different number of shards.
    pub fn restore(chunks: &[Bytes], placement: ShardMap) -> Result<Self, SnapshotError> {
        ShardState::restore_stepwise(chunks.to_vec(), placement).finish()
    }

    /// Like [`ShardState::restore`], in steps of bounded work.
    pub(crate) fn restore_stepwise(
        chunks: Vec<Bytes>,
        placement: ShardMap,
    ) -> IncrementalTask<Result<Self, SnapshotError>> {
        IncrementalTask::new(move |budget| ShardState::restore_within(chunks, placement, budget))
    }

    async fn restore_within(
        chunks: Vec<Bytes>,
        placement: ShardMap,
        budget: StepBudget,
    ) -> Result<Self, SnapshotError> {
        let (base, extension) = snapshot::decode(chunks, budget.clone()).await?;
        if base.shards != placement.shards() || base.shard.0 >= base.shards {
            return Err(SnapshotError::Shards { held: base.shards, expected: placement.shards() });
        }
        if base.next_session_id.shard() != base.shard || base.log.parts().0.0 > COUNTER_MAX {
            return Err(SnapshotError::Malformed);
        }
        let retained = base.retained.iter().map(|(_, offset)| *offset);
        let referenced = references([&base.session_states, &extension.retired], &base.clean_queues, retained);
        if !has_references(&base.log, referenced, &budget).await {
            return Err(SnapshotError::Malformed);
        }
        let mut deadlines = Deadlines::default();
        let (next, owners) = (base.next_session_id, extension.owners);
        let (will_times, writes) = extension.late_wills;
        let mut sessions = SessionTable::restore(next, base.sessions, owners, &mut deadlines, &budget).await;
        sessions.will_times = will_times;
        sessions.announcements = extension.announcements;
        let retained =
            RetainedMessages::restore(base.retained, writes, &base.log, &mut deadlines, &budget).await;
        let mut session_states =
            SessionShardStates::restore(base.session_states, base.tombstones, &mut deadlines, &budget).await;
        session_states.full_sessions = extension.full_sessions;
        session_states.suspensions = extension.suspensions;
        if extension.gaps.iter().any(|(session, _)| session_states.get(*session).is_none()) {
            return Err(SnapshotError::Malformed);
        }
        session_states.recordings.gaps = extension.gaps;
        if extension.locks.iter().any(|(session, _)| session_states.get(*session).is_none()) {
            return Err(SnapshotError::Malformed);
        }
        session_states.locks = extension.locks;
        let mut topics = TopicState {
            retained: retained.ok_or(SnapshotError::Malformed)?,
            messages: base.log,
            recipient_buffer: Vec::new(),
            publishers: base.publishers,
            refused: extension.refused,
            shared: SharedSubscriptions::new(base.groups, extension.read_rules)
                .with_peers(&session_states)
                .with_queues(extension.group_queues, extension.level),
            session_states,
            clean_queues: CleanSessionQueues::new(base.clean_queues, extension.unlogged_ids),
            retired: RetiredQueues(extension.retired),
            stuck: extension.stuck,
            cursors: extension.cursors,
        };
        topics.retained.replaced = extension.replaced;
        topics.shared.clean_members = extension.clean_members;
        if !topics.has_queues_of_readers() {
            return Err(SnapshotError::Malformed);
        }
        if extension.level >= FeatureLevel::MEMBER_WINDOWS {
            topics.shared.divide_windows(placement);
        }
        Ok(ShardState {
            context: ShardContext {
                clock: extension.clock,
                downtimes: extension.downtimes,
                shard: base.shard,
                placement,
                limits: base.limits,
                time: base.time,
                level: extension.level,
                deadlines,
            },
            admin: extension.admin,
            streams: base.streams,
            sessions,
            topics,
            outboxes: base.outboxes.indexed(),
            dirty_outboxes: ShardSet::default(),
        })
    }

    /// Restores the state of a standalone node from a snapshot.
    ///
    /// # Errors
    /// As [`ShardState::restore`].
    pub fn restore_standalone(chunks: &[Bytes]) -> Result<Self, SnapshotError> {
        ShardState::restore(chunks, standalone_placement())
    }

    /// Estimates the size of a snapshot in bytes.
    pub(crate) fn size(&self) -> u64 {
        // Approximate overhead per session, excluding strings.
        const SESSION_BYTES: u64 = 256;
        let TopicState { messages, session_states, .. } = &self.topics;
        let sessions = (self.sessions.records().len() + session_states.by_session().len()) as u64;
        messages.snapshot_bytes(self.context.level) + SESSION_BYTES * sessions
    }
}

/// Whether the reference counts of `messages` agree with `referenced`. Compares sums of hashes, which do not
/// depend on the order: sorting the references would take one long step, and memory for each.
async fn has_references(
    messages: &MessageStore,
    referenced: impl Iterator<Item = Offset>,
    budget: &StepBudget,
) -> bool {
    let (mut counted, mut difference) = (messages.references(), 0_u64);
    for offset in referenced {
        let Some(stored) = counted.next() else { return false };
        difference = difference.wrapping_add(mix(offset.0)).wrapping_sub(mix(stored.0));
        budget.spend(SLOT_WORK).await;
    }
    difference == 0 && counted.next().is_none()
}

/// The offsets that queues and retained topics refer to, with one element per reference.
pub(super) fn references(
    session_states: [&SessionMap<SessionShardState>; 2],
    clean_queues: &BTreeMap<GatewayId, CleanSessionQueue>,
    retained: impl Iterator<Item = Offset>,
) -> impl Iterator<Item = Offset> {
    let session_states = session_states.into_iter().flat_map(SessionMap::values);
    let slots = session_states.flat_map(|session_state| session_state.queue.scan(session_state.queue.base()));
    let in_sessions = slots.filter_map(|(_, slot)| match slot {
        QueueSlot::Waiting(queued) => Some(queued.offset),
        _ => None,
    });
    let in_clean_queues =
        clean_queues.values().flat_map(|clean_queue| clean_queue.iter().map(|entry| entry.offset));
    in_sessions.chain(in_clean_queues).chain(retained)
}
