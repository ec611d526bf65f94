//! A random WAL workload, and a model of the contents that the WAL must recover.

use broker_core::ids::{Lsn, NodeId};
use broker_core::internal::base::rng::Rng;
use broker_core::wal::disk::Disk as _;
use broker_core::wal::{DataDirId, Recovered, Snapshot, Wal, WalError, WalOptions, WalRecord};
use bytes::Bytes;
use sim::disk::SimDisk;
use std::collections::BTreeMap;

pub(crate) const OPTIONS: WalOptions =
    WalOptions { node: NodeId(1), data_id: DataDirId(0xda7a), segment_bytes: 4096 };

/// A model of the WAL: the appended records, and the prefix that the WAL reported durable.
#[derive(Clone, Default)]
pub(crate) struct WalModel {
    /// Counts the times that the WAL was opened. Each non-empty record body includes the count, so that a
    /// stale record is detected if it reappears under a reused LSN.
    pub(crate) epoch: u8,
    /// The bodies of the appended records. The record with LSN 1 is at index 0.
    pub(crate) bodies: Vec<Bytes>,
    /// The WAL reported all records up to this LSN as durable.
    pub(crate) durable: u64,
}

impl WalModel {
    /// The length of a body without its filler.
    pub(crate) const MARK_BYTES: usize = 9;

    pub(crate) fn last(&self) -> u64 {
        self.bodies.len() as u64
    }

    /// Creates the next record. Its body is a prefix that identifies the LSN and the WAL's open count, then
    /// `len` bytes of filler. If `len` is 0, the body is empty.
    pub(crate) fn record(&mut self, len: usize) -> WalRecord {
        let lsn = self.last() + 1;
        let mut body = vec![self.epoch];
        body.extend_from_slice(&lsn.to_le_bytes());
        body.extend((0..len).map(|i| u8::try_from((lsn + i as u64) % 251).unwrap()));
        let body = if len == 0 { Bytes::new() } else { Bytes::from(body) };
        self.bodies.push(body.clone());
        WalRecord { lsn: Lsn(lsn), body }
    }

    /// A verifiable snapshot: the checksum of all bodies that it covers, and some filler.
    pub(crate) fn snapshot(&self, upto: u64) -> Snapshot {
        let covered = &self.bodies[..usize::try_from(upto).unwrap()];
        let sum = covered
            .iter()
            .fold(0_u64, |sum, body| broker_core::internal::base::rng::mix(sum ^ fingerprint(body)));
        let filler = Bytes::from(vec![0xb5; 1500]);
        Snapshot {
            upto: Lsn(upto),
            chunks: vec![Bytes::from(sum.to_le_bytes().to_vec()), Bytes::new(), filler],
        }
    }

    /// Checks that all synced records were recovered in order, and that every recovered record was
    /// written. Unsynced records may be missing at the end. The model then drops them too.
    pub(crate) fn check(&mut self, recovered: &Recovered, last: Lsn) {
        let upto = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.upto.0);
        if let Some(snapshot) = &recovered.snapshot {
            assert_eq!(*snapshot, self.snapshot(upto), "the recovered snapshot differs");
        }
        for (lsn, record) in (upto + 1..).zip(&recovered.records) {
            assert_eq!(record.lsn.0, lsn, "records are not in order");
            let expected = self.bodies.get(usize::try_from(lsn - 1).unwrap());
            assert_eq!(Some(&record.body), expected, "record {lsn} differs from the written record");
        }
        let end = upto.max(recovered.records.last().map_or(0, |record| record.lsn.0));
        assert_eq!(last.0, end, "the last LSN does not match the recovered records");
        assert!(end >= self.durable, "durable up to {}, found up to {end}", self.durable);
        self.bodies.truncate(usize::try_from(end).unwrap());
        self.durable = end;
        self.epoch += 1;
    }
}

fn fingerprint(body: &[u8]) -> u64 {
    body.iter()
        .fold(body.len() as u64, |sum, byte| broker_core::internal::base::rng::mix(sum ^ u64::from(*byte)))
}

/// Opens the WAL on `disk`, and checks the recovered data against the model.
pub(crate) fn open(disk: &SimDisk, model: &mut WalModel) -> Result<Wal<SimDisk>, WalError> {
    let (wal, recovered) = Wal::open(disk.clone(), OPTIONS)?;
    model.check(&recovered, wal.last_lsn());
    assert_eq!(wal.durable_lsn(), wal.last_lsn(), "recovered records must be durable");
    Ok(wal)
}

/// Runs a workload that covers all WAL operations: batches, records of all sizes up to more than a
/// segment, syncs, blocking and incremental snapshots, and idle-time maintenance.
pub(crate) fn run_workload(
    wal: &mut Wal<SimDisk>,
    model: &mut WalModel,
    rng: &mut Rng,
    rounds: u64,
) -> Result<(), WalError> {
    for _ in 0..rounds {
        let batch: Vec<WalRecord> = (0..rng.between(1, 4))
            .map(|_| {
                let len = match rng.below(20) {
                    0..3 => 0,
                    3..14 => rng.below(120),
                    14..18 => rng.below(600),
                    18 => rng.below(1800),
                    _ => rng.between(3500, 6000),
                };
                model.record(usize::try_from(len).unwrap())
            })
            .collect();
        wal.append(&batch)?;
        if rng.chance(2, 3) {
            wal.sync()?;
            model.durable = model.last();
        }
        match rng.below(12) {
            0 => {
                let upto = rng.between(model.last().saturating_sub(2), model.last());
                wal.store_snapshot(&model.snapshot(upto))?;
            }
            1 => {
                let mut job = wal.begin_snapshot(model.snapshot(model.last()))?;
                wal.append(&[model.record(50)])?;
                while !wal.step_snapshot(&mut job)? {}
            }
            2 => wal.attest()?,
            3 => wal.prepare()?,
            _ => {}
        }
        assert_eq!(wal.last_lsn().0, model.last());
        model.durable = model.durable.max(wal.durable_lsn().0);
    }
    Ok(())
}

/// All files and their contents.
pub(crate) fn image(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let mut disk = disk.clone();
    let names = disk.list().unwrap();
    let read = |name: String| {
        let len = usize::try_from(disk.len(&name).unwrap()).unwrap();
        let content = disk.read_at(&name, 0, len).unwrap();
        (name, content)
    };
    names.into_iter().map(read).collect()
}

/// Puts a file on the disk, durably.
pub(crate) fn put(disk: &SimDisk, name: &str, content: &[u8]) {
    let mut disk = disk.clone();
    if disk.list().unwrap().iter().any(|known| known == name) {
        disk.remove(name).unwrap();
    }
    disk.create(name, 0).unwrap();
    disk.write_at(name, 0, content).unwrap();
    disk.sync(name).unwrap();
    disk.sync_dir().unwrap();
}

/// Appends `count` records with bodies of about `len` bytes, without a sync.
pub(crate) fn append(wal: &mut Wal<SimDisk>, model: &mut WalModel, count: usize, len: usize) {
    for _ in 0..count {
        wal.append(&[model.record(len)]).unwrap();
    }
}

/// Syncs the WAL, and marks all records durable in the model.
pub(crate) fn sync(wal: &mut Wal<SimDisk>, model: &mut WalModel) {
    wal.sync().unwrap();
    model.durable = model.last();
}

/// Asserts that opening the WAL fails and leaves the files on `disk` unchanged. Returns the error.
pub(crate) fn refused(disk: &SimDisk) -> WalError {
    let before = image(disk);
    let error = Wal::open(disk.clone(), OPTIONS).expect_err("opening this WAL must fail");
    assert_eq!(image(disk), before, "a refusal changed something");
    error
}
