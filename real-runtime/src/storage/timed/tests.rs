//! Tests `TimedStorage` with an in-memory disk and a simulated clock.

use super::{Completions, DiskQueueLimits, Storage, StorageError, TimedStorage};
use crate::storage::memory::Memory;
use crate::util::tasks::run_in_virtual_time;
use broker_core::ids::{Lsn, NodeId, WriteId};
use broker_core::wal::{DataId, Record, Snapshot, Wal, WalOptions};
use bytes::Bytes;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

const SYNC: Duration = Duration::from_millis(10);
const LAZY: Duration = Duration::from_millis(100);

struct Bench {
    storage: TimedStorage<Memory>,
    next: u64,
}

impl Bench {
    fn new(disk: Memory, queue_bytes_max: u64) -> Self {
        let options = WalOptions { node: NodeId(1), data_id: DataId(1), segment_bytes: 4096 };
        let wal = Wal::open(disk, options).expect("a good disk").0;
        let bounds = DiskQueueLimits { queue_bytes_max, sync_delay_max: LAZY };
        Bench { storage: TimedStorage::new(wal, bounds, || SYNC), next: 0 }
    }

    fn write(&mut self, len: usize, urgent: bool) {
        self.next += 1;
        let record = Record { lsn: Lsn(self.next), body: Bytes::from(vec![7; len]) };
        self.storage.persist(WriteId(self.next), vec![record], urgent);
    }

    /// The next report.
    async fn report(&mut self) -> Result<Completions, StorageError> {
        poll_fn(|context| match self.storage.poll(context) {
            Ok(reports) if reports.is_empty() => Poll::Pending,
            result => Poll::Ready(result),
        })
        .await
    }

    async fn persisted(&mut self) -> Option<u64> {
        self.report().await.expect("a good disk").persisted.map(|write| write.0)
    }
}

/// The elapsed time in whole milliseconds, because a simulated task takes a little time too.
fn elapsed(since: Instant) -> Duration {
    Duration::from_millis(u64::try_from(since.elapsed().as_millis()).expect("not long"))
}

#[test]
fn writes_during_a_sync_are_batched_into_the_next() {
    run_in_virtual_time(async {
        let disk = Memory::default();
        let mut bench = Bench::new(disk.clone(), 1 << 20);
        let (begun, before) = (Instant::now(), disk.syncs.load(Ordering::SeqCst));
        bench.write(10, true);
        assert!(tokio::time::timeout(SYNC / 2, bench.report()).await.is_err(), "not yet");
        assert_eq!(disk.syncs.load(Ordering::SeqCst), before, "a crash now would lose it");
        bench.write(10, true);
        bench.write(10, false);
        assert_eq!(bench.storage.wal.last_lsn(), Lsn(1), "the running sync must not save these");
        assert_eq!((bench.persisted().await, elapsed(begun)), (Some(1), SYNC));
        assert_eq!((bench.persisted().await, elapsed(begun)), (Some(3), 2 * SYNC));
    });
}

#[test]
fn a_write_that_nobody_waits_for_is_synced_in_time_or_with_the_next_urgent_one() {
    run_in_virtual_time(async {
        let mut bench = Bench::new(Memory::default(), 1 << 20);
        let begun = Instant::now();
        bench.write(10, false);
        assert_eq!((bench.persisted().await, elapsed(begun)), (Some(1), LAZY + SYNC));
        bench.write(10, false);
        bench.write(10, true);
        assert_eq!((bench.persisted().await, elapsed(begun)), (Some(3), LAZY + 2 * SYNC));
    });
}

#[test]
fn snapshot_waits_for_its_records_to_be_durable() {
    run_in_virtual_time(async {
        let disk = Memory::default();
        let mut bench = Bench::new(disk.clone(), 1 << 20);
        bench.write(10, false);
        bench.storage.snapshot(Snapshot { upto: Lsn(1), chunks: vec![Bytes::from_static(b"state")] });
        let begun = Instant::now();
        assert_eq!((bench.persisted().await, elapsed(begun)), (Some(1), SYNC));
        assert_eq!(bench.report().await.expect("a good disk").snapshots, [Lsn(1)]);
        assert!(begun.elapsed() > SYNC, "{:?}", begun.elapsed());
    });
}

#[test]
fn a_disk_that_is_behind_is_full_until_it_has_caught_up() {
    run_in_virtual_time(async {
        let mut bench = Bench::new(Memory::default(), 1_000);
        bench.write(10, true);
        assert!(!bench.storage.is_full());
        bench.write(2_000, true);
        assert!(bench.storage.is_full());
        assert_eq!((bench.persisted().await, bench.storage.is_full()), (Some(2), false));
    });
}

#[test]
fn a_failed_sync_is_reported_and_nothing_after_it() {
    run_in_virtual_time(async {
        let disk = Memory::default();
        let mut bench = Bench::new(disk.clone(), 1 << 20);
        disk.broken.store(true, Ordering::SeqCst);
        for _ in 0..2 {
            bench.write(10, true);
            assert!(matches!(bench.report().await, Err(StorageError::Wal(_))));
        }
    });
}

#[test]
fn what_finds_no_room_waits_in_its_order_and_is_written_when_there_is_some() {
    run_in_virtual_time(async {
        let disk = Memory::default();
        let mut bench = Bench::new(disk.clone(), 1 << 20);
        disk.full.store(true, Ordering::SeqCst);
        // A segment holds three of these records, with space left for the small one.
        for len in [1_000, 1_000, 1_000, 1_000, 10] {
            bench.write(len, true);
        }
        assert_eq!(bench.persisted().await, Some(3));
        assert_eq!(bench.storage.room().bytes, 0);
        disk.full.store(false, Ordering::SeqCst);
        assert_eq!(bench.persisted().await, Some(5));
    });
}
