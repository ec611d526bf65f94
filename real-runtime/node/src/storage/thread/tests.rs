//! Tests the disk thread with an in-memory disk.

use super::{DiskQueue, DiskQueueLimits, DiskThread, Storage, StorageError, WriteCompletions};
use crate::storage::memory::MockDisk;
use broker_core::ids::{Lsn, NodeId, WriteId};
use broker_core::wal::{DataDirId, Snapshot, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

const LONG: Duration = Duration::from_secs(10);
const LAZY: Duration = Duration::from_millis(100);

/// A waker that signals the test thread through a channel.
struct ChannelWaker(Sender<()>);

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        // Ignore a send error: the test may have ended and dropped the receiver.
        let _ = self.0.send(());
    }
}

struct Fixture {
    queue: DiskQueue,
    thread: DiskThread,
    waker: Waker,
    bell: Receiver<()>,
    next: u64,
}

impl Fixture {
    fn new(disk: MockDisk, queue_bytes_max: u64) -> Self {
        Fixture::with_delay(disk, queue_bytes_max, LAZY)
    }

    fn with_delay(disk: MockDisk, queue_bytes_max: u64, sync_delay_max: Duration) -> Self {
        let wal = Wal::open(disk, options()).expect("the disk works").0;
        let bounds = DiskQueueLimits { queue_bytes_max, sync_delay_max };
        let (queue, thread) = DiskThread::start(wal, bounds).expect("a thread");
        let (sender, bell) = channel();
        Fixture { queue, thread, waker: Waker::from(Arc::new(ChannelWaker(sender))), bell, next: 0 }
    }

    fn write(&mut self, len: usize, urgent: bool) -> WriteId {
        self.next += 1;
        let record = WalRecord { lsn: Lsn(self.next), body: Bytes::from(vec![7; len]) };
        self.queue.persist(WriteId(self.next), vec![record], urgent);
        WriteId(self.next)
    }

    /// Polls after each wake-up until there is a report, and returns it.
    fn report(&mut self) -> Result<WriteCompletions, StorageError> {
        let begun = Instant::now();
        loop {
            let reports = self.queue.poll(&mut Context::from_waker(&self.waker))?;
            if !reports.is_empty() {
                return Ok(reports);
            }
            let left = LONG.saturating_sub(begun.elapsed());
            self.bell.recv_timeout(left).expect("woken in time");
        }
    }
}

fn options() -> WalOptions {
    WalOptions { node: NodeId(1), data_id: DataDirId(1), segment_bytes: 4096 }
}

#[test]
fn muted_completion_wakes_the_task_when_unmuted() {
    let mut fixture = Fixture::new(MockDisk::default(), 1 << 20);
    assert_eq!(fixture.queue.poll(&mut Context::from_waker(&fixture.waker)), Ok(WriteCompletions::default()));
    // Report the completion from this thread, so that the order of events is fixed.
    let (shared, space) = (fixture.queue.shared.clone(), fixture.queue.room());
    fixture.thread.close().expect("the disk works");
    fixture.bell.try_iter().for_each(drop);
    fixture.queue.wake_on_sync(false);
    shared.written(Some(WriteId(1)), 0, space, Duration::ZERO);
    assert_eq!(fixture.bell.try_iter().count(), 0);
    fixture.queue.wake_on_sync(true);
    assert_eq!(fixture.bell.try_iter().count(), 1);
}

#[test]
fn queued_writes_share_one_sync() {
    let disk = MockDisk::default();
    let mut fixture = Fixture::new(disk.clone(), 1 << 20);
    disk.sync_gate.set(true);
    let first = fixture.write(10, true);
    disk.sync_gate.wait_for_blocked_sync();
    let before = disk.syncs.load(Ordering::SeqCst);
    let last = (0..9).map(|_| fixture.write(10, true)).last();
    disk.sync_gate.set(false);
    let mut persisted = None;
    while persisted != last {
        persisted = fixture.report().expect("the disk works").persisted;
        assert!(persisted >= Some(first));
    }
    assert_eq!(
        disk.syncs.load(Ordering::SeqCst) - before,
        2,
        "one sync for the first write, and one for the other nine"
    );
    fixture.thread.close().expect("the disk works");
}

#[test]
fn lazy_write_is_synced_by_its_deadline_or_with_an_urgent_write() {
    let mut fixture = Fixture::new(MockDisk::default(), 1 << 20);
    let begun = Instant::now();
    let lazy = fixture.write(10, false);
    assert_eq!(fixture.report().expect("the disk works").persisted, Some(lazy));
    assert!(begun.elapsed() >= LAZY, "a non-urgent write is delayed");
    fixture.thread.close().expect("the disk works");
    // The sync delay exceeds the test's timeout, so only the urgent write can trigger the sync.
    let mut fixture = Fixture::with_delay(MockDisk::default(), 1 << 20, 2 * LONG);
    fixture.write(10, false);
    let urgent = fixture.write(10, true);
    assert_eq!(fixture.report().expect("the disk works").persisted, Some(urgent), "one sync covers both");
    fixture.thread.close().expect("the disk works");
}

#[test]
fn backpressure_lasts_until_the_queue_drains() {
    let disk = MockDisk::default();
    let mut fixture = Fixture::new(disk.clone(), 1_000);
    disk.sync_gate.set(true);
    fixture.write(10, true);
    disk.sync_gate.wait_for_blocked_sync();
    assert!(!fixture.queue.is_full());
    let last = fixture.write(2_000, true);
    assert!(fixture.queue.is_full());
    disk.sync_gate.set(false);
    while fixture.report().expect("the disk works").persisted != Some(last) {}
    assert!(!fixture.queue.is_full());
    fixture.thread.close().expect("the disk works");
}

#[test]
fn sync_failure_is_permanent() {
    let disk = MockDisk::default();
    let mut fixture = Fixture::new(disk.clone(), 1 << 20);
    disk.broken.store(true, Ordering::SeqCst);
    fixture.write(10, true);
    assert!(matches!(fixture.report(), Err(StorageError::Wal(_))));
    fixture.write(10, true);
    assert!(matches!(fixture.report(), Err(StorageError::Wal(_))), "the failure is permanent");
    assert!(matches!(fixture.thread.close(), Err(StorageError::Wal(_))));
}

#[test]
fn queued_writes_and_snapshot_are_recovered_after_close() {
    let disk = MockDisk::default();
    let mut fixture = Fixture::new(disk.clone(), 1 << 20);
    for _ in 0..5 {
        fixture.write(10, false);
    }
    fixture.queue.snapshot(Snapshot { upto: Lsn(5), chunks: vec![Bytes::from_static(b"state")] });
    // Accumulate the completions, because one report may cover several writes and snapshots.
    let (mut persisted, mut snapshots) = (None, Vec::new());
    while snapshots.is_empty() {
        let reports = fixture.report().expect("the disk works");
        persisted = reports.persisted.or(persisted);
        snapshots = reports.snapshots;
    }
    assert_eq!((persisted, snapshots), (Some(WriteId(5)), vec![Lsn(5)]));
    fixture.write(10, false);
    fixture.thread.close().expect("the disk works");
    let recovered = Wal::open(disk, options()).expect("the disk works").1;
    assert_eq!(recovered.snapshot.map(|snapshot| snapshot.upto), Some(Lsn(5)));
    assert_eq!(recovered.records.last().map(|record| record.lsn), Some(Lsn(6)));
}

#[test]
fn writes_wait_in_order_until_disk_space_is_available() {
    let disk = MockDisk::default();
    let mut fixture = Fixture::new(disk.clone(), 1 << 20);
    disk.full.store(true, Ordering::SeqCst);
    // One log segment fits three 1,000-byte records plus the 10-byte record, but not a fourth large
    // record.
    for _ in 0..4 {
        fixture.write(1_000, true);
    }
    let small = fixture.write(10, true);
    let mut persisted = None;
    while persisted != Some(WriteId(3)) {
        persisted = fixture.report().expect("a full disk is not a failure").persisted;
        assert!(persisted <= Some(WriteId(3)), "{persisted:?} overtook the waiting writes");
    }
    assert_eq!(fixture.queue.room().bytes, 0);
    fixture.queue.snapshot(Snapshot { upto: Lsn(3), chunks: Vec::new() });
    let begun = Instant::now();
    while fixture.queue.take_given_up() != Some(Lsn(3)) {
        fixture
            .bell
            .recv_timeout(LONG.saturating_sub(begun.elapsed()))
            .expect("the completion is reported in time");
    }
    disk.full.store(false, Ordering::SeqCst);
    while persisted != Some(small) {
        persisted = fixture.report().expect("disk space is available again").persisted;
    }
    fixture.thread.close().expect("the disk works");
    let recovered = Wal::open(disk, options()).expect("the disk works").1;
    assert_eq!(recovered.records.len(), 5);
}
