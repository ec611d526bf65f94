//! Cursors through the retained messages of subscriptions that match more than one batch.
//!
//! A cursor stores a topic, not a list of messages, so its size does not depend on their number. A retained
//! message is *pending* for a cursor if it matches the filter, was stored before the subscription, and has
//! not been taken. There are two ways to take it:
//!
//! - [`RetainedCursors::next_batch`], in topic order, when the subscriber has consumed the previous batch.
//! - [`RetainedCursors::take_early`], just before a publish to its topic is delivered.
//!
//! So a subscriber gets each message that was retained when it subscribed once, and before the later messages
//! of that topic.

use super::message_store::MessageStore;
use super::request_id::GatewayId;
use super::session::Subscription;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::base::shared_map::SharedMap;
use crate::membership::{FilterShards, ShardMap};
use crate::topic::retained_topics::by_levels;
use crate::topic::trie::SubscriptionTrie;
use crate::topic::{RetainedTopics, TopicFilter, TopicName};
use serde::{Deserialize, Serialize};

/// The size of a batch, which the shards of a filter divide among them. These constants decide the outcome of
/// log entries, so changing one needs a feature level.
const BATCH_MESSAGES: usize = 2_048;
const BATCH_BYTES: u64 = 2 << 20;
/// A batch has room for this many messages, whatever their size.
const BATCH_MESSAGES_MIN: usize = 8;
/// The topics that the search for a batch may visit. It bounds the work for a filter that rarely matches.
const BATCH_TOPICS: usize = 8 * BATCH_MESSAGES;

/// The queue into which a cursor's messages go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum DestinationQueue {
    Session(SessionId),
    /// One subscription of a clean session, by its gateway and tag.
    Clean(GatewayId, u64),
}

/// The remaining retained messages of one subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct RetainedCursor {
    /// Cursors are numbered from 1, in the order in which they were opened.
    number: u64,
    filter: TopicFilter,
    /// `None` for a clean session, whose gateway knows the options.
    subscription: Option<Subscription>,
    /// The first topic that no batch has visited. `None` before the first batch.
    next: Option<TopicName>,
    /// Messages from this offset on were published after the subscription, and are delivered live.
    live_from: Offset,
}

impl RetainedCursor {
    /// Whether the message at `offset` predates the subscription, and was not taken early.
    fn includes(&self, offset: Offset, taken_early: &SharedMap<Offset, u64>) -> bool {
        offset < self.live_from && taken_early.get(&offset).is_none_or(|last| *last < self.number)
    }

    fn will_visit(&self, topic: &TopicName) -> bool {
        self.next.as_ref().is_none_or(|next| by_levels(next.as_str(), topic.as_str()).is_le())
            && self.filter.matches(topic)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct CursorsOfQueue {
    /// The open cursors, oldest first.
    cursors: Vec<RetainedCursor>,
    /// The position after the last retained message in a session's queue.
    end: QueuePos,
}

/// A view of a shard's retained messages, from which batches are read.
#[derive(Clone, Copy)]
pub(crate) struct RetainedSource<'a> {
    pub(super) topics: &'a RetainedTopics<Offset>,
    pub(super) messages: &'a MessageStore,
    pub(super) placement: ShardMap,
    pub(super) level: FeatureLevel,
}

impl RetainedSource<'_> {
    pub(crate) fn get(self, topic: &TopicName) -> Option<Offset> {
        self.topics.get(topic).copied()
    }

    /// All messages that match `filter`, or `None` if they need a cursor.
    pub(crate) fn single_batch(self, filter: &TopicFilter) -> Option<Vec<Offset>> {
        let (offsets, next) = self.read(filter, None, usize::MAX, &|_| true);
        next.is_none().then_some(offsets)
    }

    /// Reads one batch from the topic `from` on. Also returns the topic at which the next batch starts.
    fn read(
        self,
        filter: &TopicFilter,
        from: Option<&TopicName>,
        messages_max: usize,
        includes: &dyn Fn(Offset) -> bool,
    ) -> (Vec<Offset>, Option<TopicName>) {
        let shards = match self.placement.filter_shards(filter) {
            FilterShards::One(_) => 1,
            FilterShards::All => usize::from(self.placement.shards()),
        };
        let messages_max = threshold!(RetainedBatchMessages, BATCH_MESSAGES / shards).min(messages_max);
        let (mut offsets, mut bytes) = (Vec::new(), 0);
        let uses_last_levels = self.level >= FeatureLevel::LAST_LEVEL_SEARCH;
        let next = self.topics.scan(filter, from, BATCH_TOPICS / shards, uses_last_levels, |_, offset| {
            let is_full = offsets.len() >= messages_max
                || (offsets.len() >= BATCH_MESSAGES_MIN && bytes >= BATCH_BYTES / shards as u64);
            if !is_full && includes(*offset) {
                bytes += self.messages.get(*offset).size();
                offsets.push(*offset);
            }
            !is_full
        });
        (offsets, next.cloned())
    }
}

/// The open cursors through the retained messages of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RetainedCursors {
    /// A session stays here after its last batch, until its gateway has sent that batch.
    readers: SharedMap<DestinationQueue, CursorsOfQueue>,
    /// For each message that was taken early, the newest cursor at that time. All cursors up to that one skip
    /// the message, so that one entry serves any number of subscribers.
    taken_early: SharedMap<Offset, u64>,
    /// The number of the newest cursor.
    opened: u64,
    /// An index of the cursors' filters.
    routes: SubscriptionTrie<DestinationQueue, ()>,
}

impl RetainedCursors {
    pub(super) fn from_parts(
        readers: SharedMap<DestinationQueue, CursorsOfQueue>,
        taken_early: SharedMap<Offset, u64>,
        opened: u64,
    ) -> Self {
        let mut routes = SubscriptionTrie::new();
        for (reader, state) in readers.iter() {
            for cursor in &state.cursors {
                routes.insert(&cursor.filter, *reader, ());
            }
        }
        RetainedCursors { readers, taken_early, opened, routes }
    }

    /// The fields, in snapshot order.
    pub(super) fn parts(
        &self,
    ) -> (&SharedMap<DestinationQueue, CursorsOfQueue>, &SharedMap<Offset, u64>, u64) {
        (&self.readers, &self.taken_early, self.opened)
    }

    /// Whether no cursor is open.
    pub(crate) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    pub(crate) fn has_cursor(&self, reader: DestinationQueue) -> bool {
        self.readers.get(&reader).is_some_and(|state| !state.cursors.is_empty())
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = DestinationQueue> {
        self.readers.iter().map(|(reader, _)| *reader)
    }

    /// The position after the last retained message in the session's queue. `None` once all are sent.
    pub(super) fn end(&self, session: SessionId) -> Option<QueuePos> {
        self.readers.get(&DestinationQueue::Session(session)).map(|state| state.end)
    }

    pub(super) fn set_end(&mut self, session: SessionId, end: QueuePos) {
        self.readers.get_or_insert_with(&DestinationQueue::Session(session), CursorsOfQueue::default).end =
            end;
    }

    /// Opens a cursor through the messages that `source` holds now.
    ///
    /// If a client keeps repeating a subscription, only two of its cursors stay: the oldest, so that the last
    /// topics are reached, and the newest, which covers those in between.
    pub(crate) fn open(
        &mut self,
        reader: DestinationQueue,
        filter: &TopicFilter,
        subscription: Option<Subscription>,
        source: RetainedSource<'_>,
    ) {
        marker!(RetainedCursorOpened);
        self.opened += 1;
        self.routes.insert(filter, reader, ());
        let cursors = &mut self.readers.get_or_insert_with(&reader, CursorsOfQueue::default).cursors;
        let options = subscription.map(|it| it.options);
        let is_repeated =
            |it: &RetainedCursor| it.filter == *filter && it.subscription.map(|it| it.options) == options;
        if let Some(second) = (0..cursors.len()).filter(|index| is_repeated(&cursors[*index])).nth(1) {
            cursors.remove(second);
        }
        let (filter, live_from) = (filter.clone(), source.messages.parts().0);
        cursors.push(RetainedCursor { number: self.opened, filter, subscription, next: None, live_from });
    }

    /// Takes a batch of at most `messages_max` messages from the reader's oldest cursor, and returns it with
    /// that cursor's subscription. The batch may be empty although more follow.
    pub(crate) fn next_batch(
        &mut self,
        reader: DestinationQueue,
        messages_max: usize,
        source: RetainedSource<'_>,
    ) -> (Vec<Offset>, Option<Subscription>) {
        let Some(cursor) = self.readers.get_mut(&reader).and_then(|state| state.cursors.first_mut()) else {
            return (Vec::new(), None);
        };
        let includes = |offset| cursor.includes(offset, &self.taken_early);
        let (offsets, next) = source.read(&cursor.filter, cursor.next.as_ref(), messages_max, &includes);
        let (number, subscription) = (cursor.number, cursor.subscription);
        cursor.next = next;
        if cursor.next.is_none() {
            self.close(reader, &|cursor| cursor.number == number);
        }
        (offsets, subscription)
    }

    /// The cursors for which the retained message of `topic`, stored at `offset`, is pending.
    pub(crate) fn pending(
        &self,
        topic: &TopicName,
        offset: Offset,
    ) -> Vec<(DestinationQueue, Option<Subscription>)> {
        let (mut readers, mut pending) = (Vec::new(), Vec::new());
        self.routes.for_each_match(topic, |reader, ()| readers.push(*reader));
        readers.sort_unstable();
        readers.dedup();
        for reader in readers {
            for cursor in &self.readers.get(&reader).expect("an indexed reader exists").cursors {
                if cursor.includes(offset, &self.taken_early) && cursor.will_visit(topic) {
                    pending.push((reader, cursor.subscription));
                }
            }
        }
        pending
    }

    /// Like [`RetainedCursors::pending`], and makes those cursors skip the message.
    pub(crate) fn take_early(
        &mut self,
        topic: &TopicName,
        offset: Offset,
    ) -> Vec<(DestinationQueue, Option<Subscription>)> {
        let pending = self.pending(topic, offset);
        if !pending.is_empty() {
            self.taken_early.insert(offset, self.opened);
        }
        pending
    }

    /// Records that the message at `offset` is no longer retained.
    pub(crate) fn forget(&mut self, offset: Offset) {
        self.taken_early.remove(&offset);
    }

    /// Closes the cursors of a subscription that has ended. \[MQTT-3.10.4-2\]
    pub(super) fn unsubscribe(&mut self, session: SessionId, filter: &TopicFilter) {
        self.close(DestinationQueue::Session(session), &|cursor| cursor.filter == *filter);
    }

    pub(crate) fn remove(&mut self, reader: DestinationQueue) {
        self.close(reader, &|_| true);
        self.readers.remove(&reader);
    }

    /// Removes the readers of the gateway ID `lost` and of the earlier IDs of its node.
    pub(super) fn remove_gateway(&mut self, lost: GatewayId) {
        let is_lost = |it: &DestinationQueue| matches!(it, DestinationQueue::Clean(gateway, _) if gateway.is_covered_by(lost));
        for reader in self.readers().filter(is_lost).collect::<Vec<_>>() {
            self.remove(reader);
        }
    }

    fn close(&mut self, reader: DestinationQueue, selects: &dyn Fn(&RetainedCursor) -> bool) {
        let Some(CursorsOfQueue { cursors, .. }) = self.readers.get_mut(&reader) else { return };
        for closed in cursors.extract_if(.., |cursor| selects(cursor)).collect::<Vec<_>>() {
            if cursors.iter().all(|cursor| cursor.filter != closed.filter) {
                self.routes.remove(&closed.filter, &reader);
            }
        }
        if self.is_empty() {
            self.taken_early = SharedMap::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        CursorsOfQueue, DestinationQueue, GatewayId, Offset, QueuePos, RetainedCursor, RetainedTopics,
        SessionId, TopicName,
    };
    use crate::base::format::tests::check_golden_nested;
    use crate::shard::tests::filter;

    fn topic(text: &str) -> TopicName {
        TopicName::parse(text.into()).expect("valid")
    }

    #[test]
    fn encoding_is_stable() {
        let cursor = RetainedCursor {
            number: 2,
            filter: filter("#"),
            subscription: None,
            next: Some(topic("a")),
            live_from: Offset(9),
        };
        let readers =
            (DestinationQueue::Session(SessionId(1)), DestinationQueue::Clean(GatewayId::default(), 7));
        let state = CursorsOfQueue { cursors: vec![cursor], end: QueuePos(3) };
        check_golden_nested("RetainedCursors", &[("state", (readers, state))]);
    }

    /// A hundred devices, of which only number 95 has a topic that ends in `a`.
    fn devices() -> RetainedTopics<u32> {
        let mut topics = RetainedTopics::new();
        for number in 0..100 {
            topics.set(topic(&format!("{number:02}/{}", if number == 95 { "a" } else { "b" })), number);
        }
        topics
    }

    #[test]
    fn search_by_the_last_level_visits_no_other_devices() {
        let (topics, mut found) = (devices(), Vec::new());
        let next = topics.scan(&filter("+/a"), None, 3, true, |_, number| {
            found.push(*number);
            true
        });
        assert_eq!((next, found), (None, vec![95]));
    }

    #[test]
    fn search_for_a_rare_match_is_divided_into_bounded_steps() {
        let topics = devices();
        let (mut next, mut found) = (None, Vec::new());
        for step in 1..=10 {
            next = topics.scan(&filter("+/a"), next, 10, false, |_, number| {
                found.push((step, *number));
                true
            });
        }
        assert_eq!((next, found), (None, vec![(10, 95)]));
    }
}
