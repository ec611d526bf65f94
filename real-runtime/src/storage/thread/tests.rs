//! Tests the disk thread with an in-memory disk.

use super::{Completions, DiskQueue, DiskQueueLimits, DiskThread, Storage, StorageError};
use crate::storage::memory::Memory;
use broker_core::ids::{Lsn, NodeId, WriteId};
use broker_core::wal::{DataId, Record, Snapshot, Wal, WalOptions};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

const LONG: Duration = Duration::from_secs(10);
const LAZY: Duration = Duration::from_millis(100);

/// A waker that signals the test thread through a channel.
struct Ring(Sender<()>);

impl Wake for Ring {
    fn wake(self: Arc<Self>) {
        // The test may have ended.
        let _ = self.0.send(());
    }
}

struct Bench {
    queue: DiskQueue,
    thread: DiskThread,
    waker: Waker,
    bell: Receiver<()>,
    next: u64,
}

impl Bench {
    fn new(disk: Memory, queue_bytes_max: u64) -> Self {
        Bench::with_delay(disk, queue_bytes_max, LAZY)
    }

    fn with_delay(disk: Memory, queue_bytes_max: u64, sync_delay_max: Duration) -> Self {
        let wal = Wal::open(disk, options()).expect("a good disk").0;
        let bounds = DiskQueueLimits { queue_bytes_max, sync_delay_max };
        let (queue, thread) = DiskThread::start(wal, bounds).expect("a thread");
        let (sender, bell) = channel();
        Bench { queue, thread, waker: Waker::from(Arc::new(Ring(sender))), bell, next: 0 }
    }

    fn write(&mut self, len: usize, urgent: bool) -> WriteId {
        self.next += 1;
        let record = Record { lsn: Lsn(self.next), body: Bytes::from(vec![7; len]) };
        self.queue.persist(WriteId(self.next), vec![record], urgent);
        WriteId(self.next)
    }

    /// Polls after each wake-up until there is a report, and returns it.
    fn report(&mut self) -> Result<Completions, StorageError> {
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
    WalOptions { node: NodeId(1), data_id: DataId(1), segment_bytes: 4096 }
}

#[test]
fn queued_writes_share_one_sync() {
    let disk = Memory::default();
    let mut bench = Bench::new(disk.clone(), 1 << 20);
    disk.hold.set(true);
    let first = bench.write(10, true);
    disk.hold.until_one_waits();
    let before = disk.syncs.load(Ordering::SeqCst);
    let last = (0..9).map(|_| bench.write(10, true)).last();
    disk.hold.set(false);
    let mut persisted = None;
    while persisted != last {
        persisted = bench.report().expect("a good disk").persisted;
        assert!(persisted >= Some(first));
    }
    assert_eq!(disk.syncs.load(Ordering::SeqCst) - before, 2, "the first, and one for the nine behind it");
    bench.thread.close().expect("a good disk");
}

#[test]
fn lazy_write_is_synced_by_its_deadline_or_with_an_urgent_write() {
    let mut bench = Bench::new(Memory::default(), 1 << 20);
    let begun = Instant::now();
    let lazy = bench.write(10, false);
    assert_eq!(bench.report().expect("a good disk").persisted, Some(lazy));
    assert!(begun.elapsed() >= LAZY, "not at once");
    bench.thread.close().expect("a good disk");
    // On its own, the lazy write would be synced later than this test waits.
    let mut bench = Bench::with_delay(Memory::default(), 1 << 20, 2 * LONG);
    bench.write(10, false);
    let urgent = bench.write(10, true);
    assert_eq!(bench.report().expect("a good disk").persisted, Some(urgent), "with the urgent one");
    bench.thread.close().expect("a good disk");
}

#[test]
fn backpressure_lasts_until_the_queue_drains() {
    let disk = Memory::default();
    let mut bench = Bench::new(disk.clone(), 1_000);
    disk.hold.set(true);
    bench.write(10, true);
    disk.hold.until_one_waits();
    assert!(!bench.queue.is_full());
    let last = bench.write(2_000, true);
    assert!(bench.queue.is_full());
    disk.hold.set(false);
    while bench.report().expect("a good disk").persisted != Some(last) {}
    assert!(!bench.queue.is_full());
    bench.thread.close().expect("a good disk");
}

#[test]
fn sync_failure_is_permanent() {
    let disk = Memory::default();
    let mut bench = Bench::new(disk.clone(), 1 << 20);
    disk.broken.store(true, Ordering::SeqCst);
    bench.write(10, true);
    assert!(matches!(bench.report(), Err(StorageError::Wal(_))));
    bench.write(10, true);
    assert!(matches!(bench.report(), Err(StorageError::Wal(_))), "it stays so");
    assert!(matches!(bench.thread.close(), Err(StorageError::Wal(_))));
}

#[test]
fn queued_writes_and_snapshot_are_recovered_after_close() {
    let disk = Memory::default();
    let mut bench = Bench::new(disk.clone(), 1 << 20);
    for _ in 0..5 {
        bench.write(10, false);
    }
    bench.queue.snapshot(Snapshot { upto: Lsn(5), chunks: vec![Bytes::from_static(b"state")] });
    // Reports that are not fetched in between are merged into one.
    let (mut persisted, mut snapshots) = (None, Vec::new());
    while snapshots.is_empty() {
        let reports = bench.report().expect("a good disk");
        persisted = reports.persisted.or(persisted);
        snapshots = reports.snapshots;
    }
    assert_eq!((persisted, snapshots), (Some(WriteId(5)), vec![Lsn(5)]));
    bench.write(10, false);
    bench.thread.close().expect("a good disk");
    let recovered = Wal::open(disk, options()).expect("a good disk").1;
    assert_eq!(recovered.snapshot.map(|snapshot| snapshot.upto), Some(Lsn(5)));
    assert_eq!(recovered.records.last().map(|record| record.lsn), Some(Lsn(6)));
}

#[test]
fn writes_wait_in_order_until_disk_space_is_available() {
    let disk = Memory::default();
    let mut bench = Bench::new(disk.clone(), 1 << 20);
    disk.full.store(true, Ordering::SeqCst);
    // A segment holds three of these records, with space left for the small one.
    for _ in 0..4 {
        bench.write(1_000, true);
    }
    let small = bench.write(10, true);
    let mut persisted = None;
    while persisted != Some(WriteId(3)) {
        persisted = bench.report().expect("a full disk is no broken one").persisted;
        assert!(persisted <= Some(WriteId(3)), "{persisted:?} has overtaken what waits");
    }
    assert_eq!(bench.queue.room().bytes, 0);
    bench.queue.snapshot(Snapshot { upto: Lsn(3), chunks: Vec::new() });
    let begun = Instant::now();
    while bench.queue.take_given_up() != Some(Lsn(3)) {
        bench.bell.recv_timeout(LONG.saturating_sub(begun.elapsed())).expect("it is told in time");
    }
    disk.full.store(false, Ordering::SeqCst);
    while persisted != Some(small) {
        persisted = bench.report().expect("it has room again").persisted;
    }
    bench.thread.close().expect("a good disk");
    let recovered = Wal::open(disk, options()).expect("a good disk").1;
    assert_eq!(recovered.records.len(), 5);
}
