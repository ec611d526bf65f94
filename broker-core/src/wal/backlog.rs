//! A FIFO queue of writes that the driver has accepted but not yet appended to the WAL, because the
//! WAL is busy or the disk is full.

use super::data::WalRecord;
use super::disk::Disk;
use super::engine::Wal;
use super::error::WalError;
use crate::base::ids::{Lsn, WriteId};
use std::collections::VecDeque;

/// Estimated overhead of one record, in memory or on disk, in addition to its body.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// Writes that have not been appended to the WAL yet.
#[derive(Debug, Default)]
pub struct PendingWrites {
    records: Vec<WalRecord>,
    /// The ID of each queued write and the LSN of its last record.
    writes: VecDeque<(WriteId, Lsn)>,
    bytes: u64,
}

impl PendingWrites {
    /// Queues a write.
    pub fn push(&mut self, write: WriteId, records: Vec<WalRecord>) {
        let last = records.last().map_or(Lsn(0), |record| record.lsn);
        let (bytes, writes) = (bytes_of(&records), VecDeque::from([(write, last)]));
        self.extend(PendingWrites { records, writes, bytes });
    }

    /// Moves all writes of `later` to the end of this queue.
    pub fn extend(&mut self, mut later: PendingWrites) {
        if self.writes.is_empty() {
            *self = later;
            return;
        }
        self.records.append(&mut later.records);
        self.writes.append(&mut later.writes);
        self.bytes += later.bytes;
    }

    /// Appends as many records as `wal` has space for. Returns the last write that is now fully
    /// appended; the caller must still sync the WAL.
    ///
    /// # Errors
    /// If a disk operation fails. A full disk is not an error.
    pub fn append_to<D: Disk>(&mut self, wal: &mut Wal<D>) -> Result<Option<WriteId>, WalError> {
        let appended = wal.append_fitting(&self.records)?;
        self.bytes -= bytes_of(&self.records[..appended]);
        self.records.drain(..appended);
        let mut last = None;
        while let Some((write, _)) = self.writes.pop_front_if(|(_, end)| *end <= wal.last_lsn()) {
            last = Some(write);
        }
        Ok(last)
    }

    /// Whether no write is queued.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The approximate size of the queued records, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

fn bytes_of(records: &[WalRecord]) -> u64 {
    records.iter().map(|record| record.body.len() as u64 + RECORD_OVERHEAD_BYTES).sum()
}
