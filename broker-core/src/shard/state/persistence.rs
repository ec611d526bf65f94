//! Snapshotting and restoring the shard state.

use super::{Due, ShardState, sole_placement};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::{COUNTER_MAX, Incarnation, Offset};
use crate::membership::Placement;
use crate::shard::by_session::BySession;
use crate::shard::hub::HubQueue;
use crate::shard::participant::Participant;
use crate::shard::queue::Slot;
use crate::shard::request_id::GatewayId;
use crate::shard::session::SessionRecord;
use crate::shard::snapshot::encoder::ShardSnapshotEncoder;
use crate::shard::snapshot::{self, SnapshotError, WITH_REPEATED};
use crate::topic::TopicName;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The offsets that queues and retained topics refer to, sorted, with one element per reference.
pub(super) fn references(
    participants: &BySession<Participant>,
    hubs: &BTreeMap<GatewayId, HubQueue>,
    retained: impl Iterator<Item = Offset>,
) -> Vec<Offset> {
    let queued =
        participants.values().flat_map(|held| held.queue.iter()).filter_map(|(_, slot)| match slot {
            Slot::Waiting(queued) => Some(queued.offset),
            _ => None,
        });
    let heard = hubs.values().flat_map(|hub| hub.iter().map(|entry| entry.offset));
    let mut references: Vec<Offset> = queued.chain(heard).chain(retained).collect();
    references.sort_unstable();
    references
}

impl ShardState {
    /// Encodes the whole state as a snapshot.
    pub fn snapshot(&self) -> Vec<Bytes> {
        self.freeze().into_chunks()
    }

    /// Captures the current state for incremental encoding. Large collections are shared
    /// copy-on-write, so this is cheap even for a large state.
    pub fn freeze(&self) -> ShardSnapshotEncoder {
        let has_repeated = !self.added.repeated.is_empty();
        let is_third = self.added.level >= FeatureLevel::THIRD;
        let version =
            if has_repeated && !is_third { WITH_REPEATED } else { snapshot::VERSIONS.of(self.added.level) };
        let mut frozen = ShardSnapshotEncoder::new(version);
        frozen.now(&(self.shard, self.placement.shards(), self.limits, self.time));
        frozen.now(&(&self.streams, &self.outboxes, self.next_incarnation));
        frozen.each(self.sessions.len(), self.sessions.walk(), |_, record, out| format::append(record, out));
        let (next, held) = self.log.parts();
        frozen.value(next);
        frozen.map(held);
        frozen.participants(self.participants.len(), self.participants.walk());
        frozen.map(&self.retired);
        let (last, watch) = self.authors.parts();
        frozen.map(last);
        frozen.queue(watch);
        frozen.map(self.groups.by_filter());
        frozen.value(self.hubs.len());
        for (gateway, hub) in &self.hubs {
            frozen.value(*gateway);
            frozen.hub(hub);
        }
        let retained = self.retained.walk();
        frozen
            .each(self.retained.len(), retained, |topic, offset, out| format::append(&(topic, offset), out));
        if self.added.level > FeatureLevel::FIRST {
            frozen.value(self.added.level);
            frozen.map(&self.added.owners);
            frozen.value(self.added.clock);
        }
        if has_repeated || is_third {
            frozen.map(&self.added.repeated);
        }
        if is_third {
            frozen.map(&self.added.read_rules);
        }
        frozen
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
    pub fn restore(chunks: &[Bytes], placement: Placement) -> Result<Self, SnapshotError> {
        let (state, added) = snapshot::decode(chunks)?;
        if state.shards != placement.shards() || state.shard.0 >= state.shards {
            return Err(SnapshotError::Shards { held: state.shards, expected: placement.shards() });
        }
        let retained = state.retained.iter().map(|(_, offset)| *offset);
        let referred_to = references(&state.participants, &state.hubs, retained);
        let has_valid_counters =
            state.next_incarnation.shard() == state.shard && state.log.parts().0.0 <= COUNTER_MAX;
        if !has_valid_counters || !state.log.references().eq(referred_to) {
            return Err(SnapshotError::Malformed);
        }
        let mut machine = ShardState::new(state.shard, placement);
        machine.added = added;
        machine.limits = state.limits;
        machine.time = state.time;
        machine.streams = state.streams;
        machine.outboxes = state.outboxes.indexed();
        machine.next_incarnation = state.next_incarnation;
        machine.log = state.log;
        machine.participants = state.participants;
        machine.retired = state.retired;
        machine.authors = state.authors;
        machine.groups = state.groups;
        machine.hubs = state.hubs;
        machine.index_routes();
        for (topic, offset) in state.retained {
            machine.index_retained(topic, offset);
        }
        for record in state.sessions {
            machine.index_session(&record);
            let session = record.incarnation;
            machine.sessions.insert(session, record);
            machine.index_timed(session);
        }
        Ok(machine)
    }

    /// Restores the state of a standalone node from a snapshot.
    ///
    /// # Errors
    /// As [`ShardState::restore`].
    pub fn restore_sole(chunks: &[Bytes]) -> Result<Self, SnapshotError> {
        ShardState::restore(chunks, sole_placement())
    }

    fn index_routes(&mut self) {
        for (session, held) in &self.participants {
            for (filter, subscription) in &held.routes {
                if filter.share().is_none() {
                    self.routes.insert(filter, *session, *subscription);
                }
            }
        }
        for filter in self.groups.filters() {
            self.group_routes.insert(filter, filter.clone(), ());
        }
        for (gateway, hub) in &self.hubs {
            for filter in hub.filters() {
                self.hub_routes.insert(filter, *gateway, ());
            }
        }
        self.due.extend(self.retired.iter().map(|(session, at)| (*at, Due::Forget(*session))));
    }

    fn index_session(&mut self, record: &SessionRecord) {
        self.clients.insert(&record.client_id, record.incarnation.0);
        self.index_due(record);
    }

    /// Updates the session's entry in `timed`, the index of sessions whose disconnect will start a
    /// timer.
    pub(super) fn index_timed(&mut self, session: Incarnation) {
        if self.sessions.get(&session).is_some_and(SessionRecord::is_timed) {
            self.timed.insert(session);
        } else {
            self.timed.remove(&session);
        }
    }

    pub(super) fn index_retained(&mut self, topic: TopicName, offset: Offset) {
        let message = self.log.get(offset);
        self.retained_bytes += message.size();
        if let Some(at) = message.expires_at {
            self.due.insert((at, Due::Retained(topic.clone(), offset)));
        }
        self.retained.set(topic, offset);
    }

    /// Estimates the size of a snapshot in bytes, in constant time.
    pub fn size(&self) -> u64 {
        // Approximate overhead per item, excluding strings and payloads.
        const MESSAGE_BYTES: u64 = 64;
        const SESSION_BYTES: u64 = 256;
        let sessions = (self.sessions.len() + self.participants.len()) as u64;
        self.log.bytes() + MESSAGE_BYTES * self.log.len() as u64 + SESSION_BYTES * sessions
    }
}
