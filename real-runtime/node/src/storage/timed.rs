//! Storage for simulators without threads, where disk calls take no time. The event loop appends to
//! the log directly and syncs it after a simulated delay. A crash in between loses the unsynced
//! writes.
//!
//! Operations run one at a time, as on the real disk thread (`thread.rs`), but not in slices. Each
//! takes effect at the end of its simulated duration.

use super::thread::{DISK_SPACE_CHECK_INTERVAL, IDLE_AFTER, LAZY_SHARE};
use super::{DiskQueueLimits, Storage, StorageError, WriteCompletions};
use crate::util::deadline_timer::DeadlineTimer;
use broker_core::ids::{Lsn, WriteId};
use broker_core::internal::backlog::SegmentIoQueues;
use broker_core::wal::disk::Disk;
use broker_core::wal::{DiskSpace, PendingWrites, Snapshot, SnapshotJob, Wal, WalError, WalRecord};
use std::collections::VecDeque;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// A write-ahead log with simulated fsync latency.
pub struct SimulatedLatencyStorage<D> {
    wal: Wal<D>,
    /// Writes that are waiting for the current sync to finish, or for disk space.
    backlog: PendingWrites,
    limits: DiskQueueLimits,
    sync_latency: Box<dyn FnMut() -> Duration>,
    timer: DeadlineTimer,
    /// The operation in progress, and when it completes.
    in_progress: Option<(DelayedDiskWork, Instant)>,
    /// The latest appended write that no sync covers yet.
    waiting: Option<WriteId>,
    /// Whether the appended but unsynced writes must be synced immediately.
    urgent: bool,
    /// The deadline for syncing the oldest unsynced write.
    due: Option<Instant>,
    /// Bytes that are not synced yet.
    bytes: u64,
    full: bool,
    snapshots: VecDeque<Snapshot>,
    job: Option<(SnapshotJob, Lsn)>,
    /// When to mark the log as fully durable and preallocate its next segment, unless more work
    /// arrives first.
    maintenance_at: Option<Instant>,
    /// When to check the free disk space again. Set while space is low.
    space_check_at: Option<Instant>,
    abandoned_snapshot: Option<Lsn>,
    completions: WriteCompletions,
    failed: Option<WalError>,
    waker: Waker,
}

#[derive(Clone, Copy, Debug)]
enum DelayedDiskWork {
    Sync { last: WriteId, bytes: u64 },
    SnapshotPart,
}

impl<D: Disk> SimulatedLatencyStorage<D> {
    /// Creates a storage that writes to `wal`. `sync_latency` returns the simulated duration of the
    /// next sync, or of writing the next part of a snapshot.
    pub fn new(
        wal: Wal<D>,
        limits: DiskQueueLimits,
        sync_latency: impl FnMut() -> Duration + 'static,
    ) -> Self {
        SimulatedLatencyStorage {
            wal,
            backlog: PendingWrites::default(),
            limits,
            sync_latency: Box::new(sync_latency),
            timer: DeadlineTimer::new(),
            in_progress: None,
            waiting: None,
            urgent: false,
            due: None,
            bytes: 0,
            full: false,
            snapshots: VecDeque::new(),
            job: None,
            maintenance_at: None,
            space_check_at: None,
            abandoned_snapshot: None,
            completions: WriteCompletions::default(),
            failed: None,
            waker: Waker::noop().clone(),
        }
    }

    /// Completes all operations that are due, and arms the timer for the next one.
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), WalError> {
        loop {
            if self.in_progress.is_none()
                && let Some(work) = self.next(Instant::now())?
            {
                self.in_progress = Some((work, Instant::now() + (self.sync_latency)()));
            }
            let at = self.in_progress.map(|(_, until)| until).or(self.due).or(self.maintenance_at);
            let Some(at) = [at, self.space_check_at].into_iter().flatten().min() else { return Ok(()) };
            if self.timer.poll(at, context).is_pending() {
                return Ok(());
            }
            if self.space_check_at == Some(at) {
                self.space_check_at = None;
                self.wal.prepare()?;
                self.append()?;
                continue;
            }
            match self.in_progress.take() {
                Some((work, _)) => self.finish(work)?,
                None if self.due.is_some() => {}
                None => {
                    self.wal.attest()?;
                    self.wal.prepare()?;
                    self.maintenance_at = None;
                    self.schedule_disk_space_check();
                }
            }
        }
    }

    /// The operation to start now, if any.
    fn next(&mut self, now: Instant) -> Result<Option<DelayedDiskWork>, WalError> {
        // Sync before a snapshot begins, because the records that the snapshot covers must be on
        // disk.
        let is_first = self.job.is_none() && !self.snapshots.is_empty();
        if (self.urgent || is_first || self.due.is_some_and(|due| due <= now))
            && let Some(last) = self.waiting.take()
        {
            (self.urgent, self.due) = (false, None);
            return Ok(Some(DelayedDiskWork::Sync { last, bytes: self.bytes - self.backlog.bytes() }));
        }
        if self.job.is_none()
            && let Some(snapshot) = self.snapshots.pop_front()
        {
            let upto = snapshot.upto;
            // Begin the snapshot only if no writes are waiting for disk space, because it may cover
            // their records. Otherwise abandon it.
            if self.backlog.is_empty() {
                let begun = self.wal.begin_snapshot(snapshot);
                self.job = self.unless_disk_full(begun, upto)?.map(|job| (job, upto));
            } else {
                self.abandoned_snapshot = Some(upto);
            }
        }
        Ok(self.job.is_some().then_some(DelayedDiskWork::SnapshotPart))
    }

    fn finish(&mut self, work: DelayedDiskWork) -> Result<(), WalError> {
        match work {
            DelayedDiskWork::Sync { last, bytes } => {
                self.wal.sync()?;
                self.completions.persisted = Some(last);
                self.bytes -= bytes;
                self.full &= self.bytes > self.limits.queue_bytes_max / 2;
                self.append()?;
            }
            DelayedDiskWork::SnapshotPart => {
                if let Some((mut job, upto)) = self.job.take() {
                    let stepped = self.wal.step_snapshot(&mut job);
                    match self.unless_disk_full(stepped, upto)? {
                        Some(true) => self.completions.snapshots.push(upto),
                        Some(false) => self.job = Some((job, upto)),
                        None => {}
                    }
                }
            }
        }
        self.maintenance_at = Some(Instant::now() + IDLE_AFTER);
        Ok(())
    }

    /// Appends the queued writes that fit on the disk.
    fn append(&mut self) -> Result<(), WalError> {
        // Append nothing while a sync is in progress. The simulated sync takes effect when it ends,
        // so it would also make these writes durable, which a real fsync does not guarantee.
        if matches!(self.in_progress, Some((DelayedDiskWork::Sync { .. }, _))) {
            return Ok(());
        }
        if let Some(last) = self.backlog.append_to(&mut self.wal)? {
            self.waiting = Some(last);
            self.due = self.due.or_else(|| Some(Instant::now() + self.limits.sync_delay_max));
        }
        self.schedule_disk_space_check();
        Ok(())
    }

    fn schedule_disk_space_check(&mut self) {
        if self.wal.is_low_on_space() || !self.backlog.is_empty() {
            self.space_check_at.get_or_insert_with(|| Instant::now() + DISK_SPACE_CHECK_INTERVAL);
        }
    }

    /// Turns an out-of-space error into `None`, and records the snapshot up to `upto` as abandoned.
    fn unless_disk_full<T>(&mut self, result: Result<T, WalError>, upto: Lsn) -> Result<Option<T>, WalError> {
        match result {
            Err(error) if error.is_refusal() => {
                self.abandoned_snapshot = Some(upto);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

impl<D: Disk> Storage for SimulatedLatencyStorage<D> {
    fn persist(&mut self, write: WriteId, records: Vec<WalRecord>, urgent: bool) {
        let before = self.backlog.bytes();
        self.backlog.push(write, records);
        self.bytes += self.backlog.bytes() - before;
        if let Err(error) = self.append() {
            self.failed = Some(error);
        }
        self.full |= self.bytes > self.limits.queue_bytes_max;
        self.urgent |= urgent || self.bytes > self.limits.queue_bytes_max / LAZY_SHARE;
        self.waker.wake_by_ref();
    }

    fn snapshot(&mut self, snapshot: Snapshot) {
        self.snapshots.push_back(snapshot);
        self.waker.wake_by_ref();
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Result<WriteCompletions, StorageError> {
        self.waker.clone_from(context.waker());
        if self.failed.is_none() {
            self.failed = self.advance(context).err();
        }
        match &self.failed {
            Some(error) => Err(error.clone().into()),
            None => Ok(std::mem::take(&mut self.completions)),
        }
    }

    /// Executes the I/O requests for message segment files at once, in no simulated time.
    fn exchange_segments(&mut self, port: &mut SegmentIoQueues) {
        for request in port.requests.drain(..) {
            match self.wal.execute(request) {
                Ok(completion) => port.completions.extend(completion),
                Err(error) => self.failed = Some(error),
            }
            self.waker.wake_by_ref();
        }
    }

    fn is_full(&self) -> bool {
        self.full
    }

    fn room(&self) -> DiskSpace {
        self.wal.disk_space().less(self.backlog.bytes())
    }

    fn take_given_up(&mut self) -> Option<Lsn> {
        self.abandoned_snapshot.take()
    }
}

#[cfg(test)]
mod tests;
