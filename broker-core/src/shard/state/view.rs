//! Views of the shard state for the admin API and monitoring.

use super::ShardState;
use crate::base::ids::is_archive;
use crate::base::time::WallTime;
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::message::{BRIDGE_ID_PREFIX, Message, is_internal};
use crate::shard::SessionOwner;
use crate::shard::queue::QueueSlot;
use crate::shard::session::{NEVER_S, SessionRecord};
use crate::shard::session_state::{SessionShardState, overflow};
use crate::shard::session_totals::SessionTotals;
use crate::topic::TopicFilter;
use crate::view::entries::{QueueEntry, SessionEntry, SharedGroupEntry};
use crate::view::{
    FullestQueue, HomeSessionView, ListQuery, RetainedView, SessionView, ShardStats, payload_preview,
};
use bytestring::ByteString;

/// The topics that nodes publish about themselves.
fn system_topics() -> TopicFilter {
    TopicFilter::parse(&ByteString::from_static("$SYS/#")).expect("a valid filter")
}

impl ShardState {
    /// The shard's totals. Replication lag is left unset, because only the leader's Raft group
    /// knows it.
    pub(crate) fn view(&self) -> ShardStats {
        let SessionTotals { sessions, away, subscriptions, .. } = self.sessions.records().totals();
        let SessionTotals { queued_messages, queued_bytes, .. } =
            self.topics.session_states.by_session().totals();
        ShardStats {
            sessions,
            away,
            subscriptions,
            retained: self.client_retained_count() as u64,
            messages: self.topics.messages.len() as u64,
            queued_messages,
            queued_bytes,
            fullest: self.fullest(),
            ..ShardStats::default()
        }
    }

    /// The number of retained messages outside `$SYS`.
    pub(crate) fn client_retained_count(&self) -> usize {
        self.topics.retained.by_topic().len() - self.topics.retained.system_count()
    }

    /// The user who owns the session of `client`.
    pub(crate) fn user_of(&self, client: &str) -> Option<ByteString> {
        match self.owner(self.sessions.find(client)?)? {
            SessionOwner::User(name) => Some(name.clone()),
            SessionOwner::Anonymous => None,
        }
    }

    /// The queue that is nearest to its limits, if any has messages.
    pub(crate) fn fullest(&self) -> Option<FullestQueue> {
        let percent =
            |part: u64, whole: u64| part.saturating_mul(100).checked_div(whole).unwrap_or(100).min(100);
        let SessionTotals { longest, largest, .. } = self.topics.session_states.by_session().totals();
        let limits = overflow::limits(&self.topics.messages, &self.context.limits);
        let used = [(longest?, limits.queue_messages_max.into()), (largest?, limits.queue_bytes_max)];
        let used = used.into_iter().map(|((size, client), limit)| (percent(size, limit) as u8, client));
        used.max().map(|(percent, client)| FullestQueue { client, percent })
    }

    /// The sessions whose home is this shard, and other sessions with messages queued here,
    /// filtered by `query`.
    pub(crate) fn sessions_view<'m>(
        &'m self,
        query: &'m ListQuery,
    ) -> impl Iterator<Item = SessionView> + 'm {
        let own = self.client_sessions().filter(|record| query.includes([&*record.client_id]));
        let own = own.map(|record| {
            let session_state = self.topics.session_states.by_session().get(&record.session_id);
            let (messages, bytes) =
                session_state.map_or((0, 0), |session_state| session_state.queue.backlog());
            let (client, home) = (record.client_id.clone(), Some(self.home_view(record)));
            SessionView { client, home, messages: u64::from(messages), bytes }
        });
        let others = self.topics.session_states.by_session().iter().filter(|(session, session_state)| {
            session.shard() != self.context.shard
                && session_state.queue.backlog().0 > 0
                && !is_archive(&session_state.client_id)
                && query.includes([&*session_state.client_id])
        });
        let others = others.map(|(_, session_state)| {
            let (messages, bytes) = session_state.queue.backlog();
            SessionView {
                client: session_state.client_id.clone(),
                home: None,
                messages: u64::from(messages),
                bytes,
            }
        });
        own.chain(others)
    }

    /// The retained messages whose topic or publisher matches `query`. Those under `$SYS` appear
    /// only in a search, so that the unfiltered list agrees with the count of retained messages.
    pub(crate) fn retained_view<'m>(
        &'m self,
        query: &'m ListQuery,
    ) -> impl Iterator<Item = RetainedView> + 'm {
        let hidden = query.search.is_empty().then(system_topics);
        let shown = self
            .topics
            .retained
            .by_topic()
            .iter()
            .filter(move |(topic, _)| !hidden.as_ref().is_some_and(|hidden| hidden.matches(topic)));
        let messages = shown.map(|(_, offset)| self.topics.messages.get(*offset));
        let found = messages.filter(|message| query.includes([message.topic.as_str(), &*message.publisher]));
        found.map(|message| RetainedView {
            topic: message.topic.as_str().into(),
            bytes: message.payload.len() as u64,
            text: payload_preview(&message.payload),
            publisher: message.publisher.clone(),
        })
    }

    /// The filters of the shard's own sessions, one for each subscription.
    pub(crate) fn filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.client_sessions().flat_map(|record| record.subscriptions.keys())
    }

    /// The client sessions whose home is this shard. Excludes the sessions that other nodes hold on
    /// behalf of their clients.
    fn client_sessions(&self) -> impl Iterator<Item = &SessionRecord> {
        self.sessions.records().values().filter(|record| !is_internal(&record.client_id))
    }

    fn home_view(&self, record: &SessionRecord) -> HomeSessionView {
        HomeSessionView {
            shard: self.context.shard,
            connected_to: record.gateway.map(|gateway| gateway.node),
            subscriptions: record.subscriptions.len() as u64,
            expires_in_s: record
                .expires_at
                .map(|at| at.as_millis().saturating_sub(self.context.time.as_millis()) / 1_000),
        }
    }

    /// The number of the sessions of clients.
    pub(crate) fn client_session_count(&self) -> u64 {
        self.sessions.records().totals().sessions
    }

    /// The sessions of clients, by identifier from `first` on, when the shard's clock shows `time`.
    pub(crate) fn session_entries<'s>(
        &'s self,
        first: &str,
        time: WallTime,
    ) -> impl Iterator<Item = SessionEntry<'s>> + use<'s> {
        let records = self.sessions.by_client_id_from(first).filter(|record| !is_internal(&record.client_id));
        records.map(move |record| self.session_entry(record, time))
    }

    pub(crate) fn find_session_entry(
        &self,
        client: &str,
        time: WallTime,
    ) -> Option<(SessionEntry<'_>, Vec<(&TopicFilter, SubscriptionOptions)>)> {
        let record = self.sessions.find_record(client).filter(|_| !is_internal(client))?;
        let subscriptions = record.subscriptions.iter().map(|(filter, one)| (filter, one.options));
        Some((self.session_entry(record, time), subscriptions.collect()))
    }

    pub(crate) fn queue_entries(&self) -> impl Iterator<Item = QueueEntry<'_>> {
        self.topics.session_states.by_session().near(SessionTotals::has_messages).filter_map(
            |(_, session_state)| {
                let (messages, bytes) = session_state.queue.backlog();
                let entry = QueueEntry { client: &session_state.client_id, messages: messages.into(), bytes };
                (messages > 0 && !is_internal(entry.client)).then_some(entry)
            },
        )
    }

    /// The names of the bridges whose session has no connection.
    pub(crate) fn detached_bridges(&self) -> impl Iterator<Item = &str> {
        let records = self.sessions.by_client_id_from(BRIDGE_ID_PREFIX);
        let bridges =
            records.map_while(|record| Some((record.client_id.strip_prefix(BRIDGE_ID_PREFIX)?, record)));
        bridges.filter(|(_, record)| record.gateway.is_none()).map(|(name, _)| name)
    }

    /// The name of each bridge that has queued messages, with their number and size.
    pub(crate) fn bridge_queues(&self) -> impl Iterator<Item = (&str, (u32, u64))> {
        let states = self.topics.session_states.by_session().near(|totals| totals.bridge_queues > 0);
        let queues = states
            .filter_map(|(_, it)| Some((it.client_id.strip_prefix(BRIDGE_ID_PREFIX)?, it.queue.backlog())));
        queues.filter(|(_, (messages, _))| *messages > 0)
    }

    /// The shared subscriptions with queues. Of the shards in which a filter can match, the first lists it.
    pub(crate) fn group_entries(&self) -> impl Iterator<Item = SharedGroupEntry<'_>> {
        let (shared, shard) = (&self.topics.shared, self.context.shard);
        let is_listed = move |filter: &TopicFilter| {
            shared.has_queues() && self.context.shards_of(filter).iter().next() == Some(shard)
        };
        shared.groups().iter().filter(move |(filter, _)| is_listed(filter)).map(move |(filter, group)| {
            let members = group.sessions().filter_map(|session| self.session_state(session));
            let members = members.map(|member| (&*member.client_id, member.bound.is_some())).collect();
            SharedGroupEntry { name: filter.to_string(), shard, members }
        })
    }

    /// The messages queued for `client`, oldest first.
    ///
    /// The list ends before the first message that is only on disk, and requests it for the next call.
    pub(crate) fn queued_for<'s>(&'s self, client: &str) -> impl Iterator<Item = (&'s Message, QoS)> {
        let queues = self.topics.session_states.by_session().near(SessionTotals::has_messages);
        let own = queues.filter(move |(_, session_state)| *session_state.client_id == *client);
        let slots = own.flat_map(move |(&session, session_state)| {
            let slots = session_state.queue.scan(session_state.queue.base());
            slots.take_while(move |(position, _)| !self.request_if_uncached(session, *position))
        });
        slots.filter_map(|(_, slot)| match slot {
            QueueSlot::Waiting(queued) => Some((&**self.topics.messages.loaded(queued.offset)?, queued.qos)),
            QueueSlot::Received | QueueSlot::Done => None,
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

    /// The retained messages whose topics begin with `prefix` and follow `after`, in the order of listings.
    pub(crate) fn retained_after<'s>(
        &'s self,
        prefix: &'s str,
        after: Option<&'s str>,
    ) -> impl Iterator<Item = &'s Message> {
        let offsets = self.topics.retained.by_topic().listed(prefix, after);
        offsets.map(|(_, offset)| &**self.topics.messages.get(*offset))
    }

    fn session_entry<'s>(&'s self, record: &'s SessionRecord, time: WallTime) -> SessionEntry<'s> {
        let now_ms = time.max(self.context.time).as_millis();
        let offline_ms = match record.expires_at {
            _ if record.gateway.is_some() => None,
            Some(at) => Some((now_ms + u64::from(record.expiry_s) * 1_000).saturating_sub(at.as_millis())),
            None => {
                self.sessions.closed_at(record.session_id).map(|at| now_ms.saturating_sub(at.as_millis()))
            }
        };
        SessionEntry {
            client: &record.client_id,
            user: match self.sessions.owner(record.session_id) {
                Some(SessionOwner::User(name)) => Some(name),
                Some(SessionOwner::Anonymous) | None => None,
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

impl From<&SessionRecord> for SessionTotals {
    fn from(record: &SessionRecord) -> Self {
        if is_internal(&record.client_id) {
            return SessionTotals::default();
        }
        let (away, subscriptions) = (record.gateway.is_none().into(), record.subscriptions.len() as u64);
        SessionTotals { sessions: 1, away, subscriptions, ..SessionTotals::default() }
    }
}

impl From<&SessionShardState> for SessionTotals {
    fn from(state: &SessionShardState) -> Self {
        let (messages, bytes) = state.queue.backlog();
        if messages == 0 {
            return SessionTotals::default();
        }
        let [longest, largest] = [messages.into(), bytes].map(|size| Some((size, state.client_id.clone())));
        let (queued_messages, queued_bytes) =
            if is_archive(&state.client_id) { (0, 0) } else { (messages.into(), bytes) };
        let bridge_queues = state.client_id.starts_with(BRIDGE_ID_PREFIX).into();
        SessionTotals {
            queued_messages,
            queued_bytes,
            bridge_queues,
            longest,
            largest,
            ..SessionTotals::default()
        }
    }
}
