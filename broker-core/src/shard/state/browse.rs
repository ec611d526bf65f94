//! The sessions and messages of a shard, for the admin API.

use super::ShardState;
use crate::base::time::WallTime;
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::message::{Message, is_node};
use crate::shard::Owner;
use crate::shard::queue::Slot;
use crate::shard::session::{NEVER_S, SessionRecord};
use crate::topic::TopicFilter;
use crate::view::entries::{QueueEntry, SessionEntry};

impl ShardState {
    /// The sessions of clients, when the shard's clock shows `time`.
    pub(crate) fn session_entries(&self, time: WallTime) -> impl Iterator<Item = SessionEntry<'_>> {
        let records = self.sessions.records().values().filter(|record| !is_node(&record.client_id));
        records.map(move |record| self.session_entry(record, time))
    }

    pub(crate) fn find_session_entry(
        &self,
        client: &str,
        time: WallTime,
    ) -> Option<(SessionEntry<'_>, Vec<(&TopicFilter, SubscriptionOptions)>)> {
        let record = self.sessions.find_record(client).filter(|_| !is_node(client))?;
        let subscriptions = record.subscriptions.iter().map(|(filter, one)| (filter, one.options));
        Some((self.session_entry(record, time), subscriptions.collect()))
    }

    pub(crate) fn queue_entries(&self) -> impl Iterator<Item = QueueEntry<'_>> {
        self.topics.participants.by_session().values().filter_map(|participant| {
            let (messages, bytes) = participant.queue.backlog();
            let entry = QueueEntry { client: &participant.client_id, messages: messages.into(), bytes };
            (messages > 0 && !is_node(entry.client)).then_some(entry)
        })
    }

    /// The messages queued for `client`, oldest first.
    ///
    /// The list ends before the first message that is only on disk, and requests it for the next call.
    pub(crate) fn queued_for<'s>(&'s self, client: &str) -> impl Iterator<Item = (&'s Message, QoS)> {
        let own = self.participants().filter(move |(_, participant)| *participant.client_id == *client);
        let slots = own.flat_map(move |(session, participant)| {
            let slots = participant.queue.scan(participant.queue.base());
            slots.take_while(move |(position, _)| !self.request_if_uncached(session, *position))
        });
        slots.filter_map(|(_, slot)| match slot {
            Slot::Waiting(queued) => Some((&**self.topics.messages.loaded(queued.offset)?, queued.qos)),
            Slot::Received | Slot::Done => None,
        })
    }

    pub(crate) fn retained_matching<'s>(
        &'s self,
        filter: Option<&TopicFilter>,
    ) -> impl Iterator<Item = &'s Message> + use<'s> {
        let retained = &self.topics.retained;
        let offsets = match filter {
            Some(filter) => retained.matching(filter),
            None => retained.by_topic().iter().map(|(_, offset)| *offset).collect(),
        };
        offsets.into_iter().map(|offset| &**self.topics.messages.get(offset))
    }

    fn session_entry<'s>(&'s self, record: &'s SessionRecord, time: WallTime) -> SessionEntry<'s> {
        let now_ms = time.max(self.context.time).as_millis();
        let offline_ms = match record.expires_at {
            _ if record.gateway.is_some() => None,
            Some(at) => Some((now_ms + u64::from(record.expiry_s) * 1_000).saturating_sub(at.as_millis())),
            None => {
                self.sessions.closed_at(record.incarnation).map(|at| now_ms.saturating_sub(at.as_millis()))
            }
        };
        SessionEntry {
            client: &record.client_id,
            user: match self.sessions.owner(record.incarnation) {
                Some(Owner::User(name)) => Some(name),
                Some(Owner::Anonymous) | None => None,
            },
            shard: self.context.shard,
            connected_to: record.gateway.map(|gateway| gateway.node),
            is_durable: record.durable,
            expiry_s: Some(record.expiry_s).filter(|seconds| *seconds != NEVER_S),
            offline_ms,
            subscriptions: record.subscriptions.len() as u64,
        }
    }
}
