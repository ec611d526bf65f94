//! Counts the bulk work between the commits of a log whose write queue is never empty.

use super::{DiskQueue, DiskQueueLimits, DiskThread, SharedDiskState, Storage};
use crate::storage::memory::MockDisk;
use broker_core::ids::{Lsn, NodeId, WriteId};
use broker_core::internal::backlog::{SegmentCompletion, SegmentId, SegmentIoQueues, SegmentRequest};
use broker_core::wal::disk::{Disk, DiskError};
use broker_core::wal::{DataDirId, SLICE_BYTES, ScrubState, Snapshot, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};
use std::time::Duration;

const SEGMENT_BYTES: usize = 4 << 20;
const OPTIONS: WalOptions =
    WalOptions { node: NodeId(1), data_id: DataDirId(1), segment_bytes: SEGMENT_BYTES as u64 };
/// Allows for the header of a segment or snapshot.
const DELAY_BYTES_MAX: usize = SLICE_BYTES + 1_024;

/// A disk that measures bulk work, and requests the next commit during each sync of the log.
#[derive(Clone, Default)]
struct MeteredDisk {
    files: MockDisk,
    meter: Arc<Mutex<BulkWorkMeter>>,
}

#[derive(Default)]
struct BulkWorkMeter {
    traffic: Option<WriteTraffic>,
    /// The bytes read, and those written to files other than the log's segments, since the last commit.
    bulk_bytes: usize,
    bulk_bytes_max: usize,
    unsynced_files: BTreeSet<String>,
}

struct WriteTraffic {
    shared: Arc<SharedDiskState>,
    next: u64,
    last: u64,
    record_bytes: usize,
    finished: Sender<()>,
}

impl WriteTraffic {
    fn request_commit(&mut self) {
        self.next += 1;
        let record = WalRecord { lsn: Lsn(self.next), body: Bytes::from(vec![7; self.record_bytes]) };
        DiskQueue { shared: self.shared.clone() }.persist(WriteId(self.next), vec![record], true);
    }
}

impl MeteredDisk {
    fn meter(&self) -> MutexGuard<'_, BulkWorkMeter> {
        self.meter.lock().expect("the lock is not poisoned")
    }

    fn on_write(&self, name: &str, len: usize) {
        let mut meter = self.meter();
        if !name.starts_with("wal-") {
            meter.bulk_bytes += len;
            meter.unsynced_files.extend((len > 1_024).then(|| name.to_owned()));
        }
    }

    fn on_commit(&self) {
        let mut meter = self.meter();
        assert_eq!(meter.unsynced_files, BTreeSet::new(), "their bytes would delay this sync");
        meter.bulk_bytes_max = meter.bulk_bytes_max.max(meter.bulk_bytes);
        meter.bulk_bytes = 0;
        if let Some(traffic) = meter.traffic.take_if(|traffic| traffic.next == traffic.last) {
            traffic.finished.send(()).expect("the test waits");
        }
        meter.traffic.iter_mut().for_each(WriteTraffic::request_commit);
    }

    /// Runs `commits` commits back to back, after `request` has queued bulk work. Returns the completions that
    /// were reported by then, and the most bulk bytes between two commits.
    fn run(
        &self,
        commits: u64,
        record_bytes: usize,
        request: impl FnOnce(&mut DiskQueue),
    ) -> (Vec<Lsn>, Vec<SegmentCompletion>, usize) {
        let wal = Wal::open(self.clone(), OPTIONS).expect("the disk works").0;
        let next = wal.last_lsn().0;
        let limits = DiskQueueLimits { queue_bytes_max: 64 << 20, sync_delay_max: Duration::from_secs(1) };
        // The disk thread cannot write before both the traffic and the bulk work are requested.
        let mut meter = self.meter();
        let (mut queue, thread) = DiskThread::start(wal, limits).expect("a thread");
        let (finished, end) = channel();
        let shared = queue.shared.clone();
        let mut traffic = WriteTraffic { shared, next, last: next + commits, record_bytes, finished };
        traffic.request_commit();
        request(&mut queue);
        *meter = BulkWorkMeter { traffic: Some(traffic), ..BulkWorkMeter::default() };
        drop(meter);
        end.recv_timeout(Duration::from_secs(60)).expect("the commits finish");
        let completions = queue.poll(&mut Context::from_waker(Waker::noop())).expect("the disk works");
        let mut port = SegmentIoQueues::default();
        queue.exchange_segments(&mut port);
        let bulk_bytes_max = self.meter().bulk_bytes_max;
        thread.close().expect("the disk works");
        (completions.snapshots, port.completions, bulk_bytes_max)
    }

    fn segment_lengths(&mut self) -> Vec<usize> {
        let names = self.list().expect("the disk works");
        let segments = names.iter().filter(|name| name.starts_with("wal-"));
        segments.map(|name| self.len(name).expect("the file exists") as usize).collect()
    }
}

impl Disk for MeteredDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.files.list()
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        self.on_write(name, len as usize);
        self.files.create(name, len)
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        self.files.len(name)
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.files.read_at(name, offset, len).inspect(|bytes| self.meter().bulk_bytes += bytes.len())
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.on_write(name, data.len());
        self.files.write_at(name, offset, data)
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.meter().unsynced_files.remove(name);
        if name.starts_with("wal-") {
            self.on_commit();
        }
        self.files.sync(name)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.files.rename(from, to)
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.files.remove(name)
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        self.files.sync_dir()
    }
}

fn large_snapshot(upto: Lsn) -> Snapshot {
    let chunks = [(1, 3 << 20), (2, 10), (3, 1 << 20)].map(|(byte, len)| Bytes::from(vec![byte; len]));
    Snapshot { upto, chunks: chunks.to_vec() }
}

#[test]
fn segments_are_zeroed_in_slices_ahead_of_the_log() {
    let mut disk = MeteredDisk::default();
    let (.., delay_bytes) = disk.run(1_000, 10_000, |_| {});
    assert!((SLICE_BYTES..=DELAY_BYTES_MAX).contains(&delay_bytes), "{delay_bytes}");
    assert_eq!(disk.segment_lengths(), [SEGMENT_BYTES; 3]);
}

#[test]
fn zeroing_keeps_up_with_large_commits() {
    let mut disk = MeteredDisk::default();
    let (.., delay_bytes) = disk.run(30, 400_000, |_| {});
    assert!(delay_bytes < 3 * 400_000, "{delay_bytes}");
    assert_eq!(disk.segment_lengths(), [SEGMENT_BYTES; 3]);
}

/// A log without a spare, whose segment has space for three records of 10 kB.
fn nearly_full(disk: &MeteredDisk) -> Wal<MeteredDisk> {
    let mut wal = Wal::open(disk.clone(), OPTIONS).expect("the disk works").0;
    let record = WalRecord { lsn: Lsn(1), body: Bytes::from(vec![7; SEGMENT_BYTES - 35_000]) };
    wal.append(&[record]).and_then(|()| wal.sync()).expect("the disk works");
    wal
}

#[test]
fn a_start_near_the_end_of_a_segment_uses_the_unfinished_spare() {
    let mut disk = MeteredDisk::default();
    drop(nearly_full(&disk));
    let (.., delay_bytes) = disk.run(200, 10_000, |_| {});
    assert!(delay_bytes <= DELAY_BYTES_MAX, "{delay_bytes}");
    let lengths = disk.segment_lengths();
    assert!(matches!(lengths[..], [_, short, SEGMENT_BYTES] if short < SEGMENT_BYTES), "{lengths:?}");
    assert_eq!(Wal::open(disk, OPTIONS).expect("the log is intact").1.records.len(), 201);
}

#[test]
fn a_commit_without_any_spare_zeroes_one_slice_or_its_own_size() {
    for (count, expected_bytes) in [(5, SLICE_BYTES), (103, 1_000_000)] {
        let mut disk = MeteredDisk::default();
        let mut wal = nearly_full(&disk);
        wal.enable_sliced_preallocation();
        let record = |lsn| WalRecord { lsn: Lsn(lsn), body: Bytes::from(vec![7; 10_000]) };
        wal.append(&(2..2 + count).map(record).collect::<Vec<_>>()).expect("the disk works");
        let lengths = disk.segment_lengths();
        assert!(matches!(lengths[..], [_, short] if short.abs_diff(expected_bytes) < 4_000), "{lengths:?}");
    }
}

#[test]
fn a_snapshot_and_message_segments_are_written_in_slices_between_steady_commits() {
    let mut disk = MeteredDisk::default();
    let name = |number: u64| format!("messages-00-{number:016x}-00100000-00000000");
    let ids = [0, 1, 2].map(|number| SegmentId::parse(&name(number)).expect("a valid name"));
    let content: Bytes = (0..=250).cycle().take(1 << 20).collect();
    let (snapshots, segments, delay_bytes) = disk.run(200, 10_000, |queue| {
        queue.snapshot(large_snapshot(Lsn(1)));
        let mut port = SegmentIoQueues::default();
        port.requests.extend(ids.map(|id| SegmentRequest::Write(id, content.clone())));
        queue.exchange_segments(&mut port);
    });
    assert!(delay_bytes <= DELAY_BYTES_MAX, "{delay_bytes}");
    assert_eq!(snapshots, [Lsn(1)]);
    assert_eq!(segments, ids.map(SegmentCompletion::Written));
    assert!(disk.read_at(&name(2), 0, 2 << 20).expect("the file exists") == content);
    assert!(Wal::open(disk, OPTIONS).expect("the log is intact").1.snapshot == Some(large_snapshot(Lsn(1))));
}

#[test]
fn the_scrub_reads_large_records_and_chunks_in_slices() {
    let mut disk = MeteredDisk::default();
    let mut wal = Wal::open(disk.clone(), OPTIONS).expect("the disk works").0;
    let records = [1, 2].map(|lsn| WalRecord { lsn: Lsn(lsn), body: Bytes::from(vec![7; 1 << 20]) });
    wal.append(&records).and_then(|()| wal.store_snapshot(&large_snapshot(Lsn(1)))).expect("the disk works");
    let meter = disk.clone();
    let mut damaged_files = || {
        let mut scrub = ScrubState::default();
        meter.meter().bulk_bytes = 0;
        while wal.scrub(&mut scrub, &mut |_| {}).is_some() {
            assert!(std::mem::take(&mut meter.meter().bulk_bytes) <= SLICE_BYTES);
        }
        scrub.damaged().len()
    };
    assert_eq!(damaged_files(), 0);
    for name in disk.list().expect("the disk works") {
        disk.write_at(&name, 2_000_000, b"x").expect("the disk works");
    }
    assert_eq!(damaged_files(), 2);
}
