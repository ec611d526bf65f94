//! Holds each acknowledgement until its record, and all earlier ones, are committed.

use crate::record::DatabaseChange;
use broker_core::codec::packet::Ack;
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::PacketId;
use std::collections::VecDeque;

/// The queue is full at this size. The broker's window bounds neither QoS 0 nor the size of the payloads.
const BYTES_MAX: usize = 32 << 20;
/// A batch ends with the entry that reaches this size.
const BATCH_BYTES: usize = 1 << 20;
/// The approximate memory of an entry, apart from its message.
const ENTRY_BYTES: usize = 256;

struct PendingRecord {
    /// `None` for a message that is only acknowledged, and while the writer has the record.
    record: Option<DatabaseChange>,
    ack: Option<(QoS, PacketId)>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct CommitQueue {
    entries: VecDeque<PendingRecord>,
    /// The number of entries at the front that are being committed.
    committing: usize,
    bytes: usize,
}

impl CommitQueue {
    pub(super) fn push(&mut self, record: Option<DatabaseChange>, ack: Option<(QoS, PacketId)>) {
        let bytes = ENTRY_BYTES
            + if let Some(DatabaseChange::Reading(reading)) = &record { reading.bytes() } else { 0 };
        self.bytes += bytes;
        self.entries.push_back(PendingRecord { record, ack, bytes });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Starts the next commit, unless one is in progress.
    pub(super) fn take_batch(&mut self) -> Option<Vec<DatabaseChange>> {
        if self.committing > 0 || self.entries.is_empty() {
            return None;
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for entry in &mut self.entries {
            batch.extend(entry.record.take());
            self.committing += 1;
            bytes += entry.bytes;
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        Some(batch)
    }

    /// Releases the acknowledgements of the committed batch, in the order of arrival. \[MQTT-4.6.0-2\]
    ///
    /// Returns the number of its entries.
    pub(super) fn on_committed(&mut self, out: &mut Vec<Packet>) -> usize {
        let count = std::mem::take(&mut self.committing);
        for entry in self.entries.drain(..count) {
            self.bytes -= entry.bytes;
            out.extend(entry.ack.map(|(qos, id)| {
                let ack = Ack::new(id, ReasonCode::Success);
                if qos == QoS::ExactlyOnce { Packet::PubRec(ack) } else { Packet::PubAck(ack) }
            }));
        }
        count
    }

    /// Drops the acknowledgements, whose identifiers may name other messages on the next connection. The
    /// records stay, because the broker resends neither QoS 0 nor the messages of a lost session.
    pub(super) fn on_disconnected(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.ack = None);
    }
}
