//! A session's message queue. Each position holds a message and its delivery state, in enqueue
//! order.
//!
//! ```text
//!      base            sent mark                tail
//!  ─────┼─────────────────┼──────────────────────┼────►  position
//!  done │ waiting, received or done,  │ waiting  │
//!       │ may have been sent (DUP=1)  │ never sent (DUP=0)
//! ```

mod block;
pub(super) mod encoding;
pub(super) mod slots;

use crate::base::ids::{Offset, QueuePos};
use crate::codec::packet::QoS;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use slots::SlotDeque;
use std::ops::Range;
use std::rc::Rc;

/// The last subscription identifier of a message that its recipient was not allowed to read when it was queued. It is
/// never sent. Queues and backups store it, so it must not change.
pub(super) const DENIED_MARK: u32 = 262_144_002;

/// The number of positions that [`Queue::requeue_behind`] unpacks at a time.
const REQUEUE_CHUNK: usize = 8_192;

/// A message queued for one session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueuedMessage {
    /// The message's offset in the shard's message store.
    pub offset: Offset,
    /// The QoS to deliver with: the smaller of the publisher's and the granted one.
    /// \[MQTT-3.8.4-8\]
    pub qos: QoS,
    /// The RETAIN flag to send.
    pub retain: bool,
    /// Subscription identifiers to send.
    pub subscription_ids: Vec<u32>,
    /// The shared subscription that matched, if any, through which the message can be reassigned to
    /// another member.
    pub group: Option<Rc<TopicFilter>>,
}

impl QueuedMessage {
    /// Whether the recipient was not allowed to read the message when it was queued.
    pub(crate) fn was_denied(&self) -> bool {
        self.subscription_ids.last() == Some(&DENIED_MARK)
    }

    /// The subscription identifiers that the client is sent.
    pub(crate) fn client_subscription_ids(&self) -> &[u32] {
        self.subscription_ids.strip_suffix(&[DENIED_MARK]).unwrap_or(&self.subscription_ids)
    }
}

/// The committed delivery state of a queue position.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum QueueSlot {
    /// The message has not been acknowledged.
    Waiting(QueuedMessage),
    /// QoS 2: PUBREC has arrived and PUBREL must be sent. The message itself is no longer needed.
    Received,
    /// Delivery is complete. The slot is kept only until all earlier slots are complete too.
    Done,
}

/// The queue of one session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    base: QueuePos,
    slots: SlotDeque,
    sent: QueuePos,
    waiting: u32,
    bytes: u64,
}

impl Queue {
    /// The first position whose delivery is not complete.
    pub fn base(&self) -> QueuePos {
        self.base
    }

    /// The position that the next message will get.
    pub fn tail(&self) -> QueuePos {
        QueuePos(self.base.0 + self.slots.len() as u64)
    }

    /// The sent mark: messages below this position may have been sent.
    pub(crate) fn sent(&self) -> QueuePos {
        self.sent
    }

    /// The number of unacknowledged messages and their total size in bytes.
    pub fn backlog(&self) -> (u32, u64) {
        (self.waiting, self.bytes)
    }

    /// The approximate memory of the queue, without its messages.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.slots.memory_bytes() as u64
    }

    /// The slot at `position`; `None` outside `base..tail`.
    pub fn get(&self, position: QueuePos) -> Option<&QueueSlot> {
        let index = position.0.checked_sub(self.base.0)?;
        self.slots.get(usize::try_from(index).ok()?)
    }

    /// All slots with their positions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (QueuePos, &QueueSlot)> {
        (self.base.0..).map(QueuePos).zip(self.slots.iter())
    }

    /// The slots, starting at the base.
    pub(super) fn slots(&self) -> &SlotDeque {
        &self.slots
    }

    /// Copies the slots from `from` on. Unlike [`Queue::iter`], this keeps a long queue packed.
    pub(crate) fn scan(&self, from: QueuePos) -> impl Iterator<Item = (QueuePos, QueueSlot)> {
        let from = from.clamp(self.base, self.tail());
        (from.0..).map(QueuePos).zip(self.slots.scan((from.0 - self.base.0) as usize))
    }

    /// Builds a queue from the fields in a snapshot.
    pub(super) fn from_parts(
        base: QueuePos,
        slots: SlotDeque,
        sent: QueuePos,
        waiting: u32,
        bytes: u64,
    ) -> Self {
        Queue { base, slots, sent, waiting, bytes }
    }

    /// The fields that follow the slots in a snapshot.
    pub(super) fn after_slots(&self) -> impl Serialize + use<> {
        (self.sent, self.waiting, self.bytes)
    }

    /// Copies the messages that came through shared subscriptions.
    pub(super) fn shared(&self) -> Vec<(QueuePos, QueuedMessage)> {
        self.slots.shared().map(|(index, queued)| (QueuePos(self.base.0 + index as u64), queued)).collect()
    }

    pub(super) fn push(&mut self, queued: QueuedMessage, bytes: u64) {
        self.waiting += 1;
        self.bytes += bytes;
        self.slots.push_back(self.base, QueueSlot::Waiting(queued));
    }

    /// Returns whether the next appended slot will get `position`. If the queue is empty and starts
    /// before `position`, it is first advanced to start there.
    pub(super) fn try_continue_at(&mut self, position: QueuePos) -> bool {
        if self.slots.is_empty() && self.base < position {
            self.base = position;
        }
        self.tail() == position
    }

    /// Appends a position that holds no message: a QoS 2 delivery that awaits only PUBREL and
    /// PUBCOMP if `is_received`, and otherwise a completed delivery.
    pub(super) fn push_without_message(&mut self, is_received: bool) {
        if is_received {
            self.slots.push_back(self.base, QueueSlot::Received);
        } else if self.slots.is_empty() {
            self.base = self.base.next();
        } else {
            self.slots.push_back(self.base, QueueSlot::Done);
        }
    }

    /// Takes the message out of a waiting slot and marks the slot `Received` or `Done`. Then
    /// advances the base past all completed slots. Calls `bytes` only for a message that it returns.
    ///
    /// Returns `None` if the slot holds no message or does not exist, as with duplicate progress
    /// reports. A `Received` slot can still become `Done` in that case.
    pub(super) fn finish(
        &mut self,
        position: QueuePos,
        received: bool,
        bytes: impl FnOnce(&QueuedMessage) -> u64,
    ) -> Option<QueuedMessage> {
        let index = usize::try_from(position.0.checked_sub(self.base.0)?).ok()?;
        let slot = self.slots.get_mut(index)?;
        let after = if received { QueueSlot::Received } else { QueueSlot::Done };
        let taken = match slot {
            QueueSlot::Waiting(_) => match std::mem::replace(slot, after) {
                QueueSlot::Waiting(queued) => {
                    self.waiting -= 1;
                    self.bytes -= bytes(&queued);
                    Some(queued)
                }
                QueueSlot::Received | QueueSlot::Done => None,
            },
            QueueSlot::Received => {
                *slot = after;
                None
            }
            QueueSlot::Done => None,
        };
        self.advance_base();
        taken
    }

    /// Completes the waiting slots at `positions`, which are in ascending order, and returns their messages.
    /// Unlike [`Queue::finish`], this keeps a long queue packed.
    pub(super) fn discard(
        &mut self,
        positions: &[QueuePos],
        bytes: impl Fn(&QueuedMessage) -> u64,
    ) -> Vec<QueuedMessage> {
        let indices: Vec<_> = positions.iter().map(|position| (position.0 - self.base.0) as usize).collect();
        let mut taken = Vec::new();
        self.slots.update(&indices, |slot| {
            let QueueSlot::Waiting(queued) = std::mem::replace(slot, QueueSlot::Done) else {
                unreachable!("only a waiting message is discarded")
            };
            self.waiting -= 1;
            self.bytes -= bytes(&queued);
            taken.push(queued);
        });
        self.advance_base();
        taken
    }

    /// Appends the messages of `first`, at `start` or later, and then moves the messages in the `moved` ranges
    /// behind them. No position is reused, so a late progress report cannot complete another message. Messages of
    /// shared subscriptions stay, because their assignments refer to their positions.
    pub(super) fn requeue_behind(
        &mut self,
        mut first: Queue,
        start: QueuePos,
        moved: impl IntoIterator<Item = Range<QueuePos>>,
        bytes: impl Fn(&QueuedMessage) -> u64,
    ) {
        let end = self.tail();
        while !self.try_continue_at(start) && self.tail() < start {
            self.push_without_message(false);
        }
        for (queued, _) in first.drain() {
            let size = bytes(&queued);
            self.push(queued, size);
        }
        for range in moved {
            let end = range.end.min(end).0;
            for from in (range.start.max(self.base).0..end).step_by(REQUEUE_CHUNK) {
                let to = end.min(from + REQUEUE_CHUNK as u64);
                let slots = self.scan(QueuePos(from)).take_while(|(position, _)| position.0 < to);
                let own =
                    slots.filter(|(_, slot)| matches!(slot, QueueSlot::Waiting(it) if it.group.is_none()));
                let positions: Vec<QueuePos> = own.map(|(position, _)| position).collect();
                for queued in self.discard(&positions, &bytes) {
                    let size = bytes(&queued);
                    self.push(queued, size);
                }
            }
        }
    }

    fn advance_base(&mut self) {
        while matches!(self.slots.front(), Some(QueueSlot::Done)) {
            self.slots.pop_front();
            self.base = self.base.next();
        }
    }

    /// Records that messages below position `mark` may have been sent. The recorded position never
    /// decreases and never passes the end of the queue.
    pub(super) fn mark_sent(&mut self, mark: QueuePos) {
        self.sent = self.sent.max(mark.min(self.tail()));
    }

    /// Whether a QoS 0 delivery is waiting. Takes linear time.
    pub(super) fn has_qos0(&self) -> bool {
        self.scan(self.base)
            .any(|(_, slot)| matches!(slot, QueueSlot::Waiting(it) if it.qos == QoS::AtMostOnce))
    }

    /// Removes all waiting messages, in order, each with whether it may have been sent.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (QueuedMessage, bool)> + use<> {
        let (base, sent) = (self.base, self.sent);
        let mut slots = std::mem::take(&mut self.slots);
        (self.waiting, self.bytes) = (0, 0);
        let slots = std::iter::from_fn(move || slots.pop_front());
        slots.enumerate().filter_map(move |(index, slot)| match slot {
            QueueSlot::Waiting(queued) => Some((queued, QueuePos(base.0 + index as u64) < sent)),
            QueueSlot::Received | QueueSlot::Done => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Offset, QoS, Queue, QueuePos, QueuedMessage};

    fn queued(offset: u64) -> QueuedMessage {
        QueuedMessage {
            offset: Offset(offset),
            qos: QoS::ExactlyOnce,
            retain: false,
            subscription_ids: vec![],
            group: None,
        }
    }

    #[test]
    fn base_advances_past_done_slots_and_stops_at_pending_pubrel() {
        let mut queue = Queue::default();
        for offset in 0..3 {
            queue.push(queued(offset), 10);
        }
        assert!(queue.finish(QueuePos(1), false, |_| 10).is_some());
        assert!(queue.finish(QueuePos(0), true, |_| 10).is_some());
        assert_eq!((queue.base(), queue.backlog()), (QueuePos(0), (1, 10)));
        assert!(queue.finish(QueuePos(0), false, |_| 10).is_none(), "PUBREC already released the message");
        assert_eq!((queue.base(), queue.tail()), (QueuePos(2), QueuePos(3)));
    }

    #[test]
    fn duplicate_progress_is_idempotent() {
        let mut queue = Queue::default();
        queue.push(queued(7), 10);
        assert!(queue.finish(QueuePos(0), false, |_| 10).is_some());
        assert!(queue.finish(QueuePos(0), false, |_| 10).is_none());
        assert!(queue.finish(QueuePos(9), true, |_| 10).is_none());
        assert_eq!(queue.base(), QueuePos(1));
    }

    #[test]
    fn the_sent_mark_does_not_pass_the_tail() {
        let mut queue = Queue::default();
        queue.push(queued(0), 1);
        queue.mark_sent(QueuePos(5));
        queue.push(queued(1), 1);
        let sent: Vec<bool> = queue.drain().map(|(_, sent)| sent).collect();
        assert_eq!(sent, [true, false]);
    }
}
