//! Turns a point-in-time view of a shard into the records of a backup, a chunk at a time.
//!
//! The view shares its collections with the live state, copy-on-write, so entries continue to be
//! applied in between.

use super::ShardState;
use crate::base::ids::{Offset, QueuePos, SessionId, ShardId};
use crate::base::lazy_box::LazyBox;
use crate::base::shared_map::{MapCursor, SharedMap};
use crate::base::time::WallTime;
use crate::message::{BRIDGE_ID_PREFIX, Message, is_internal};
use crate::shard::admin::record::{
    DeliveryBackup, ITEM_BYTES, Qos2Exchanges, Record, SessionBackup, WillBackup,
};
use crate::shard::backlog::MessageLookup;
use crate::shard::downtime::DowntimeLog;
use crate::shard::message_store::MessageStore;
use crate::shard::queue::QueueSlot;
use crate::shard::retained_cursors::{DestinationQueue, RetainedCursors};
use crate::shard::session::SessionRecord;
use crate::shard::session::owner::SessionOwner;
use crate::shard::session::read_rules::ReadRules;
use crate::shard::session_map::SessionMap;
use crate::shard::session_state::SessionShardState;
use crate::shard::session_state::locks::{is_side_queue, side_queue_of};
use crate::shard::shared_subscriptions::queues::is_subqueue;
use crate::topic::retained_topics::LevelOrderedTopic;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// The approximate size of a chunk. It bounds the pause that a chunk causes for clients.
const CHUNK_BYTES: u64 = 128 << 10;

/// The maximum number of deliveries in one record.
const DELIVERIES_MAX: usize = 2_048;

/// The number of slots that are unpacked at a time for each queue.
const CURSOR_SLOTS: usize = 32;

/// The topic prefix of node statistics. They describe the cluster being backed up, so backups omit them.
const NODE_STATISTICS: &str = "$SYS/brokers/";

/// Whether a retained `message` describes the cluster being backed up: a node statistic or a bridge's state.
fn describes_source(message: &Message) -> bool {
    let topic = message.topic.as_str();
    let is_state = topic.strip_prefix("$SYS/broker/connection/").is_some_and(|rest| rest.ends_with("/state"));
    topic.starts_with(NODE_STATISTICS) || (is_state && message.publisher.starts_with(BRIDGE_ID_PREFIX))
}

/// A part of a shard's state. A backup takes the sessions of all shards before any messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExportPart {
    /// The sessions whose home is the shard, and their wills.
    Sessions,
    /// The queues, QoS 2 state and retained messages of the shard's topics.
    Messages,
}

/// The export of one part of a shard.
pub(crate) enum ShardExporter {
    Sessions(SessionExporter),
    Messages(Box<MessageExporter>),
}

/// The result of one unit of work.
enum ExportStep {
    Record(Record),
    Skipped,
    /// A sealed message is being read.
    Blocked,
    End,
}

impl ShardState {
    /// Captures `part` of the current state, at a cost independent of its size. The shard time is
    /// `time` when the Unix time is `wall`.
    pub(crate) fn export(&self, part: ExportPart, time: WallTime, wall: WallTime) -> ShardExporter {
        let time = time.max(self.context.time);
        match part {
            ExportPart::Sessions => ShardExporter::Sessions(SessionExporter {
                time,
                sent_wills: self.unconfirmed_wills(),
                records: self.sessions.records().walk(),
                owners: self.sessions.owners().clone(),
                read_rules: self.topics.shared.read_rules().clone(),
                exchanges: self.admin.exchanges.clone(),
            }),
            ExportPart::Messages => ShardExporter::Messages(Box::new(MessageExporter {
                shard: self.context.shard,
                time,
                wall,
                downtimes: self.context.downtimes.clone(),
                messages: self.topics.messages.clone(),
                session_states: self.topics.session_states.by_session().walk(),
                side_queues: self.topics.session_states.by_session().clone(),
                heads: BTreeMap::new(),
                pending: PendingRetained {
                    cursors: self.topics.cursors.clone(),
                    topics: self.topics.retained.by_topic().walk(),
                    tails: BTreeMap::new(),
                    records: VecDeque::new(),
                },
                retained: self.topics.retained.by_topic().walk(),
            })),
        }
    }

    /// The wills in the outboxes, which the shards of their topics may not have applied yet.
    fn unconfirmed_wills(&self) -> Vec<WillBackup> {
        let ops = self.outboxes.waiting().flat_map(|to| self.outboxes.from(to, 0));
        // Presence events also pass through the outboxes, and describe the cluster being backed up.
        let wills = ops.filter_map(|(_, op)| op.will()).filter(|(message, _)| !describes_source(message));
        wills.map(|(message, expiry_s)| WillBackup { message: message.clone(), expiry_s }).collect()
    }
}

impl ShardExporter {
    /// Returns the next records, and whether they are the last.
    /// `sealed` supplies sealed messages. A chunk ends early, and may be empty, while one is loading.
    pub(crate) fn next_chunk(
        &mut self,
        mut sealed: impl FnMut(Offset) -> MessageLookup,
    ) -> (Vec<Record>, bool) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES {
            let step = match self {
                ShardExporter::Sessions(exporter) => exporter.step(),
                ShardExporter::Messages(exporter) => exporter.step(&mut sealed),
            };
            match step {
                ExportStep::Record(record) => {
                    bytes += record.bytes();
                    records.push(record);
                }
                ExportStep::Skipped => bytes += ITEM_BYTES,
                ExportStep::Blocked => break,
                ExportStep::End => return (records, true),
            }
            if buggify!(SmallMigrationChunks) {
                break;
            }
        }
        (records, false)
    }
}

pub(crate) struct SessionExporter {
    time: WallTime,
    sent_wills: Vec<WillBackup>,
    records: MapCursor<SessionId, Rc<SessionRecord>>,
    owners: SharedMap<SessionId, LazyBox<SessionOwner>>,
    read_rules: SharedMap<SessionId, Rc<ReadRules>>,
    exchanges: SharedMap<SessionId, Rc<Qos2Exchanges>>,
}

impl SessionExporter {
    fn step(&mut self) -> ExportStep {
        if let Some(will) = self.sent_wills.pop() {
            return ExportStep::Record(Record::Will(will));
        }
        let Some(record) = self.records.next(|_, record| record.clone()) else { return ExportStep::End };
        let left_ms = |at: WallTime| at.as_millis().saturating_sub(self.time.as_millis());
        let will = record.will.as_ref().map(|will| {
            let delay_ms = record.will_due.map_or(u64::from(will.delay_s) * 1_000, left_ms);
            (WillBackup { message: Rc::new(will.message.clone()), expiry_s: will.expiry_s }, delay_ms)
        });
        if is_internal(&record.client_id) {
            return ExportStep::Skipped;
        }
        if !record.durable || record.expiry_s == 0 {
            return will.map_or(ExportStep::Skipped, |(will, _)| ExportStep::Record(Record::Will(will)));
        }
        let key = record.session_id;
        ExportStep::Record(Record::Session(Box::new(SessionBackup {
            key,
            client_id: record.client_id.clone(),
            owner: self.owners.get(&key).map(|owner| SessionOwner::clone(owner)),
            expiry_s: record.expiry_s,
            expires_in_ms: record.expires_at.map(left_ms),
            will,
            subscriptions: record
                .subscriptions
                .iter()
                .map(|(filter, options)| (filter.clone(), *options))
                .collect(),
            read_rules: self.read_rules.get(&key).cloned(),
            exchanges: self
                .exchanges
                .get(&key)
                .map(|exchanges| Qos2Exchanges::clone(exchanges))
                .unwrap_or_default(),
        })))
    }
}

/// Merges the queues by the offset of their next message, so that a message in many queues is
/// written once, and each queue keeps its order.
pub(crate) struct MessageExporter {
    shard: ShardId,
    time: WallTime,
    wall: WallTime,
    downtimes: DowntimeLog,
    messages: MessageStore,
    /// The sessions that have not been added to `heads` yet.
    session_states: MapCursor<SessionId, Rc<SessionShardState>>,
    /// All session states, to look up the side queues.
    side_queues: SessionMap<SessionShardState>,
    /// The next position of each unfinished queue, keyed by its message. `None` is a position that
    /// awaits PUBREL.
    heads: BTreeMap<(Option<Offset>, SessionId), QueueCursor>,
    pending: PendingRetained,
    retained: MapCursor<LevelOrderedTopic, Offset>,
}

/// Exports the remaining messages of the sessions' retained cursors as if they were queued. A cursor itself
/// would mean nothing in a cluster with other shards.
struct PendingRetained {
    cursors: RetainedCursors,
    topics: MapCursor<LevelOrderedTopic, Offset>,
    /// The client identifier and the next queue position of each session that has a cursor.
    tails: BTreeMap<SessionId, (ByteString, QueuePos)>,
    /// The message and the deliveries of each remaining record of the current topic.
    records: VecDeque<(Rc<Message>, Vec<DeliveryBackup>)>,
}

impl PendingRetained {
    /// Prepares the records of the next topic. Returns false at the end.
    fn advance(&mut self, messages: &MessageStore) -> bool {
        let next = self.topics.next(|_, offset| *offset);
        let Some(offset) = next.filter(|_| !self.tails.is_empty()) else { return false };
        let (message, mut deliveries) = (messages.get(offset), Vec::new());
        for pending in self.cursors.pending(&message.topic, offset) {
            if let (DestinationQueue::Session(session), Some(subscription)) = pending
                && let Some((client_id, tail)) = self.tails.get_mut(&session)
                && !subscription.excludes(client_id, message)
            {
                deliveries.push(DeliveryBackup {
                    session,
                    position: *tail,
                    maybe_sent: false,
                    qos: message.qos.min(subscription.options.qos),
                    retain: true,
                    subscription_ids: subscription.id.into_iter().collect(),
                    group: None,
                });
                *tail = tail.next();
            }
        }
        self.records.extend(deliveries.chunks(DELIVERIES_MAX).map(|some| (message.clone(), some.to_vec())));
        true
    }
}

/// A position in a queue, with a copy of the slots from there on.
struct QueueCursor {
    session_state: Rc<SessionShardState>,
    position: QueuePos,
    slots: VecDeque<QueueSlot>,
}

impl QueueCursor {
    fn slot(&mut self) -> Option<&QueueSlot> {
        if self.slots.is_empty() {
            self.slots.extend(
                self.session_state.queue.scan(self.position).take(CURSOR_SLOTS).map(|(_, slot)| slot),
            );
        }
        self.slots.front()
    }

    fn advanced(mut self) -> Self {
        self.slots.pop_front();
        self.position = self.position.next();
        self
    }
}

impl MessageExporter {
    fn step(&mut self, sealed: impl FnOnce(Offset) -> MessageLookup) -> ExportStep {
        if let Some((session, session_state)) =
            self.session_states.next(|session, one| (*session, one.clone()))
        {
            if is_internal(&session_state.client_id) || is_side_queue(session) {
                return ExportStep::Skipped;
            }
            let session_state = self.with_locked_messages(session, session_state);
            if self.pending.cursors.has_cursor(DestinationQueue::Session(session)) {
                self.pending
                    .tails
                    .insert(session, (session_state.client_id.clone(), session_state.queue.tail()));
            }
            let ids: Vec<_> = session_state.inbound.iter().copied().collect();
            let base = session_state.queue.base();
            self.seek(session, QueueCursor { session_state, position: base, slots: VecDeque::new() });
            return if ids.is_empty() {
                ExportStep::Skipped
            } else {
                ExportStep::Record(Record::Inbound { session, ids })
            };
        }
        match self.heads.first_key_value() {
            Some((&(Some(offset), _), _)) => {
                let message = match self
                    .messages
                    .resident(offset)
                    .cloned()
                    .map_or_else(|| sealed(offset), MessageLookup::Found)
                {
                    MessageLookup::Found(message) if self.messages.is_pinned(offset) => {
                        Some(self.with_unix_expiry(message))
                    }
                    MessageLookup::Found(message) => Some(
                        self.with_unix_expiry(self.downtimes.corrected(offset, &message).unwrap_or(message)),
                    ),
                    MessageLookup::Loading => return ExportStep::Blocked,
                    // The message has left all queues since the view was captured.
                    MessageLookup::Gone => None,
                };
                let deliveries = self.take_deliveries(offset);
                return message.map_or(ExportStep::Skipped, |message| {
                    ExportStep::Record(Record::Queued { message, deliveries })
                });
            }
            Some(((None, _), _)) => {
                let ((_, session), cursor) = self.heads.pop_first().expect("a head was found");
                let position = cursor.position;
                self.seek(session, cursor.advanced());
                return ExportStep::Record(Record::Release { session, shard: self.shard, position });
            }
            None => {}
        }
        if let Some((message, deliveries)) = self.pending.records.pop_front() {
            return ExportStep::Record(Record::Queued {
                message: self.with_unix_expiry(message),
                deliveries,
            });
        }
        if self.pending.advance(&self.messages) {
            return ExportStep::Skipped;
        }
        match self.retained.next(|_, offset| self.messages.get(*offset).clone()) {
            Some(message) if describes_source(&message) => ExportStep::Skipped,
            Some(message) => ExportStep::Record(Record::Retained(self.with_unix_expiry(message))),
            None => ExportStep::End,
        }
    }

    /// Returns the locked messages of a session to its queue, as the loss of its connection would.
    fn with_locked_messages(
        &self,
        session: SessionId,
        session_state: Rc<SessionShardState>,
    ) -> Rc<SessionShardState> {
        let side = self.side_queues.get(&side_queue_of(session)).filter(|_| !is_subqueue(session));
        let Some(side) = side else { return session_state };
        let mut merged = SessionShardState { bound: None, ..SessionShardState::clone(&session_state) };
        let queue = &mut merged.queue;
        queue.mark_sent(session_state.send_end());
        let unsent = queue.sent()..queue.tail();
        queue.requeue_behind(side.queue.clone(), unsent.start, [unsent], |it| {
            self.messages.size_of(it.offset)
        });
        Rc::new(merged)
    }

    /// Takes the message at `offset` from the heads of the queues.
    fn take_deliveries(&mut self, offset: Offset) -> Vec<DeliveryBackup> {
        let mut deliveries = Vec::new();
        while deliveries.len() < DELIVERIES_MAX
            && let Some(head) = self.heads.first_entry().filter(|head| head.key().0 == Some(offset))
        {
            let ((_, session), cursor) = head.remove_entry();
            let (session_state, position) = (&cursor.session_state, cursor.position);
            if let Some(QueueSlot::Waiting(queued)) = cursor.slots.front() {
                let is_in_span = session_state.bound.is_some() && position < session_state.send_end();
                deliveries.push(DeliveryBackup {
                    session,
                    position,
                    maybe_sent: is_in_span || position < session_state.queue.sent(),
                    qos: queued.qos,
                    retain: queued.retain,
                    subscription_ids: queued.subscription_ids.clone(),
                    group: queued.group.clone(),
                });
            }
            self.seek(session, cursor.advanced());
        }
        deliveries
    }

    /// Makes the first incomplete position from `cursor` on the head of the session's queue.
    fn seek(&mut self, session: SessionId, mut cursor: QueueCursor) {
        let offset = loop {
            match cursor.slot() {
                Some(QueueSlot::Waiting(queued)) => break Some(queued.offset),
                Some(QueueSlot::Received) => break None,
                Some(QueueSlot::Done) => cursor = cursor.advanced(),
                None => return,
            }
        };
        self.heads.insert((offset, session), cursor);
    }

    fn with_unix_expiry(&self, message: Rc<Message>) -> Rc<Message> {
        let Some(at) = message.expires_at else { return message };
        Rc::new(Message {
            expires_at: Some(self.wall + at.saturating_since(self.time)),
            ..Message::clone(&message)
        })
    }
}
