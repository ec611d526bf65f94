//! The disk thread, which implements group commit. It appends all queued writes and syncs once for
//! the whole batch, while the next batch accumulates. The fsync rate therefore depends on the
//! disk's speed, not on the number of messages.
//!
//! ```text
//!            urgent, large, or due
//!   waiting ──────────────────────► append+sync ──► report ──► one slice of bulk work, if there is any
//!      ▲                                                                        │
//!      └────────────────────────────────────────────────────────────────────────┘
//! ```
//! [Bulk work](super::bulk) preallocates the log's next segment, stores snapshots, serves message segments
//! and [scrubs](super::scrubber) the log. An idle log is marked as durable. Writes that do not fit on the disk
//! stay queued in order, and the thread checks for free space every second. The rest of the node keeps running.

use super::bulk::{BulkWorkKind, BulkWorkScheduler, SLICE_BYTES_MAX};
use super::inventory::FileInventory;
use super::scrubber::WalScrubber;
use super::{Storage, StorageError, WriteCompletions, last_segment};
use broker_core::ids::{Lsn, WriteId};
use broker_core::internal::backlog::{SegmentCompletion, SegmentIoQueues, SegmentRequest};
use broker_core::view::LatencyHistogram;
use broker_core::wal::disk::Disk;
use broker_core::wal::{DiskSpace, PendingWrites, SegmentQueue, Snapshot, SnapshotJob, Wal, WalRecord};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Idle time after which the log reviews its disk space.
pub(super) const IDLE_AFTER: Duration = Duration::from_millis(500);
/// Idle time after which the log is marked as fully durable. That takes a sync, which the next write makes
/// unnecessary, so this exceeds the period of an idle broker's entries.
const ATTEST_AFTER: Duration = Duration::from_secs(5);
/// Interval between checks of the free disk space.
pub(super) const DISK_SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Non-urgent writes are flushed early once they fill `1 / LAZY_SHARE` of the queue.
pub(super) const LAZY_SHARE: u64 = 4;

/// Limits of the disk write queue.
#[derive(Clone, Copy, Debug)]
pub struct DiskQueueLimits {
    /// Queued bytes above which [`Storage::is_full`] signals backpressure.
    pub queue_bytes_max: u64,
    /// How long a write that is not urgent may stay unsynced.
    pub sync_delay_max: Duration,
}

/// The event loop's handle to the disk write queue.
#[derive(Debug)]
pub struct DiskQueue {
    shared: Arc<SharedDiskState>,
}

/// The handle to the disk thread. Call `close` at shutdown.
#[derive(Debug)]
pub struct DiskThread {
    shared: Arc<SharedDiskState>,
    handle: JoinHandle<()>,
}

#[derive(Debug)]
struct SharedDiskState {
    limits: DiskQueueLimits,
    state: Mutex<ThreadState>,
    work: Condvar,
    /// See [`Storage::take_snapshot_request`]. Every turn reads it, so it is outside the lock.
    needs_snapshot: AtomicBool,
    inventory: Option<Arc<FileInventory>>,
}

#[derive(Debug)]
struct ThreadState {
    writes: PendingWrites,
    snapshots: VecDeque<Snapshot>,
    segment_requests: Vec<SegmentRequest>,
    segment_completions: Vec<SegmentCompletion>,
    /// Whether `writes` must be written immediately.
    urgent: bool,
    /// Whether the log must be erased once `writes` are appended.
    needs_erasure: bool,
    /// The deadline for syncing the oldest of `writes`.
    due: Option<Instant>,
    /// Total size of the unwritten records: those in `writes`, plus those that the disk thread has
    /// dequeued but not written yet.
    bytes: u64,
    /// The disk space available to the log at the last check. Queued writes are not subtracted.
    disk_space: DiskSpace,
    abandoned_snapshot: Option<Lsn>,
    full: bool,
    closing: bool,
    /// Whether the thread is waiting on the condition variable and must be notified of new work.
    is_waiting: bool,
    completions: WriteCompletions,
    synced: LatencyHistogram,
    /// See [`Storage::damaged_files`].
    damaged_files: BTreeMap<String, String>,
    failed: Option<StorageError>,
    waker: Waker,
    /// See [`Storage::wake_on_sync`].
    wakes_on_sync: bool,
}

/// The disk thread's next task.
enum DiskTask {
    Write(PendingWrites),
    /// A slice of at most this many bytes.
    Bulk(BulkWorkKind, usize),
    /// Check whether disk space has become available.
    CheckDiskSpace,
    IdleMaintenance,
    Attest,
    End,
}

impl DiskThread {
    /// Starts the thread that owns `wal`.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start<D: Disk + Send + 'static>(
        wal: Wal<D>,
        limits: DiskQueueLimits,
    ) -> io::Result<(DiskQueue, DiskThread)> {
        Self::start_in(wal, limits, None)
    }

    /// Like [`DiskThread::start`]. With the `inventory` of a real directory, missing files are noticed at
    /// once, scrubbing bypasses the page cache, and the newest segment is [marked](last_segment).
    pub(crate) fn start_in<D: Disk + Send + 'static>(
        mut wal: Wal<D>,
        limits: DiskQueueLimits,
        inventory: Option<Arc<FileInventory>>,
    ) -> io::Result<(DiskQueue, DiskThread)> {
        wal.enable_sliced_preallocation();
        let state = ThreadState {
            writes: PendingWrites::default(),
            snapshots: VecDeque::new(),
            segment_requests: Vec::new(),
            segment_completions: Vec::new(),
            urgent: false,
            needs_erasure: false,
            due: None,
            bytes: 0,
            disk_space: wal.disk_space(),
            abandoned_snapshot: None,
            full: false,
            closing: false,
            is_waiting: false,
            completions: WriteCompletions::default(),
            synced: LatencyHistogram::default(),
            damaged_files: BTreeMap::new(),
            failed: None,
            waker: Waker::noop().clone(),
            wakes_on_sync: true,
        };
        let shared = Arc::new(SharedDiskState {
            limits,
            state: Mutex::new(state),
            work: Condvar::new(),
            needs_snapshot: AtomicBool::new(false),
            inventory: inventory.clone(),
        });
        let exit_guard = ExitGuard(shared.clone());
        let handle = thread::Builder::new().name("disk".to_owned()).spawn(move || {
            let writer = DiskWriter {
                wal,
                shared: &exit_guard.0,
                waiting: PendingWrites::default(),
                bulk: BulkWorkScheduler::default(),
                segments: SegmentQueue::default(),
                snapshot: None,
                maintenance_at: Some(Instant::now() + IDLE_AFTER),
                attest_at: None,
                space_check_at: None,
                space_checked_at: Instant::now(),
                scrubber: WalScrubber::new(inventory.clone()),
            };
            let result = writer.run(inventory.as_deref().map(FileInventory::dir));
            if let Err(error) = result {
                exit_guard.0.lock().failed = Some(error);
            }
        })?;
        Ok((DiskQueue { shared: shared.clone() }, DiskThread { shared, handle }))
    }

    /// Writes and syncs all queued writes that fit on the disk, then joins the thread.
    ///
    /// # Errors
    /// If the disk failed, now or before.
    pub fn close(self) -> Result<(), StorageError> {
        self.shared.lock().closing = true;
        self.shared.work.notify_one();
        // A thread that panicked has printed the reason. `ExitGuard` turned the panic into a
        // failure.
        let _ = self.handle.join();
        match self.shared.lock().failed.take() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

impl Storage for DiskQueue {
    fn persist(&mut self, write: WriteId, records: Vec<WalRecord>, urgent: bool) {
        let limits = self.shared.limits;
        let mut state = self.shared.lock();
        let before = state.writes.bytes();
        state.writes.push(write, records);
        state.bytes += state.writes.bytes() - before;
        state.full |= state.bytes > limits.queue_bytes_max;
        state.urgent |= urgent || state.bytes > limits.queue_bytes_max / LAZY_SHARE;
        let first = state.due.is_none();
        if first && !state.urgent {
            state.due = Some(Instant::now() + limits.sync_delay_max);
        }
        // Wake the disk thread only for an urgent write or a new sync deadline, because each
        // wake-up is a system call.
        if state.is_waiting && (state.urgent || first) {
            self.shared.notify(state);
        }
    }

    fn snapshot(&mut self, snapshot: Snapshot) {
        let mut state = self.shared.lock();
        state.snapshots.push_back(snapshot);
        self.shared.notify(state);
    }

    fn erase_log(&mut self) {
        let mut state = self.shared.lock();
        (state.needs_erasure, state.urgent) = (true, true);
        self.shared.notify(state);
    }

    fn wake_on_sync(&mut self, wakes: bool) {
        let mut state = self.shared.lock();
        let was_muted = !std::mem::replace(&mut state.wakes_on_sync, wakes);
        // A write may have completed without a wake-up since the last poll.
        if wakes && was_muted && state.completions.persisted.is_some() {
            wake(state);
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Result<WriteCompletions, StorageError> {
        let mut state = self.shared.lock();
        if !state.waker.will_wake(context.waker()) {
            state.waker.clone_from(context.waker());
        }
        match &state.failed {
            Some(error) => Err(error.clone()),
            None => Ok(std::mem::take(&mut state.completions)),
        }
    }

    fn exchange_segments(&mut self, port: &mut SegmentIoQueues) {
        let mut state = self.shared.lock();
        port.completions.append(&mut state.segment_completions);
        if !port.requests.is_empty() {
            state.segment_requests.append(&mut port.requests);
            self.shared.notify(state);
        }
    }

    fn is_full(&self) -> bool {
        self.shared.lock().full
    }

    fn room(&self) -> DiskSpace {
        let state = self.shared.lock();
        state.disk_space.less(state.bytes)
    }

    fn synced(&self) -> LatencyHistogram {
        self.shared.lock().synced.clone()
    }

    fn damaged_files(&self) -> BTreeMap<String, String> {
        let mut files =
            self.shared.inventory.as_deref().map(FileInventory::damaged_files).unwrap_or_default();
        files.extend(self.shared.lock().damaged_files.clone());
        files
    }

    fn take_snapshot_request(&mut self) -> bool {
        let flag = &self.shared.needs_snapshot;
        flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::Relaxed)
    }

    fn take_given_up(&mut self) -> Option<Lsn> {
        self.shared.lock().abandoned_snapshot.take()
    }
}

impl SharedDiskState {
    /// Locks the shared state, ignoring poisoning. A panic of the disk thread leaves the state
    /// intact, because the lock is never held across a call to the disk.
    fn lock(&self) -> MutexGuard<'_, ThreadState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the disk thread. Unlocks first, or the thread would block again on the lock.
    fn notify(&self, mut state: MutexGuard<'_, ThreadState>) {
        state.is_waiting = false;
        drop(state);
        self.work.notify_one();
    }

    /// Records a completed batch: `bytes` bytes up to write `last` are durable, `disk_space` is the
    /// remaining disk space, and the fsync took `synced`.
    fn written(&self, last: Option<WriteId>, bytes: u64, disk_space: DiskSpace, synced: Duration) {
        let mut state = self.lock();
        let wakes = state.wakes_on_sync || state.full || last.is_none();
        state.synced.add(synced);
        state.bytes -= bytes;
        state.disk_space = disk_space;
        if state.bytes <= self.limits.queue_bytes_max / 2 {
            state.full = false;
        }
        if last.is_some() {
            state.completions.persisted = last;
        }
        if wakes {
            wake(state);
        }
    }
}

/// Wakes the event loop. Unlocks first, because the loop takes the lock immediately.
fn wake(state: MutexGuard<'_, ThreadState>) {
    let waker = state.waker.clone();
    drop(state);
    waker.wake();
}

/// A guard that wakes the event loop when the disk thread exits, and reports a panic as a storage
/// error.
struct ExitGuard(Arc<SharedDiskState>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        if thread::panicking() {
            state.failed = Some(StorageError::ThreadGone);
        }
        wake(state);
    }
}

enum SnapshotProgress {
    /// The snapshot waits for its first slice.
    Accepted(Snapshot),
    Writing(SnapshotJob),
}

struct DiskWriter<'a, D> {
    wal: Wal<D>,
    shared: &'a SharedDiskState,
    /// Writes that are waiting for disk space.
    waiting: PendingWrites,
    bulk: BulkWorkScheduler,
    segments: SegmentQueue,
    snapshot: Option<SnapshotProgress>,
    /// When to run idle maintenance, unless another write comes first.
    maintenance_at: Option<Instant>,
    /// When to mark the log as fully durable, unless another write comes first.
    attest_at: Option<Instant>,
    /// When to check the free disk space again. Set while space is low.
    space_check_at: Option<Instant>,
    /// When the free disk space was last checked after a write.
    space_checked_at: Instant,
    scrubber: WalScrubber,
}

impl<D: Disk> DiskWriter<'_, D> {
    fn run(mut self, dir: Option<&Path>) -> Result<(), StorageError> {
        let mut marked = None;
        loop {
            let active = self.wal.active_segment();
            if let Some(dir) = dir
                && marked.replace(active) != Some(active)
            {
                last_segment::mark(dir, active);
            }
            match self.next() {
                DiskTask::Write(writes) => {
                    self.bulk.on_commit(writes.bytes());
                    self.waiting.extend(writes);
                    self.write()?;
                    self.maintenance_at = Some(Instant::now() + IDLE_AFTER);
                }
                DiskTask::Bulk(kind, bytes_max) => {
                    match kind {
                        BulkWorkKind::Preallocation => self.wal.preallocate_slice(bytes_max)?,
                        BulkWorkKind::MessageSegments => self.serve_segments(bytes_max)?,
                        BulkWorkKind::Snapshot => self.continue_snapshot(bytes_max)?,
                        BulkWorkKind::Scrub => self.scrub()?,
                    }
                    self.schedule_space_check();
                }
                DiskTask::CheckDiskSpace => {
                    self.space_check_at = None;
                    self.wal.prepare()?;
                    self.write()?;
                }
                DiskTask::Attest => {
                    self.attest_at = None;
                    self.wal.attest()?;
                }
                DiskTask::IdleMaintenance => {
                    self.maintenance_at = None;
                    self.wal.prepare()?;
                    self.write()?;
                }
                DiskTask::End => {
                    if !self.waiting.is_empty() {
                        let bytes = self.waiting.bytes();
                        tracing::warn!(
                            name: "writes_lost", target: "storage",
                            bytes, "discarded unacknowledged writes at shutdown because the disk is full; free disk space before the next start"
                        );
                    }
                    self.wal.attest()?;
                    return Ok(());
                }
            }
        }
    }

    /// Blocks until there is work, and returns it.
    fn next(&mut self) -> DiskTask {
        let shared = self.shared;
        let mut state = shared.lock();
        loop {
            let now = Instant::now();
            let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
            if is_due(self.space_check_at) && !state.closing {
                return DiskTask::CheckDiskSpace;
            }
            self.accept_bulk_work(&mut state);
            let bulk =
                self.bulk.select(BulkWorkKind::ALL.map(|kind| self.is_pending(kind, now, state.closing)));
            let must_write = state.urgent || is_due(state.due) || (state.closing && !state.writes.is_empty());
            if must_write && !self.bulk.has_priority() {
                state.urgent = false;
                state.due = None;
                if std::mem::take(&mut state.needs_erasure) {
                    self.wal.request_erasure();
                }
                return DiskTask::Write(std::mem::take(&mut state.writes));
            }
            let maintenance_at = self.maintenance_at.filter(|_| state.due.is_none());
            if !must_write && !state.closing {
                if is_due(self.attest_at) {
                    return DiskTask::Attest;
                }
                if is_due(maintenance_at) {
                    return DiskTask::IdleMaintenance;
                }
            }
            if let Some(kind) = bulk {
                let bytes_max = self.bulk.start(kind);
                return DiskTask::Bulk(kind, if state.closing { SLICE_BYTES_MAX } else { bytes_max });
            }
            if state.closing {
                return DiskTask::End;
            }
            state.is_waiting = true;
            let deadlines = [state.due, maintenance_at, self.space_check_at, self.attest_at];
            let deadline = deadlines.into_iter().flatten().fold(self.scrubber.due_at(), Instant::min);
            let timeout = deadline.saturating_duration_since(now);
            state = shared.work.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0;
            state.is_waiting = false;
        }
    }

    /// Takes the requests for message segments, and the next snapshot if it can begin.
    fn accept_bulk_work(&mut self, state: &mut ThreadState) {
        state.segment_requests.drain(..).for_each(|request| self.segments.push(request));
        if self.snapshot.is_none()
            && let Some(snapshot) = state.snapshots.front()
        {
            // Records that the snapshot covers may still be queued as non-urgent writes, so flush those first.
            if snapshot.upto > self.wal.last_lsn() && self.waiting.is_empty() && !state.writes.is_empty() {
                state.urgent = true;
            } else {
                self.snapshot = state.snapshots.pop_front().map(SnapshotProgress::Accepted);
            }
        }
    }

    /// Whether there is bulk work of this kind. A shutdown finishes only the files that the core has requested.
    fn is_pending(&self, kind: BulkWorkKind, now: Instant, is_closing: bool) -> bool {
        match kind {
            BulkWorkKind::Preallocation => !is_closing && self.wal.needs_preallocation(),
            BulkWorkKind::MessageSegments => !self.segments.is_empty(),
            BulkWorkKind::Snapshot => match self.snapshot {
                Some(SnapshotProgress::Accepted(_)) => !is_closing,
                Some(SnapshotProgress::Writing(_)) => true,
                None => false,
            },
            BulkWorkKind::Scrub => !is_closing && self.scrubber.due_at() <= now,
        }
    }

    fn scrub(&mut self) -> Result<(), StorageError> {
        let needs_snapshot = self.scrubber.step(&mut self.wal)?;
        let mut state = self.shared.lock();
        state.damaged_files.clone_from(self.scrubber.findings());
        if needs_snapshot {
            self.shared.needs_snapshot.store(true, Ordering::Relaxed);
            wake(state);
        }
        Ok(())
    }

    /// Appends and syncs the waiting writes that fit on the disk.
    fn write(&mut self) -> Result<(), StorageError> {
        let bytes = self.waiting.bytes();
        let last = self.waiting.append_to(&mut self.wal)?;
        let began = Instant::now();
        self.wal.sync()?;
        let took = began.elapsed();
        if last.is_some() {
            self.attest_at = Some(began + took + ATTEST_AFTER);
        }
        if self.space_checked_at.elapsed() >= DISK_SPACE_CHECK_INTERVAL {
            self.space_checked_at = Instant::now();
            self.wal.refresh_free_space();
        }
        self.shared.written(last, bytes - self.waiting.bytes(), self.wal.disk_space(), took);
        self.poll_erasure()?;
        self.schedule_space_check();
        Ok(())
    }

    fn poll_erasure(&mut self) -> Result<(), StorageError> {
        if self.waiting.is_empty() && self.wal.poll_erasure()? {
            let mut state = self.shared.lock();
            state.completions.needs_snapshot = true;
            state.disk_space = self.wal.disk_space();
            wake(state);
        }
        Ok(())
    }

    fn schedule_space_check(&mut self) {
        if self.wal.is_low_on_space() || !self.waiting.is_empty() {
            self.space_check_at.get_or_insert_with(|| Instant::now() + DISK_SPACE_CHECK_INTERVAL);
        }
    }

    fn begin_snapshot(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        let upto = snapshot.upto;
        // Abandon the snapshot if writes are waiting for disk space, or were when it was accepted,
        // because it may cover records that are not on disk yet.
        if !self.waiting.is_empty() || upto > self.wal.last_lsn() {
            self.abandon_snapshot(upto);
            return Ok(());
        }
        match self.wal.begin_snapshot(snapshot) {
            Ok(job) => self.snapshot = Some(SnapshotProgress::Writing(job)),
            Err(error) if error.is_refusal() => self.abandon_snapshot(upto),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn continue_snapshot(&mut self, bytes_max: usize) -> Result<(), StorageError> {
        let mut job = match self.snapshot.take() {
            Some(SnapshotProgress::Writing(job)) => job,
            Some(SnapshotProgress::Accepted(snapshot)) => return self.begin_snapshot(snapshot),
            None => return Ok(()),
        };
        let upto = job.upto();
        match self.wal.write_snapshot_slice(&mut job, bytes_max) {
            Ok(false) => self.snapshot = Some(SnapshotProgress::Writing(job)),
            Ok(true) => {
                let mut state = self.shared.lock();
                state.completions.snapshots.push(upto);
                state.disk_space = self.wal.disk_space();
                wake(state);
                self.poll_erasure()?;
            }
            Err(error) if error.is_refusal() => self.abandon_snapshot(upto),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Reports that the snapshot up to `upto` was abandoned for lack of disk space.
    fn abandon_snapshot(&mut self, upto: Lsn) {
        let mut state = self.shared.lock();
        state.abandoned_snapshot = Some(upto);
        wake(state);
    }

    fn serve_segments(&mut self, bytes_max: usize) -> Result<(), StorageError> {
        let mut completions = self.wal.execute_slice(&mut self.segments, bytes_max)?;
        if !completions.is_empty() || self.segments.is_empty() {
            let mut state = self.shared.lock();
            state.segment_completions.append(&mut completions);
            state.disk_space = self.wal.disk_space();
            wake(state);
        }
        Ok(())
    }
}

#[cfg(test)]
mod bulk_tests;
#[cfg(test)]
mod tests;
