//! Read access to a session's queue: in the local shard state, or in the gateway's cache, which the shard
//! leader fills by pushing items.

use crate::base::ids::QueuePos;
use crate::message::Message;
use crate::shard::queue::QueuedMessage;
use crate::shard::state::read::PendingPacket;
use crate::shard::{DeliveryStep, FencingToken, SessionShardState, ShardState};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::rc::Rc;

/// How many queue positions beyond the send window a `LocalQueueSlice` exposes. This bounds the scan for
/// undeliverable messages, which must skip the empty slots of expired messages.
const LOOKAHEAD: u64 = 1 << 16;

/// A request to a shard leader to push a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PushRequest {
    /// The session.
    pub session: FencingToken,
    /// The next position needed, or `None` if the queue's start position is not known yet.
    pub next: Option<QueuePos>,
}

/// One item of a session's queue, as a shard leader pushes it to a gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum PushedItem {
    /// Send a message.
    Message {
        /// The delivery options.
        queued: QueuedMessage,
        /// The message.
        #[serde(deserialize_with = "Message::read_shared")]
        message: Rc<Message>,
    },
    /// Send PUBREL: the client has already acknowledged this QoS 2 message with PUBREC.
    Release,
    /// Skip the position; its delivery is complete.
    Done,
}

/// A gateway's cache of consecutive queue items, starting at the next position to send.
#[derive(Debug)]
pub(crate) struct QueueCache {
    first: QueuePos,
    items: VecDeque<PushedItem>,
    /// Messages below this position may have been sent on an earlier connection.
    sent_before: QueuePos,
    /// The exclusive upper bound on the queue positions that may be sent. The shard leader raises
    /// it as the client's acknowledgements are committed.
    end: QueuePos,
    /// An estimate of the size of the sent messages whose delivery has not been reported to the shard.
    pub(super) unreported_bytes: u64,
}

impl QueueCache {
    pub(crate) fn new(base: QueuePos, sent_before: QueuePos) -> Self {
        QueueCache { first: base, items: VecDeque::new(), sent_before, end: base, unreported_bytes: 0 }
    }

    /// Returns the first position that has not been received yet.
    pub(crate) fn next(&self) -> QueuePos {
        QueuePos(self.first.0 + self.items.len() as u64)
    }

    /// Returns the first position that has not been received yet, and the end of the send window.
    pub(crate) fn received(&self) -> (QueuePos, QueuePos) {
        (self.next(), self.end)
    }

    /// Appends `items`, which start at position `first`, skipping duplicates. Items after a gap are
    /// ignored, because the leader pushes them again.
    pub(crate) fn push(&mut self, first: QueuePos, end: QueuePos, items: Vec<PushedItem>) {
        self.end = self.end.max(end);
        if first > self.next() {
            return;
        }
        let known = usize::try_from(self.next().0 - first.0).unwrap_or(usize::MAX);
        self.items.extend(items.into_iter().skip(known));
    }

    /// Marks the cached messages below `position` as dropped. Call this once the log entry that
    /// drops them is committed.
    pub(crate) fn drop_below(&mut self, position: QueuePos) {
        let dropped = usize::try_from(position.0.saturating_sub(self.first.0)).unwrap_or(usize::MAX);
        let positions = (self.first.0..).map(QueuePos);
        for (position, item) in positions.zip(&mut self.items).take(dropped) {
            if let PushedItem::Message { queued, .. } = item {
                *item = match DeliveryStep::of_drop(queued.qos, position < self.sent_before) {
                    DeliveryStep::Received => PushedItem::Release,
                    _ => PushedItem::Done,
                };
            }
        }
    }

    /// Evicts the items below `position`, which have been sent.
    pub(crate) fn evict_below(&mut self, position: QueuePos) {
        while self.first < position
            && let Some(item) = self.items.pop_front()
        {
            if let PushedItem::Message { message, .. } = item {
                self.unreported_bytes += message.size();
            }
            self.first = self.first.next();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

impl QueueSlice for QueueCache {
    fn pending(&self, position: QueuePos) -> Option<PendingPacket<'_>> {
        let index = usize::try_from(position.0.checked_sub(self.first.0)?).ok()?;
        Some(match self.items.get(index)? {
            PushedItem::Message { queued, message } => {
                PendingPacket::Message { queued, message, maybe_sent: position < self.sent_before }
            }
            PushedItem::Release => PendingPacket::Release,
            PushedItem::Done => PendingPacket::Done,
        })
    }

    fn send_end(&self) -> QueuePos {
        self.end
    }

    fn is_pushed(&self) -> bool {
        true
    }
}

/// A slice of a session's queue from which messages can be sent.
pub(crate) trait QueueSlice {
    /// Returns the item at `position`, or `None` if it does not exist or has not arrived yet.
    fn pending(&self, position: QueuePos) -> Option<PendingPacket<'_>>;

    /// See [`ShardState::corrected_message`]. A leader corrects the items before it pushes them.
    fn corrected(&self, _: &QueuedMessage, _: &Message) -> Option<Rc<Message>> {
        None
    }

    /// The exclusive end of the send window. It advances when delivery progress is committed.
    fn send_end(&self) -> QueuePos;

    /// Whether the queue's items are pushed by a shard leader rather than read from the local shard
    /// state. The leader pushes no item beyond `send_end`, so a gateway that reaches `send_end`
    /// must report the client's acknowledgements to get more items.
    fn is_pushed(&self) -> bool {
        false
    }
}

/// A session's queue, read directly from the local shard state.
pub(super) struct LocalQueueSlice<'m> {
    pub(super) state: &'m ShardState,
    pub(super) session_state: &'m SessionShardState,
}

impl QueueSlice for LocalQueueSlice<'_> {
    fn pending(&self, position: QueuePos) -> Option<PendingPacket<'_>> {
        if position.0 >= self.send_end().0 + LOOKAHEAD {
            return None;
        }
        self.state.pending(self.session_state, position)
    }

    fn send_end(&self) -> QueuePos {
        self.session_state.send_end()
    }

    #[inline]
    fn corrected(&self, queued: &QueuedMessage, message: &Message) -> Option<Rc<Message>> {
        self.state.corrected_message(queued.offset, message)
    }
}

#[cfg(test)]
mod tests {
    use super::{Message, PendingPacket, PushedItem, QueueCache, QueuePos, QueueSlice, QueuedMessage, Rc};
    use crate::base::ids::Offset;
    use crate::codec::packet::QoS;
    use crate::topic::TopicName;

    fn message(qos: QoS) -> PushedItem {
        let queued =
            QueuedMessage { offset: Offset(0), qos, retain: false, subscription_ids: vec![], group: None };
        let topic = TopicName::parse("t".into()).expect("valid");
        let message = Message::new(topic, "m".into(), qos);
        PushedItem::Message { queued, message: Rc::new(message) }
    }

    #[test]
    fn dropped_messages_are_skipped_but_a_possibly_started_qos_2_exchange_is_released() {
        let mut cache = QueueCache::new(QueuePos(5), QueuePos(7));
        let all = [QoS::ExactlyOnce, QoS::AtLeastOnce, QoS::ExactlyOnce, QoS::ExactlyOnce];
        cache.push(QueuePos(5), QueuePos(20), all.map(message).into());
        cache.drop_below(QueuePos(8));
        assert!(matches!(cache.pending(QueuePos(5)), Some(PendingPacket::Release)), "5 may have been sent");
        assert!(matches!(cache.pending(QueuePos(6)), Some(PendingPacket::Done)), "QoS 1 needs no PUBREL");
        assert!(matches!(cache.pending(QueuePos(7)), Some(PendingPacket::Done)), "7 was never sent");
        assert!(
            matches!(cache.pending(QueuePos(8)), Some(PendingPacket::Message { .. })),
            "8 is not dropped"
        );
    }

    #[test]
    fn contiguous_items_are_cached_and_duplicates_and_gaps_are_ignored() {
        let mut cache = QueueCache::new(QueuePos(5), QueuePos(6));
        cache.push(QueuePos(6), QueuePos(20), vec![PushedItem::Done]);
        assert_eq!(cache.next(), QueuePos(5), "5 is missing");
        cache.push(QueuePos(5), QueuePos(20), vec![PushedItem::Release, PushedItem::Done]);
        cache.push(
            QueuePos(5),
            QueuePos(18),
            vec![PushedItem::Release, PushedItem::Done, PushedItem::Release],
        );
        assert_eq!((cache.next(), cache.send_end()), (QueuePos(8), QueuePos(20)));
        cache.evict_below(QueuePos(7));
        assert!(cache.pending(QueuePos(6)).is_none());
        assert!(matches!(cache.pending(QueuePos(7)), Some(PendingPacket::Release)));
        cache.evict_below(QueuePos(30));
        assert_eq!(cache.next(), QueuePos(8));
    }
}
