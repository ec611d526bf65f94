//! The WAL on a disk that is temporarily full. Queued writes are appended later, in order, and no
//! synced record is lost.

use crate::support::wal::{OPTIONS, WalModel, append, open, sync};
use broker_core::ids::WriteId;
use broker_core::internal::base::rng::Rng;
use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use broker_core::wal::{PendingWrites, Wal, WalError};
use sim::disk::SimDisk;
use std::cell::Cell;
use std::rc::Rc;

/// A disk that may refuse overwrites, like a full copy-on-write file system. A prefix of a refused
/// write may be written nevertheless.
///
/// The space of a removed file is free only after a directory sync. The disk panics if the WAL measures or
/// allocates space before that sync, because the WAL would then refuse a write that fits.
#[derive(Clone)]
struct CopyOnWriteDisk {
    disk: SimDisk,
    /// How many bytes the disk still accepts.
    bytes_left: Rc<Cell<usize>>,
    /// A file that was removed through this handle since its last directory sync.
    unsynced_removal: Option<String>,
}

impl Disk for CopyOnWriteDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }
    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        assert_eq!(self.unsynced_removal, None, "{name} is created before a removal is durable");
        self.disk.create(name, len)
    }
    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        self.disk.len(name)
    }
    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.disk.read_at(name, offset, len)
    }
    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let taken = data.len().min(self.bytes_left.get());
        self.bytes_left.set(self.bytes_left.get() - taken);
        self.disk.write_at(name, offset, &data[..taken])?;
        if taken == data.len() {
            return Ok(());
        }
        let (file, reason) = (name.to_owned(), "no space left on device".to_owned());
        Err(DiskError { call: "write_at", file, kind: DiskErrorKind::Full, reason })
    }
    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.disk.sync(name)
    }
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }
    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.unsynced_removal = Some(name.to_owned());
        self.disk.remove(name)
    }
    fn sync_dir(&mut self) -> Result<(), DiskError> {
        self.unsynced_removal = None;
        self.disk.sync_dir()
    }
    fn free_bytes(&mut self) -> Option<u64> {
        assert_eq!(self.unsynced_removal, None, "free space is measured before a removal is durable");
        self.disk.free_bytes()
    }
}

#[derive(Debug, Default)]
struct DiskFullCoverage {
    waited: u64,
    resumed: u64,
    snapshots_refused: u64,
    crashes: u64,
}

/// Appends, syncs and takes snapshots for some rounds, while free space comes and goes.
fn run_workload(
    disk: &CopyOnWriteDisk,
    wal: &mut Wal<CopyOnWriteDisk>,
    model: &mut WalModel,
    rng: &mut Rng,
    coverage: &mut DiskFullCoverage,
) -> Result<(), WalError> {
    let mut backlog = PendingWrites::default();
    for write in 1..40 {
        match rng.below(8) {
            0 => disk.disk.set_capacity(Some(disk.disk.used_bytes() + rng.below(6_000))),
            1 => disk.disk.set_capacity(None),
            2 => disk.bytes_left.set(usize::try_from(rng.below(2_000)).expect("small")),
            3 => disk.bytes_left.set(usize::MAX),
            _ => {}
        }
        let records = (0..rng.between(1, 4)).map(|_| {
            let len = if rng.chance(1, 20) { rng.between(3_500, 6_000) } else { rng.below(600) };
            model.record(usize::try_from(len).expect("small"))
        });
        backlog.push(WriteId(write), records.collect());
        let had_waited = wal.last_lsn().0 + 1 < model.last();
        backlog.append_to(wal)?;
        coverage.waited += u64::from(!backlog.is_empty());
        coverage.resumed += u64::from(had_waited && backlog.is_empty());
        if rng.chance(2, 3) {
            wal.sync()?;
        }
        match rng.below(8) {
            0 if wal.last_lsn().0 > 0 => match wal.store_snapshot(&model.snapshot(wal.last_lsn().0)) {
                Err(error) if error.is_refusal() => coverage.snapshots_refused += 1,
                stored => stored?,
            },
            1 => wal.attest()?,
            2 | 3 => wal.prepare()?,
            _ => {}
        }
        model.durable = model.durable.max(wal.durable_lsn().0);
    }
    // Free the disk. One call to `prepare` must be enough for all queued writes to succeed.
    disk.disk.set_capacity(None);
    disk.bytes_left.set(usize::MAX);
    wal.prepare()?;
    backlog.append_to(wal)?;
    assert!(backlog.is_empty(), "writes are still queued although the disk has space");
    wal.sync()?;
    assert_eq!(wal.last_lsn().0, model.last());
    model.durable = model.last();
    Ok(())
}

#[test]
fn no_synced_record_is_lost_with_intermittent_space_and_crashes() {
    let mut coverage = DiskFullCoverage::default();
    for seed in 0..400 {
        let mut rng = Rng::from_seed(seed);
        let disk = CopyOnWriteDisk {
            disk: SimDisk::new(rng.fork("disk")),
            bytes_left: Rc::new(Cell::new(usize::MAX)),
            unsynced_removal: None,
        };
        let mut model = WalModel::default();
        for _ in 0..6 {
            if rng.chance(1, 2) {
                disk.disk.crash_after_ops(rng.below(200));
            }
            let result = Wal::open(disk.clone(), OPTIONS).and_then(|(mut wal, recovered)| {
                model.check(&recovered, wal.last_lsn());
                run_workload(&disk, &mut wal, &mut model, &mut rng, &mut coverage)
            });
            if let Err(error) = result {
                assert!(
                    matches!(&error, WalError::Disk(disk) if disk.kind == DiskErrorKind::Crashed),
                    "seed {seed}: {error}"
                );
                coverage.crashes += 1;
            }
            // Recovery writes to existing files. If there are none yet, the disk needs space for
            // the first file.
            disk.bytes_left.set(usize::MAX);
            if model.last() == 0 || rng.chance(1, 2) {
                disk.disk.set_capacity(None);
            }
            disk.disk.power_loss(&mut rng);
        }
    }
    let DiskFullCoverage { waited, resumed, snapshots_refused, crashes } = coverage;
    assert!(waited > 1_000 && resumed > 300 && snapshots_refused > 100 && crashes > 100, "{coverage:?}");
}

#[test]
fn the_reserve_survives_another_program_and_a_restart() {
    let mut rng = Rng::from_seed(1);
    let disk = SimDisk::new(rng.fork("disk"));
    disk.set_capacity(Some(1 << 20));
    let mut model = WalModel::default();
    drop(Wal::open(disk.clone(), OPTIONS).unwrap());
    // Another program takes all free space, including the space that the restart would release.
    disk.power_loss(&mut rng);
    disk.set_capacity(Some(0));
    let (mut wal, _) = Wal::open(disk.clone(), OPTIONS).unwrap();
    let mut appended = 0;
    while wal.append_fitting(&[model.record(1_000)]).unwrap() == 1 {
        appended += 1_000;
    }
    assert!(appended > 4 * OPTIONS.segment_bytes, "only {appended} bytes could be appended");
}

#[test]
fn a_small_snapshot_fits_after_the_log_has_used_half_of_the_reserve_file() {
    const CAPACITY_BYTES: u64 = 128 << 10;
    let disk = SimDisk::new(Rng::from_seed(1).fork("disk"));
    disk.set_capacity(Some(CAPACITY_BYTES));
    let mut model = WalModel::default();
    let mut wal = open(&disk, &mut model).unwrap();
    // Fill the disk until half of the WAL's emergency reserve, which is four segments long, is used.
    while wal.disk_space().bytes > 2 * OPTIONS.segment_bytes {
        append(&mut wal, &mut model, 1, 100);
    }
    sync(&mut wal, &mut model);
    wal.store_snapshot(&model.snapshot(model.last())).expect("the snapshot is smaller than the unused space");
    let space = wal.disk_space();
    assert!(space.bytes > CAPACITY_BYTES / 2, "the snapshot did not free the log: {space:?}");
    drop(wal);
    open(&disk, &mut model).unwrap();
}
