//! Sends a connection's publish acknowledgements in the order of its PUBLISH packets, regardless of
//! the order in which shards answer. \[MQTT-4.6.0-2, -3\]

use crate::gateway::inbound::ResponseCodes;
use crate::replication::{CommitProof, Receipt};
use std::collections::VecDeque;

/// The sequence number of a publish within its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PublishSequence(u64);

#[derive(Debug)]
struct PendingAck {
    receipt: Receipt,
    /// The shard's answer: `None` while it is pending, and `Some(None)` if no acknowledgement is to
    /// be sent.
    answer: Option<Option<(CommitProof, ResponseCodes)>>,
}

/// The unacknowledged publishes of one connection, in order.
#[derive(Debug, Default)]
pub(super) struct AckQueue {
    first: u64,
    places: VecDeque<PendingAck>,
}

impl AckQueue {
    /// Appends a publish and returns its sequence number.
    pub(super) fn take(&mut self, receipt: Receipt) -> PublishSequence {
        self.places.push_back(PendingAck { receipt, answer: None });
        PublishSequence(self.first + self.places.len() as u64 - 1)
    }

    /// Records the answer to a publish. `None` means no acknowledgement, because the connection is
    /// closing.
    pub(super) fn finish(&mut self, ack_slot: PublishSequence, answer: Option<(CommitProof, ResponseCodes)>) {
        let index = ack_slot.0.checked_sub(self.first).and_then(|index| usize::try_from(index).ok());
        if let Some(place) = index.and_then(|index| self.places.get_mut(index)) {
            place.answer = Some(answer);
        }
    }

    /// Removes and returns the oldest publish if its answer is known.
    pub(super) fn next(&mut self) -> Option<(Receipt, Option<(CommitProof, ResponseCodes)>)> {
        let place = self.places.pop_front_if(|place| place.answer.is_some())?;
        self.first += 1;
        Some((place.receipt, place.answer.expect("only answered publishes are popped")))
    }

    /// The number of publishes that wait for their acknowledgement.
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether no publish is waiting for its acknowledgement.
    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }
}
