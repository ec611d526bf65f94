//! The in-flight window of one queue towards one client: the positions sent on this connection, and
//! the acknowledgement that each awaits.
//!
//! ```text
//!   QoS 1:  send ──► AwaitingPubAck ──PUBACK────────────────► Done
//!
//!   QoS 2:  send ──► AwaitingPubRec ──PUBREC with an error──► Done
//!                          │ PUBREC
//!                          ▼
//!                   CommittingPubRec
//!                          │ the PUBREC is durable; send PUBREL
//!                          ▼
//!                   AwaitingPubComp ──PUBCOMP───────────────► Done
//! ```
//!
//! Packet identifiers are derived from queue positions: `first + position mod len`, where `first`
//! and `len` describe the queue's range of the identifier space.

use crate::base::ids::{PacketId, QueuePos};
use crate::codec::packet::QoS;
use std::collections::VecDeque;

/// A range of the packet identifier space: `len` identifiers starting at `first`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PacketIdRange {
    first: u16,
    len: u16,
}

impl PacketIdRange {
    /// Returns range number `index` out of `count` ranges of equal size.
    ///
    /// # Panics
    /// If `index` is not below `count`.
    pub(crate) const fn of(index: u16, count: u16) -> Self {
        assert!(index < count, "the range index must be below the range count");
        let len = u16::MAX / count;
        PacketIdRange { first: 1 + index * len, len }
    }

    /// Returns the maximum distance between the oldest incomplete position and the next one to
    /// send. It is half of the range, so two incomplete positions never share a packet identifier.
    pub(crate) const fn span_max(self) -> u16 {
        self.len / 2
    }

    /// Whether `id` is in this range.
    pub(crate) fn has(self, id: PacketId) -> bool {
        id.get().checked_sub(self.first).is_some_and(|step| step < self.len)
    }

    /// Returns the packet identifier of a queue position.
    pub(crate) fn id(self, position: QueuePos) -> PacketId {
        let step = u16::try_from(position.0 % u64::from(self.len))
            .expect("the remainder of a u16 divisor fits in a u16");
        PacketId::new(self.first + step).expect("the first identifier of a range is at least 1")
    }

    /// The identifier that follows `id` after `steps` positions, which must not exceed the range's length.
    fn after(self, id: PacketId, steps: usize) -> PacketId {
        let (step, len) = (usize::from(id.get() - self.first) + steps, usize::from(self.len));
        let step =
            u16::try_from(step.checked_sub(len).unwrap_or(step)).expect("the step is within the range");
        PacketId::new(self.first + step).expect("the first identifier of a range is at least 1")
    }

    /// The number of positions from `from` to `id`, or `None` if `id` is outside this range.
    fn distance(self, from: PacketId, id: PacketId) -> Option<u16> {
        let (from, id) = (from.get(), self.has(id).then_some(id.get())?);
        Some(id.checked_sub(from).unwrap_or_else(|| self.len - (from - id)))
    }
}

/// The acknowledgement state of a sent position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckState {
    AwaitingPubAck,
    AwaitingPubRec,
    CommittingPubRec,
    AwaitingPubComp,
    Done,
}

/// The result of matching a received PUBREC against the in-flight messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PubRecOutcome {
    /// The client has received the QoS 2 message at this queue position.
    Received(QueuePos),
    /// The PUBREC is a duplicate: PUBREL was already sent or will follow, or the message is about
    /// to be resent.
    Repeated,
    /// No message with this identifier awaits PUBREC.
    Unknown,
}

/// The in-flight window of one queue.
#[derive(Debug)]
pub struct InFlightWindow {
    range: PacketIdRange,
    base: QueuePos,
    /// The identifier of `base`. Counting from it spares each message the divisions.
    base_id: PacketId,
    slots: VecDeque<AckState>,
    in_flight: u16,
    /// The number of in-flight QoS 2 messages.
    in_flight_qos2: u16,
    /// Messages below this queue position may have been sent on an earlier connection.
    sent_before: QueuePos,
}

impl InFlightWindow {
    /// A window that begins at `base`, with nothing sent on this connection. Messages below
    /// `sent_before` may have been sent on an earlier one.
    pub(crate) fn new(range: PacketIdRange, base: QueuePos, sent_before: QueuePos) -> Self {
        let (base_id, slots) = (range.id(base), VecDeque::new());
        InFlightWindow { range, base, base_id, slots, in_flight: 0, in_flight_qos2: 0, sent_before }
    }

    /// Returns the lowest position whose delivery is not complete.
    pub(crate) fn base(&self) -> QueuePos {
        self.base
    }

    /// The next position to send.
    pub(crate) fn next(&self) -> QueuePos {
        QueuePos(self.base.0 + self.slots.len() as u64)
    }

    /// Whether a message that may have been sent on an earlier connection has yet to be sent on this one.
    pub(crate) fn has_retransmissions(&self) -> bool {
        self.next() < self.sent_before
    }

    /// The first position that has not been sent on any connection.
    pub(super) fn first_unsent(&self) -> QueuePos {
        self.next().max(self.sent_before)
    }

    /// Whether another message can be sent without risking reuse of a packet identifier. This is
    /// separate from Receive Maximum: the oldest message may stay unacknowledged while later ones
    /// complete.
    pub(crate) fn has_capacity(&self) -> bool {
        self.slots.len() < usize::from(self.range.span_max())
    }

    /// Returns the number of in-flight messages, which count against Receive Maximum.
    /// \[MQTT-4.9.0-2\]
    pub(crate) fn in_flight(&self) -> u16 {
        self.in_flight
    }

    /// Returns the number of in-flight QoS 2 messages.
    pub(crate) fn in_flight_qos2(&self) -> u16 {
        self.in_flight_qos2
    }

    /// Counts the in-flight messages, and those with QoS 2, from the state of each position.
    pub(crate) fn recount(&self) -> (u16, u16) {
        self.slots.iter().fold((0, 0), |(all, qos2), slot| match slot {
            AckState::Done => (all, qos2),
            AckState::AwaitingPubAck => (all + 1, qos2),
            AckState::AwaitingPubRec | AckState::CommittingPubRec | AckState::AwaitingPubComp => {
                (all + 1, qos2 + 1)
            }
        })
    }

    /// Whether the message at `position` was sent, and awaits PUBACK or PUBREC.
    pub(crate) fn awaits_receipt(&self, position: QueuePos) -> bool {
        let index = position.0.checked_sub(self.base.0).and_then(|index| usize::try_from(index).ok());
        let slot = index.and_then(|index| self.slots.get(index));
        matches!(slot, Some(AckState::AwaitingPubAck | AckState::AwaitingPubRec))
    }

    /// Whether `id` is in this window's packet identifier range.
    pub(crate) fn owns(&self, id: PacketId) -> bool {
        self.range.has(id)
    }

    /// Returns the packet identifier of the next queue position to send.
    pub(crate) fn next_id(&self) -> PacketId {
        self.range.after(self.base_id, self.slots.len())
    }

    /// Marks the next queue position as an in-flight PUBLISH, and returns its packet identifier.
    pub(crate) fn send_publish(&mut self, qos: QoS) -> PacketId {
        self.in_flight += 1;
        if qos == QoS::ExactlyOnce {
            self.in_flight_qos2 += 1;
            return self.take_next(AckState::AwaitingPubRec);
        }
        self.take_next(AckState::AwaitingPubAck)
    }

    /// Marks the next queue position as awaiting PUBCOMP, and returns its packet identifier. Used
    /// to resend a PUBREL that is outstanding from an earlier connection.
    pub(crate) fn send_release(&mut self) -> PacketId {
        self.in_flight += 1;
        self.in_flight_qos2 += 1;
        self.take_next(AckState::AwaitingPubComp)
    }

    /// Marks the next queue position as complete without sending anything.
    pub fn skip(&mut self) {
        self.take_next(AckState::Done);
        self.trim();
    }

    /// Handles PUBACK. Returns the position that it completes, if any.
    pub(crate) fn on_puback(&mut self, id: PacketId) -> Option<QueuePos> {
        self.complete(id, |slot| slot == AckState::AwaitingPubAck)
    }

    /// Handles a PUBREC with a success reason code.
    pub(crate) fn on_pubrec(&mut self, id: PacketId) -> PubRecOutcome {
        let Some(position) = self.position(id) else { return PubRecOutcome::Unknown };
        let Some((position, slot)) = self.slot(id) else {
            // The PUBREC may acknowledge a message from an earlier connection, which will be
            // resent. Replying that the identifier is unknown would make the client treat the
            // resend as a new message. [MQTT-4.3.3-10]
            return if position < self.sent_before {
                PubRecOutcome::Repeated
            } else {
                PubRecOutcome::Unknown
            };
        };
        match slot {
            AckState::AwaitingPubRec => {
                marker!(Qos2ReceiptCommitting);
                *slot = AckState::CommittingPubRec;
                PubRecOutcome::Received(position)
            }
            AckState::CommittingPubRec | AckState::AwaitingPubComp => PubRecOutcome::Repeated,
            AckState::AwaitingPubAck | AckState::Done => PubRecOutcome::Unknown,
        }
    }

    /// Handles a PUBREC with an error reason code. Returns the position that it completes, if any.
    /// \[MQTT-4.4.0-2\]
    pub(crate) fn on_pubrec_error(&mut self, id: PacketId) -> Option<QueuePos> {
        self.complete(id, |slot| slot == AckState::AwaitingPubRec)
    }

    /// Records that the client's PUBREC for `position` is committed to the log. Returns the packet
    /// identifier of the PUBREL to send.
    pub(crate) fn on_received_committed(&mut self, position: QueuePos) -> Option<PacketId> {
        let id = self.range.id(position);
        let (found, slot) = self.slot(id)?;
        if found != position || *slot != AckState::CommittingPubRec {
            return None;
        }
        marker!(Qos2DeliveryReleased);
        *slot = AckState::AwaitingPubComp;
        Some(id)
    }

    /// Handles PUBCOMP. Returns the position that it completes, if any.
    pub(crate) fn on_pubcomp(&mut self, id: PacketId) -> Option<QueuePos> {
        self.complete(id, |slot| slot == AckState::AwaitingPubComp)
    }

    /// Whether an acknowledgement for QoS `acked_qos` mismatches the QoS of the in-flight message
    /// `id`.
    pub(crate) fn is_qos_mismatch(&mut self, id: PacketId, acked_qos: QoS) -> bool {
        match self.slot(id) {
            Some((_, AckState::AwaitingPubAck)) => acked_qos == QoS::ExactlyOnce,
            Some((_, AckState::AwaitingPubRec | AckState::CommittingPubRec | AckState::AwaitingPubComp)) => {
                acked_qos == QoS::AtLeastOnce
            }
            Some((_, AckState::Done)) | None => false,
        }
    }

    fn take_next(&mut self, state: AckState) -> PacketId {
        let id = self.next_id();
        assert!(
            self.slots.len() < usize::from(self.range.len),
            "a packet identifier would be reused while in flight"
        );
        self.slots.push_back(state);
        id
    }

    /// The first position from the base on that maps to `id`.
    fn position(&self, id: PacketId) -> Option<QueuePos> {
        Some(QueuePos(self.base.0 + u64::from(self.range.distance(self.base_id, id)?)))
    }

    fn slot(&mut self, id: PacketId) -> Option<(QueuePos, &mut AckState)> {
        let position = self.position(id)?;
        let index = usize::try_from(position.0 - self.base.0).ok()?;
        Some((position, self.slots.get_mut(index)?))
    }

    fn complete(&mut self, id: PacketId, expected: impl Fn(AckState) -> bool) -> Option<QueuePos> {
        let (position, slot) = self.slot(id)?;
        if !expected(*slot) {
            return None;
        }
        let is_qos2 = *slot != AckState::AwaitingPubAck;
        *slot = AckState::Done;
        self.in_flight -= 1;
        self.in_flight_qos2 -= u16::from(is_qos2);
        self.trim();
        Some(position)
    }

    fn trim(&mut self) {
        while self.slots.pop_front_if(|slot| *slot == AckState::Done).is_some() {
            (self.base, self.base_id) = (self.base.next(), self.range.after(self.base_id, 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{InFlightWindow, PacketIdRange, PubRecOutcome, QoS, QueuePos};

    #[test]
    fn ranges_do_not_overlap_and_wrap_within_themselves() {
        let (low, high) = (PacketIdRange::of(0, 2), PacketIdRange::of(1, 2));
        assert_eq!(low.id(QueuePos(0)).get(), 1);
        assert_eq!(low.id(QueuePos(32_766)).get(), 32_767);
        assert_eq!(low.id(QueuePos(32_767)).get(), 1);
        assert_eq!(high.id(QueuePos(0)).get(), 32_768);
        assert_eq!(high.id(QueuePos(32_766)).get(), 65_534);
        for (base, steps) in [(0, 0), (100_000, 9), (32_760, 9), (32_766, 32_766)] {
            let (from, to) = (low.id(QueuePos(base)), low.id(QueuePos(base + u64::from(steps))));
            assert_eq!((low.after(from, steps.into()), low.distance(from, to)), (to, Some(steps)));
            assert_eq!(low.distance(from, high.id(QueuePos(base))), None, "it belongs to the next range");
        }
        // Three ranges cover the identifier space exactly.
        let last = PacketIdRange::of(2, 3);
        assert_eq!(last.id(QueuePos(21_844)).get(), u16::MAX);
        assert!(last.has(last.id(QueuePos(21_844))) && !high.has(last.id(QueuePos(21_844))));
    }

    #[test]
    fn pubrel_is_sent_only_after_pubrec_is_durable() {
        let mut window = InFlightWindow::new(PacketIdRange::of(1, 2), QueuePos(5), QueuePos(5));
        let id = window.send_publish(QoS::ExactlyOnce);
        assert_eq!(window.on_puback(id), None, "PUBACK does not answer QoS 2");
        assert_eq!(window.on_pubcomp(id), None, "nothing was released");
        assert_eq!(window.on_pubrec(id), PubRecOutcome::Received(QueuePos(5)));
        assert_eq!(window.on_pubcomp(id), None, "PUBREL was not sent");
        assert_eq!(window.on_pubrec(id), PubRecOutcome::Repeated);
        assert_eq!(window.on_received_committed(QueuePos(5)), Some(id));
        assert_eq!(window.on_received_committed(QueuePos(5)), None);
        assert_eq!(window.on_pubcomp(id), Some(QueuePos(5)));
        assert_eq!((window.in_flight(), window.next()), (0, QueuePos(6)));
        assert_eq!(window.on_pubrec(id), PubRecOutcome::Unknown);
    }

    #[test]
    fn acknowledgements_out_of_order_hold_the_base_back() {
        let mut window = InFlightWindow::new(PacketIdRange::of(0, 2), QueuePos(0), QueuePos(0));
        let first = window.send_publish(QoS::AtLeastOnce);
        let second = window.send_publish(QoS::AtLeastOnce);
        assert_eq!(window.on_puback(second), Some(QueuePos(1)));
        assert_eq!(window.in_flight(), 1);
        assert_eq!(window.on_puback(second), None);
        assert_eq!(window.on_puback(first), Some(QueuePos(0)));
        window.skip();
        assert_eq!(window.next(), QueuePos(3));
    }

    #[test]
    fn pubrec_for_an_earlier_connection_waits_for_the_resend() {
        let mut window = InFlightWindow::new(PacketIdRange::of(1, 2), QueuePos(3), QueuePos(5));
        let id = |position| PacketIdRange::of(1, 2).id(QueuePos(position));
        assert_eq!(window.on_pubrec(id(4)), PubRecOutcome::Repeated);
        assert_eq!(window.on_pubrec(id(5)), PubRecOutcome::Unknown, "position 5 was never sent");
        window.send_publish(QoS::ExactlyOnce);
        assert_eq!(window.on_pubrec(id(3)), PubRecOutcome::Received(QueuePos(3)));
    }

    #[test]
    fn one_unacknowledged_message_stops_the_window_before_identifiers_run_out() {
        let mut window = InFlightWindow::new(PacketIdRange::of(0, 2), QueuePos(0), QueuePos(0));
        window.send_publish(QoS::AtLeastOnce);
        let mut sent = 1;
        while window.has_capacity() {
            let id = window.send_publish(QoS::AtLeastOnce);
            assert!(window.on_puback(id).is_some());
            sent += 1;
        }
        assert_eq!((sent, window.in_flight()), (16_383, 1));
        assert!(window.on_puback(PacketIdRange::of(0, 2).id(QueuePos(0))).is_some());
        assert!(window.has_capacity());
    }

    #[test]
    fn resumed_pubrel_stays_in_flight_until_pubcomp() {
        let mut window = InFlightWindow::new(PacketIdRange::of(0, 2), QueuePos(7), QueuePos(8));
        let id = window.send_release();
        assert_eq!((window.in_flight(), window.on_pubrec(id)), (1, PubRecOutcome::Repeated));
        assert_eq!((window.on_pubcomp(id), window.in_flight()), (Some(QueuePos(7)), 0));
    }

    #[test]
    fn a_refused_message_is_complete() {
        let mut window = InFlightWindow::new(PacketIdRange::of(0, 2), QueuePos(7), QueuePos(7));
        let qos1 = window.send_publish(QoS::AtLeastOnce);
        let qos2 = window.send_publish(QoS::ExactlyOnce);
        assert!(window.owns(qos2) && !window.owns(PacketIdRange::of(1, 2).id(QueuePos(8))));
        assert_eq!(window.on_pubrec_error(qos1), None, "PUBREC does not answer QoS 1");
        assert_eq!((window.on_pubrec_error(qos2), window.in_flight()), (Some(QueuePos(8)), 1));
    }
}
