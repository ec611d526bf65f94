//! The WAL on a disk that crashes: at every call, with and without a power loss, and again during
//! recovery.

use crate::support::wal::{OPTIONS, WalModel, open, run_workload};
use broker_core::internal::base::rng::Rng;
use broker_core::wal::disk::{Disk as _, DiskErrorKind};
use broker_core::wal::{Wal, WalError, WalOptions};
use sim::disk::SimDisk;

fn is_crash(error: &WalError) -> bool {
    matches!(error, WalError::Disk(disk) if disk.kind == DiskErrorKind::Crashed)
}

/// Opens the WAL, and runs a workload until it completes or the disk crashes. Returns false after a crash.
fn run_until_crash(disk: &SimDisk, model: &mut WalModel, rng: &mut Rng, rounds: u64) -> bool {
    match open(disk, model).and_then(|mut wal| run_workload(&mut wal, model, rng, rounds)) {
        Ok(()) => true,
        Err(error) => {
            assert!(is_crash(&error), "{error}");
            false
        }
    }
}

#[test]
fn a_crash_at_any_call_loses_nothing_that_was_synced() {
    let root = Rng::from_seed(1);
    let mut crash_at = 0;
    loop {
        let disk = SimDisk::new(root.fork("disk"));
        let mut model = WalModel::default();
        disk.crash_after_ops(crash_at);
        let finished = run_until_crash(&disk, &mut model, &mut root.fork("work"), 60);
        for survival in 0..8 {
            let (disk, mut model) = (disk.copy(), model.clone());
            let mut rng = root.fork(&format!("survival {crash_at} {survival}"));
            restart(&disk, &mut rng, survival < 3);
            // Restart twice more, and crash early each time, often during recovery. Each recovery checks the
            // state that the previous crash left.
            for _ in 0..2 {
                disk.crash_after_ops(rng.below(30));
                run_until_crash(&disk, &mut model, &mut rng, 8);
                let kill_only = rng.chance(1, 4);
                restart(&disk, &mut rng, kill_only);
            }
            assert!(run_until_crash(&disk, &mut model, &mut rng, 12));
            open(&disk, &mut model).unwrap();
        }
        if finished {
            break;
        }
        crash_at += 1;
    }
    assert!(crash_at > 150, "the workload is too short to be meaningful: {crash_at} calls");
}

#[test]
fn a_log_survives_repeated_crashes() {
    let mut coverage = CrashCoverage::default();
    for seed in 0..400 {
        let mut rng = Rng::from_seed(seed);
        let disk = SimDisk::new(rng.fork("disk"));
        let mut model = WalModel::default();
        for _ in 0..12 {
            disk.crash_after_ops(rng.below(90));
            let opened = open(&disk, &mut model);
            if let Err(error) = &opened {
                assert!(is_crash(error), "{error}");
            }
            if let Ok(mut wal) = opened {
                coverage.torn_tails += u64::from(wal.report().torn.is_some());
                // The only error that the workload may get from the WAL is the injected crash.
                if let Err(error) = run_workload(&mut wal, &mut model, &mut rng, 40) {
                    assert!(is_crash(&error), "{error}");
                }
            }
            if rng.chance(1, 3) {
                disk.process_crash();
                coverage.kills += 1;
            } else {
                let loss = disk.power_loss(&mut rng);
                coverage.sectors_torn += loss.sectors_torn;
                coverage.names_undone += loss.names_undone;
            }
        }
        open(&disk, &mut model).unwrap();
        coverage.records += model.last();
    }
    // Check that the runs produced enough torn writes, kills and records for the test to be meaningful.
    assert!(coverage.torn_tails > 100 && coverage.kills > 100, "{coverage:?}");
    assert!(
        coverage.sectors_torn > 100 && coverage.names_undone > 100 && coverage.records > 10_000,
        "{coverage:?}"
    );
}

/// Opens a WAL whose segments take several slices, and interleaves appends with slices of bulk work.
fn run_sliced_workload(disk: &SimDisk, model: &mut WalModel, rng: &mut Rng) -> Result<(), WalError> {
    let (mut wal, recovered) = Wal::open(disk.clone(), WalOptions { segment_bytes: 16 << 10, ..OPTIONS })?;
    model.check(&recovered, wal.last_lsn());
    assert!(!wal.disk_mut().list()?.iter().any(|name| name == "spare.tmp"));
    wal.enable_sliced_preallocation();
    let mut job = None;
    for _ in 0..60 {
        wal.append(&[model.record(usize::try_from(rng.below(4_000)).unwrap())])?;
        wal.sync()?;
        model.durable = model.last();
        match (rng.below(8), &mut job) {
            (0..3, _) => wal.preallocate_slice(4_096)?,
            (3, None) => job = Some(wal.begin_snapshot(model.snapshot(model.last()))?),
            (_, Some(current)) => {
                let is_stored = wal.write_snapshot_slice(current, 700)?;
                job.take_if(|_| is_stored);
            }
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn a_crash_during_sliced_work_loses_nothing_that_was_synced() {
    let mut unfinished_spares = 0;
    for seed in 0..100 {
        let mut rng = Rng::from_seed(seed);
        let disk = SimDisk::new(rng.fork("disk"));
        let mut model = WalModel::default();
        for _ in 0..6 {
            disk.crash_after_ops(rng.below(250));
            if let Err(error) = run_sliced_workload(&disk, &mut model, &mut rng) {
                assert!(is_crash(&error), "{error}");
            }
            let kill_only = rng.chance(1, 3);
            restart(&disk, &mut rng, kill_only);
            unfinished_spares +=
                disk.clone().list().unwrap().iter().filter(|name| *name == "spare.tmp").count();
        }
        open(&disk, &mut model).unwrap();
    }
    assert!(unfinished_spares > 20, "{unfinished_spares}");
}

#[derive(Debug, Default)]
struct CrashCoverage {
    torn_tails: u64,
    sectors_torn: u64,
    names_undone: u64,
    kills: u64,
    records: u64,
}

fn restart(disk: &SimDisk, rng: &mut Rng, kill_only: bool) {
    if kill_only {
        disk.process_crash();
    } else {
        disk.power_loss(rng);
    }
}
