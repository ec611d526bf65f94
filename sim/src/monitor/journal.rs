//! A copy of everything that a node has written to its WAL, against which recovery is checked.

use super::CheckResult;
use crate::disk::SimDisk;
use crate::history::{StateInvariant, StateViolation};
use broker_core::ids::{Lsn, NodeId};
use broker_core::wal::disk::Disk as _;
use broker_core::wal::{DataDirId, Recovered, Snapshot, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use sans_io_sim::disk::Disk;
use sans_io_sim::panics;
use sans_io_sim::rng::Rng;
use std::collections::BTreeMap;

/// The records and snapshots of one node, over all its restarts.
#[derive(Debug, Default)]
pub(super) struct WalJournal {
    /// The body of each record, from LSN 1 on.
    bodies: Vec<Bytes>,
    /// The last record that the WAL has reported as synced.
    pub(super) durable: Lsn,
    /// The chunks of each snapshot that may be on the disk, keyed by the last LSN that the snapshot covers.
    snapshots: BTreeMap<Lsn, Vec<Bytes>>,
    /// The last LSN covered by the latest snapshot that the WAL has reported as stored.
    stored: Lsn,
    /// The end of the log when the node emitted its latest snapshot, and the size of that snapshot.
    emitted: (Lsn, u64),
    /// The number of calls of `try_recovery` so far, only some of which run a trial recovery.
    occasions: u64,
    /// The number of stored snapshots that replaced an older one.
    replacements: u64,
}

impl WalJournal {
    pub(super) fn last(&self) -> Lsn {
        Lsn(self.bodies.len() as u64)
    }

    pub(super) fn body(&self, lsn: Lsn) -> Option<&Bytes> {
        self.bodies.get(position(Lsn(lsn.0.checked_sub(1)?)))
    }

    pub(super) fn push(&mut self, record: &WalRecord) {
        self.bodies.push(record.body.clone());
    }

    /// Notes a snapshot that is about to be written.
    pub(super) fn push_snapshot(&mut self, snapshot: &Snapshot) {
        self.emitted = (self.last(), size_of(snapshot));
        // The WAL keeps the stored snapshot if a new one covers the same records.
        if snapshot.upto > self.stored {
            self.snapshots.insert(snapshot.upto, snapshot.chunks.clone());
        }
    }

    /// Notes a stored snapshot, and returns whether it replaces an older one.
    pub(super) fn on_snapshot_stored(&mut self, snapshot: &Snapshot) -> bool {
        let replaces = Lsn(0) < self.stored && self.stored < snapshot.upto;
        // The WAL may fall back to the previous snapshot, but to no older one.
        if snapshot.upto > self.stored {
            self.snapshots = self.snapshots.split_off(&self.stored);
        }
        self.stored = snapshot.upto;
        replaces
    }

    /// The last LSN of the latest snapshot, if the next snapshot is overdue: the log has since grown by twice
    /// the size that should trigger a snapshot.
    pub(super) fn overdue_compaction(&self, snapshot_log_bytes: u64) -> Option<Lsn> {
        let (upto, snapshot_bytes) = self.emitted;
        let bytes: u64 = self.bodies.iter().skip(position(upto)).map(|body| body.len() as u64).sum();
        (bytes / 2 > snapshot_log_bytes.max(2 * snapshot_bytes)).then_some(upto)
    }

    /// The data that recovery would return if the WAL ended at record `last`. `None` if the stored snapshot
    /// is unknown or covers later records.
    pub(super) fn prefix(&self, last: Lsn) -> Option<Recovered> {
        let snapshot = match self.stored {
            Lsn(0) => None,
            upto => Some(Snapshot { upto, chunks: self.snapshots.get(&upto)?.clone() }),
        };
        let bodies = self.bodies.get(position(self.stored)..position(last))?;
        let numbered = (self.stored.0 + 1..).zip(bodies);
        let records = numbered.map(|(lsn, body)| WalRecord { lsn: Lsn(lsn), body: body.clone() }).collect();
        Some(Recovered { snapshot, records })
    }

    /// Resets the monitor's copy of the WAL to the data that a restarted node has recovered and synced.
    pub(super) fn restart(&mut self, recovered: &Recovered) {
        self.durable = last_of(recovered);
        self.bodies.truncate(position(self.durable));
        self.emitted =
            recovered.snapshot.as_ref().map_or((Lsn(0), 0), |snapshot| (snapshot.upto, size_of(snapshot)));
        self.stored = self.emitted.0;
        self.snapshots.retain(|upto, _| *upto <= self.stored);
    }

    /// Checks that `recovered` has all synced records, and only data that was written. The error is a phrase
    /// such as "loses synced records", to which the caller adds the subject.
    pub(super) fn check(&self, recovered: &Recovered) -> Result<(), String> {
        let mut last = Lsn(0);
        if let Some(Snapshot { upto, chunks }) = &recovered.snapshot {
            if self.snapshots.get(upto).is_some_and(|written| written.concat() != chunks.concat()) {
                return Err(format!(
                    "returns a snapshot that differs from the written one; it ends at record {upto}"
                ));
            }
            last = *upto;
        }
        for WalRecord { lsn, body } in &recovered.records {
            if *lsn != last.next() {
                return Err(format!("returns a log with a gap; record {lsn} follows record {last}"));
            }
            if self.body(*lsn) != Some(body) {
                return Err(format!(
                    "returns a record that was not written, or was discarded; its LSN is {lsn}"
                ));
            }
            last = *lsn;
        }
        if last < self.durable {
            return Err(format!(
                "loses synced records; the log ends at record {last}, but {} were reported as synced",
                self.durable
            ));
        }
        Ok(())
    }

    /// Recovers a copy of `disk` after a power loss, at exponentially growing intervals. This verifies
    /// the WAL's report that data is durable.
    pub(super) fn try_recovery(&mut self, node: NodeId, segment_bytes: u64, disk: &Disk) -> CheckResult {
        self.occasions += 1;
        if !self.occasions.is_power_of_two() {
            return Ok(());
        }
        let copy = disk.copy();
        copy.power_loss(&mut Rng::from_seed(self.occasions ^ (self.durable.0 << 16)));
        self.check_disk(node, segment_bytes, copy).map_err(|problem| {
            let message = format!("if node {node} lost power now, the recovery of its WAL {problem}");
            StateViolation::new(StateInvariant::RecoveryComplete, message)
        })
    }

    /// Checks the fallback after a new snapshot is stored: if the WAL has kept an older snapshot, it must
    /// survive the corruption of the new one. Tries the 1st, 4th, 16th ... replacement on a copy of `disk`.
    pub(super) fn try_fallback(&mut self, node: NodeId, segment_bytes: u64, disk: &Disk) -> CheckResult {
        self.replacements += 1;
        if !self.replacements.is_power_of_two() || self.replacements.ilog2() % 2 == 1 {
            return Ok(());
        }
        let mut copy = SimDisk::from(disk.copy());
        let mut rng = Rng::from_seed(self.stored.0);
        copy.medium().power_loss(&mut rng);
        let mut names = copy.list().expect("a restarted disk lists its files");
        names.retain(|name| name.starts_with("snapshot-"));
        names.sort_unstable();
        let [.., _, newest] = &names[..] else { return Ok(()) };
        let bytes = copy.len(newest).expect("the file is listed");
        if !copy.rot(newest, bytes.saturating_sub(1), 1) {
            return Ok(());
        }
        read(node, segment_bytes, copy).and_then(|recovered| self.check(&recovered)).map_err(|problem| {
            let message = format!(
                "if the newest snapshot of node {node} were corrupt, the recovery from its older snapshot {problem}"
            );
            StateViolation::new(StateInvariant::RecoveryComplete, message)
        })
    }

    /// Checks that the WAL on `disk` has all synced records and the stored snapshot. The error is a phrase
    /// such as "misses a stored snapshot", to which the caller adds the subject.
    pub(super) fn check_disk(&self, node: NodeId, segment_bytes: u64, disk: Disk) -> Result<(), String> {
        let recovered = read(node, segment_bytes, SimDisk::from(disk))?;
        self.check(&recovered).and_then(|()| self.check_has_stored_snapshot(&recovered))
    }

    fn check_has_stored_snapshot(&self, recovered: &Recovered) -> Result<(), String> {
        let (found, stored) =
            (recovered.snapshot.as_ref().map_or(Lsn(0), |snapshot| snapshot.upto), self.stored);
        if found < stored {
            return Err(format!(
                "misses a stored snapshot; expected one up to record {stored}, found {found}"
            ));
        }
        Ok(())
    }
}

/// Reads the WAL on `disk`. The error is a phrase to which the caller adds the subject.
fn read(node: NodeId, segment_bytes: u64, disk: SimDisk) -> Result<Recovered, String> {
    let options = WalOptions { node, data_id: DataDirId(0), segment_bytes };
    let read = panics::guarded(|| Wal::read(disk, options).map_err(|error| error.to_string()));
    read.and_then(|read| read).map(|(_, recovered)| recovered).map_err(|error| format!("fails; {error}"))
}

fn last_of(recovered: &Recovered) -> Lsn {
    let snapshot = recovered.snapshot.as_ref().map(|snapshot| snapshot.upto);
    recovered.records.last().map(|record| record.lsn).or(snapshot).unwrap_or_default()
}

fn size_of(snapshot: &Snapshot) -> u64 {
    snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum()
}

/// Converts `lsn` to the number of WAL records up to and including it.
pub(super) fn position(lsn: Lsn) -> usize {
    usize::try_from(lsn.0).expect("an LSN of an in-memory log fits in usize")
}
