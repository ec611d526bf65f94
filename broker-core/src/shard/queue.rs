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

use crate::base::ids::{Offset, Position};
use crate::codec::packet::QoS;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use slots::Slots;
use std::ops::Range;
use std::rc::Rc;

/// The last subscription identifier of a message that its recipient was not allowed to read when it was queued. It is
/// never sent. Queues and backups store it, so it must not change.
pub(super) const DENIED_MARK: u32 = 262_144_002;

/// The number of positions that [`Queue::requeue_behind`] unpacks at a time.
const REQUEUE_CHUNK: usize = 8_192;

/// A message queued for one session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Queued {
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

impl Queued {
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
pub enum Slot {
    /// The message has not been acknowledged.
    Waiting(Queued),
    /// QoS 2: PUBREC has arrived and PUBREL must be sent. The message itself is no longer needed.
    Received,
    /// Delivery is complete. The slot is kept only until all earlier slots are complete too.
    Done,
}

/// The queue of one session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    base: Position,
    slots: Slots,
    sent: Position,
    waiting: u32,
    bytes: u64,
}

impl Queue {
    /// The first position whose delivery is not complete.
    pub fn base(&self) -> Position {
        self.base
    }

    /// The position that the next message will get.
    pub fn tail(&self) -> Position {
        Position(self.base.0 + self.slots.len() as u64)
    }

    /// The sent mark: messages below this position may have been sent.
    pub(crate) fn sent(&self) -> Position {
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
    pub fn get(&self, position: Position) -> Option<&Slot> {
        let index = position.0.checked_sub(self.base.0)?;
        self.slots.get(usize::try_from(index).ok()?)
    }

    /// All slots with their positions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Position, &Slot)> {
        (self.base.0..).map(Position).zip(self.slots.iter())
    }

    /// The slots, starting at the base.
    pub(super) fn slots(&self) -> &Slots {
        &self.slots
    }

    /// Copies the slots from `from` on. Unlike [`Queue::iter`], this keeps a long queue packed.
    pub(crate) fn scan(&self, from: Position) -> impl Iterator<Item = (Position, Slot)> {
        let from = from.clamp(self.base, self.tail());
        (from.0..).map(Position).zip(self.slots.scan((from.0 - self.base.0) as usize))
    }

    /// Builds a queue from the fields in a snapshot.
    pub(super) fn from_parts(base: Position, slots: Slots, sent: Position, waiting: u32, bytes: u64) -> Self {
        Queue { base, slots, sent, waiting, bytes }
    }

    /// The fields that follow the slots in a snapshot.
    pub(super) fn after_slots(&self) -> impl Serialize + use<> {
        (self.sent, self.waiting, self.bytes)
    }

    /// Copies the messages that came through shared subscriptions.
    pub(super) fn shared(&self) -> Vec<(Position, Queued)> {
        self.slots.shared().map(|(index, queued)| (Position(self.base.0 + index as u64), queued)).collect()
    }

    pub(super) fn push(&mut self, queued: Queued, bytes: u64) {
        self.waiting += 1;
        self.bytes += bytes;
        self.slots.push_back(self.base, Slot::Waiting(queued));
    }

    /// Returns whether the next appended slot will get `position`. If the queue is empty and starts
    /// before `position`, it is first advanced to start there.
    pub(super) fn try_continue_at(&mut self, position: Position) -> bool {
        if self.slots.is_empty() && self.base < position {
            self.base = position;
        }
        self.tail() == position
    }

    /// Appends a position that holds no message: a QoS 2 delivery that awaits only PUBREL and
    /// PUBCOMP if `is_received`, and otherwise a completed delivery.
    pub(super) fn push_without_message(&mut self, is_received: bool) {
        if is_received {
            self.slots.push_back(self.base, Slot::Received);
        } else if self.slots.is_empty() {
            self.base = self.base.next();
        } else {
            self.slots.push_back(self.base, Slot::Done);
        }
    }

    /// Takes the message out of a waiting slot and marks the slot `Received` or `Done`. Then
    /// advances the base past all completed slots. Calls `bytes` only for a message that it returns.
    ///
    /// Returns `None` if the slot holds no message or does not exist, as with duplicate progress
    /// reports. A `Received` slot can still become `Done` in that case.
    pub(super) fn finish(
        &mut self,
        position: Position,
        received: bool,
        bytes: impl FnOnce(&Queued) -> u64,
    ) -> Option<Queued> {
        let index = usize::try_from(position.0.checked_sub(self.base.0)?).ok()?;
        let slot = self.slots.get_mut(index)?;
        let after = if received { Slot::Received } else { Slot::Done };
        let taken = match slot {
            Slot::Waiting(_) => match std::mem::replace(slot, after) {
                Slot::Waiting(queued) => {
                    self.waiting -= 1;
                    self.bytes -= bytes(&queued);
                    Some(queued)
                }
                Slot::Received | Slot::Done => None,
            },
            Slot::Received => {
                *slot = after;
                None
            }
            Slot::Done => None,
        };
        self.advance_base();
        taken
    }

    /// Completes the waiting slots at `positions`, which are in ascending order, and returns their messages.
    /// Unlike [`Queue::finish`], this keeps a long queue packed.
    pub(super) fn discard(&mut self, positions: &[Position], bytes: impl Fn(&Queued) -> u64) -> Vec<Queued> {
        let indices: Vec<_> = positions.iter().map(|position| (position.0 - self.base.0) as usize).collect();
        let mut taken = Vec::new();
        self.slots.update(&indices, |slot| {
            let Slot::Waiting(queued) = std::mem::replace(slot, Slot::Done) else {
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
        start: Position,
        moved: impl IntoIterator<Item = Range<Position>>,
        bytes: impl Fn(&Queued) -> u64,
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
                let slots = self.scan(Position(from)).take_while(|(position, _)| position.0 < to);
                let own = slots.filter(|(_, slot)| matches!(slot, Slot::Waiting(it) if it.group.is_none()));
                let positions: Vec<Position> = own.map(|(position, _)| position).collect();
                for queued in self.discard(&positions, &bytes) {
                    let size = bytes(&queued);
                    self.push(queued, size);
                }
            }
        }
    }

    fn advance_base(&mut self) {
        while matches!(self.slots.front(), Some(Slot::Done)) {
            self.slots.pop_front();
            self.base = self.base.next();
        }
    }

    /// Records that messages below position `mark` may have been sent. The recorded position never
    /// decreases and never passes the end of the queue.
    pub(super) fn mark_sent(&mut self, mark: Position) {
        self.sent = self.sent.max(mark.min(self.tail()));
    }

    /// Whether a QoS 0 delivery is waiting. Takes linear time.
    pub(super) fn has_qos0(&self) -> bool {
        self.scan(self.base).any(|(_, slot)| matches!(slot, Slot::Waiting(it) if it.qos == QoS::AtMostOnce))
    }

    /// Removes all waiting messages, in order, each with whether it may have been sent.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Queued, bool)> + use<> {
        let (base, sent) = (self.base, self.sent);
        let mut slots = std::mem::take(&mut self.slots);
        (self.waiting, self.bytes) = (0, 0);
        let slots = std::iter::from_fn(move || slots.pop_front());
        slots.enumerate().filter_map(move |(index, slot)| match slot {
            Slot::Waiting(queued) => Some((queued, Position(base.0 + index as u64) < sent)),
            Slot::Received | Slot::Done => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Offset, Position, QoS, Queue, Queued};

    fn queued(offset: u64) -> Queued {
        Queued {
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
        assert!(queue.finish(Position(1), false, |_| 10).is_some());
        assert!(queue.finish(Position(0), true, |_| 10).is_some());
        assert_eq!((queue.base(), queue.backlog()), (Position(0), (1, 10)));
        assert!(queue.finish(Position(0), false, |_| 10).is_none(), "PUBREC already released the message");
        assert_eq!((queue.base(), queue.tail()), (Position(2), Position(3)));
    }

    #[test]
    fn duplicate_progress_is_idempotent() {
        let mut queue = Queue::default();
        queue.push(queued(7), 10);
        assert!(queue.finish(Position(0), false, |_| 10).is_some());
        assert!(queue.finish(Position(0), false, |_| 10).is_none());
        assert!(queue.finish(Position(9), true, |_| 10).is_none());
        assert_eq!(queue.base(), Position(1));
    }

    #[test]
    fn the_sent_mark_does_not_pass_the_tail() {
        let mut queue = Queue::default();
        queue.push(queued(0), 1);
        queue.mark_sent(Position(5));
        queue.push(queued(1), 1);
        let sent: Vec<bool> = queue.drain().map(|(_, sent)| sent).collect();
        assert_eq!(sent, [true, false]);
    }
}
