//! Checks the invariants that span several parts of the shard state. Each part checks its own
//! indexes.

use super::ShardState;
use super::context::ShardContext;
use super::persistence::references;
use super::session_table::SessionTable;
use super::topics::TopicState;
use crate::base::ids::SessionId;
use crate::shard::deadlines::{Deadlines, TimeoutAction};
use crate::shard::session::SessionRecord;
use crate::shard::session_state::{SessionShardState, SessionShardStates};

impl ShardState {
    /// Checks the invariants of the state. This takes time proportional to the state's size, so it
    /// is meant for tests.
    ///
    /// # Panics
    /// If an invariant is violated, which no sequence of entries should cause.
    pub fn check(&self) {
        let ShardState { context, sessions, topics, .. } = self;
        check_references(topics);
        sessions.check();
        topics.session_states.check(&topics.messages);
        topics.shared.check(&topics.session_states);
        topics.shared.check_dispatched(&topics.session_states, &context.limits);
        topics.clean_queues.check(&topics.messages);
        topics.retained.check(&topics.messages);
        assert!(topics.has_queues_of_readers(), "a retained cursor outlived its queue");
        let has_queues =
            topics.stuck.iter().all(|(session, _)| topics.session_states.get(*session).is_some());
        assert!(has_queues, "the record of a stuck message outlived its session");
        check_deadlines(context, sessions, topics);
        for record in sessions.records().values() {
            check_session(record, context, &topics.session_states);
        }
        for (session, session_state) in topics.session_states.by_session() {
            if context.is_home_of(*session) {
                check_local_session_state(*session, session_state, context, sessions);
            } else {
                let has_ended = topics.session_states.tombstones().contains_key(session);
                assert!(!has_ended, "{}: an ended session is still a participant", session_state.client_id);
            }
        }
        assert!(self.dirty_outboxes.is_empty(), "an outbox grew without an `Effect::Forward`");
    }
}

/// The message store holds exactly the messages that queues and retained topics refer to, with
/// correct reference counts.
fn check_references(topics: &TopicState) {
    let retained = topics.retained.by_topic().iter().map(|(_, offset)| *offset);
    let referenced = references(
        [topics.session_states.by_session(), &topics.retired.0],
        topics.clean_queues.by_gateway(),
        retained,
    );
    let mut expected: Vec<_> = referenced.collect();
    expected.sort_unstable();
    assert_eq!(topics.messages.references().collect::<Vec<_>>(), expected, "message reference counts");
    expected.dedup();
    let bytes =
        expected.iter().filter_map(|offset| Some(topics.messages.resident(*offset)?.size())).sum::<u64>();
    assert_eq!(topics.messages.bytes(), bytes, "total size of stored messages");
    assert_eq!(topics.messages.len(), expected.len(), "number of stored messages");
    let sealable = topics.pinned_offsets().find(|offset| !topics.messages.is_pinned(*offset));
    assert_eq!(sealable, None, "a message that later entries may need can be sealed");
}

/// The deadline index contains exactly the pending timeouts.
fn check_deadlines(context: &ShardContext, sessions: &SessionTable, topics: &TopicState) {
    let mut expected = Deadlines::default();
    for record in sessions.records().values() {
        expected.schedule(record.will_due, || TimeoutAction::Will(record.session_id));
        expected.schedule(record.expires_at, || TimeoutAction::Session(record.session_id));
    }
    for (topic, offset) in topics.retained.by_topic().iter() {
        expected.schedule(topics.messages.get(*offset).expires_at, || {
            TimeoutAction::Retained(topic.clone(), *offset)
        });
    }
    for (session, until) in topics.session_states.tombstones().iter() {
        expected.schedule(Some(*until), || TimeoutAction::Tombstone(*session));
    }
    assert_eq!(context.deadlines, expected, "deadline index");
    // A retained message that was already expired when stored is only removed by the next entry.
    let earliest =
        context.deadlines.iter().find(|(_, timeout)| !matches!(timeout, TimeoutAction::Retained(..)));
    assert!(earliest.is_none_or(|(at, _)| *at > context.time), "an expired deadline was not processed");
}

fn check_session(record: &SessionRecord, context: &ShardContext, session_states: &SessionShardStates) {
    let client = &record.client_id;
    assert_eq!(record.session_id.shard(), context.shard, "{client}: the session ID is from another shard");
    for filter in record.subscriptions.keys() {
        let shards = record.consuming.union(context.shards_of(filter));
        assert_eq!(record.consuming, shards, "{client}: {filter} matches on a shard that is not consumed");
    }
    if record.gateway.is_some() {
        assert_eq!(
            (record.expires_at, record.will_due),
            (None, None),
            "{client}: timers run while connected"
        );
    } else {
        assert!(record.durable, "{client}: a clean session outlived its connection");
        assert_eq!(record.will.is_some(), record.will_due.is_some(), "{client}: a will needs a deadline");
    }
    if record.consuming.contains(context.shard) {
        let session_state =
            session_states.get(record.session_id).expect("a consuming session is a participant");
        let bound = session_state.bound.map(|bound| bound.gateway);
        assert_eq!(bound, record.gateway, "{client}: the bound gateway is not the session's gateway");
        let local = record
            .subscriptions
            .iter()
            .filter(|(filter, _)| context.shards_of(filter).contains(context.shard));
        assert!(local.eq(session_state.routes.iter()), "{client}: the routes differ from the subscriptions");
    }
}

/// Checks that a session's queue and subscription state agrees with its session record, when both
/// are on this shard.
fn check_local_session_state(
    session: SessionId,
    session_state: &SessionShardState,
    context: &ShardContext,
    sessions: &SessionTable,
) {
    let client = &session_state.client_id;
    let record = sessions.get(session).expect("a session's end removes the participant on its home shard");
    assert!(
        record.involved_shards().contains(context.shard),
        "{client}: the home shard holds the session's queue, but is missing from its `consuming` and `touched` shards"
    );
    assert!(
        session_state.epoch <= record.epoch,
        "{client}: the shard's epoch of the session is ahead of the session's"
    );
    assert!(
        record.durable || session_state.inbound.is_empty(),
        "{client}: the shard holds QoS 2 packet identifiers of a clean session"
    );
}
