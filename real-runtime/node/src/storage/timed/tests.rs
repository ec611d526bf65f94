//! Tests `SimulatedLatencyStorage` with an in-memory disk and a simulated clock.

use super::{DiskQueueLimits, SimulatedLatencyStorage, Storage, StorageError, WriteCompletions};
use crate::storage::memory::MockDisk;
use crate::util::tasks::run_in_virtual_time;
use broker_core::ids::{Lsn, NodeId, WriteId};
use broker_core::wal::{DataDirId, Snapshot, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

const SYNC: Duration = Duration::from_millis(10);
const LAZY: Duration = Duration::from_millis(100);

struct Fixture {
    storage: SimulatedLatencyStorage<MockDisk>,
    next: u64,
}

impl Fixture {
    fn new(disk: MockDisk, queue_bytes_max: u64) -> Self {
        let options = WalOptions { node: NodeId(1), data_id: DataDirId(1), segment_bytes: 4096 };
        let wal = Wal::open(disk, options).expect("the disk works").0;
        let bounds = DiskQueueLimits { queue_bytes_max, sync_delay_max: LAZY };
        Fixture { storage: SimulatedLatencyStorage::new(wal, bounds, || SYNC), next: 0 }
    }

    fn write(&mut self, len: usize, urgent: bool) {
        self.next += 1;
        let record = WalRecord { lsn: Lsn(self.next), body: Bytes::from(vec![7; len]) };
        self.storage.persist(WriteId(self.next), vec![record], urgent);
    }

    /// Waits until the storage reports completed writes or snapshots, or an error.
    async fn report(&mut self) -> Result<WriteCompletions, StorageError> {
        poll_fn(|context| match self.storage.poll(context) {
            Ok(reports) if reports.is_empty() => Poll::Pending,
            result => Poll::Ready(result),
        })
        .await
    }

    async fn persisted(&mut self) -> Option<u64> {
        self.report().await.expect("the disk works").persisted.map(|write| write.0)
    }
}

/// The time since `since`, rounded down to milliseconds to hide the small delay that the simulator
/// adds to each task.
fn elapsed(since: Instant) -> Duration {
    Duration::from_millis(u64::try_from(since.elapsed().as_millis()).expect("the duration fits in u64"))
}

#[test]
fn writes_during_a_sync_are_batched_into_the_next() {
    run_in_virtual_time(async {
        let disk = MockDisk::default();
        let mut fixture = Fixture::new(disk.clone(), 1 << 20);
        let (begun, before) = (Instant::now(), disk.syncs.load(Ordering::SeqCst));
        fixture.write(10, true);
        assert!(tokio::time::timeout(SYNC / 2, fixture.report()).await.is_err(), "the sync is in progress");
        assert_eq!(disk.syncs.load(Ordering::SeqCst), before, "the write is not durable yet");
        fixture.write(10, true);
        fixture.write(10, false);
        assert_eq!(fixture.storage.wal.last_lsn(), Lsn(1), "nothing is appended during a sync");
        assert_eq!((fixture.persisted().await, elapsed(begun)), (Some(1), SYNC));
        assert_eq!((fixture.persisted().await, elapsed(begun)), (Some(3), 2 * SYNC));
    });
}

#[test]
fn lazy_write_is_synced_by_its_deadline_or_with_an_urgent_write() {
    run_in_virtual_time(async {
        let mut fixture = Fixture::new(MockDisk::default(), 1 << 20);
        let begun = Instant::now();
        fixture.write(10, false);
        assert_eq!((fixture.persisted().await, elapsed(begun)), (Some(1), LAZY + SYNC));
        fixture.write(10, false);
        fixture.write(10, true);
        assert_eq!((fixture.persisted().await, elapsed(begun)), (Some(3), LAZY + 2 * SYNC));
    });
}

#[test]
fn snapshot_waits_for_its_records_to_be_durable() {
    run_in_virtual_time(async {
        let disk = MockDisk::default();
        let mut fixture = Fixture::new(disk.clone(), 1 << 20);
        fixture.write(10, false);
        fixture.storage.snapshot(Snapshot { upto: Lsn(1), chunks: vec![Bytes::from_static(b"state")] });
        let begun = Instant::now();
        assert_eq!((fixture.persisted().await, elapsed(begun)), (Some(1), SYNC));
        assert_eq!(fixture.report().await.expect("the disk works").snapshots, [Lsn(1)]);
        assert!(begun.elapsed() > SYNC, "{:?}", begun.elapsed());
    });
}

#[test]
fn backpressure_lasts_until_the_queue_drains() {
    run_in_virtual_time(async {
        let mut fixture = Fixture::new(MockDisk::default(), 1_000);
        fixture.write(10, true);
        assert!(!fixture.storage.is_full());
        fixture.write(2_000, true);
        assert!(fixture.storage.is_full());
        assert_eq!((fixture.persisted().await, fixture.storage.is_full()), (Some(2), false));
    });
}

#[test]
fn sync_failure_is_permanent() {
    run_in_virtual_time(async {
        let disk = MockDisk::default();
        let mut fixture = Fixture::new(disk.clone(), 1 << 20);
        disk.broken.store(true, Ordering::SeqCst);
        for _ in 0..2 {
            fixture.write(10, true);
            assert!(matches!(fixture.report().await, Err(StorageError::Wal(_))));
        }
    });
}

#[test]
fn writes_wait_in_order_until_disk_space_is_available() {
    run_in_virtual_time(async {
        let disk = MockDisk::default();
        let mut fixture = Fixture::new(disk.clone(), 1 << 20);
        disk.full.store(true, Ordering::SeqCst);
        // One log segment fits three 1,000-byte records plus the 10-byte record, but not a fourth
        // large record.
        for len in [1_000, 1_000, 1_000, 1_000, 10] {
            fixture.write(len, true);
        }
        assert_eq!(fixture.persisted().await, Some(3));
        assert_eq!(fixture.storage.room().bytes, 0);
        disk.full.store(false, Ordering::SeqCst);
        assert_eq!(fixture.persisted().await, Some(5));
    });
}
