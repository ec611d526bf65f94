//! A log for simulated disks, under engines without threads. The calls of a simulated disk take no
//! time. The loop itself writes to the log, and syncs it later, in the loop's own time. A
//! crash in between loses what was not synced.
//!
//! The log does one thing at a time, in the same order as the real disk's thread (`thread.rs`).
//! Each piece of work takes effect at the end of the time that it takes.

use super::thread::{IDLE_AFTER, LAZY_SHARE, ROOM_AGAIN};
use super::{DiskBounds, Reports, Storage, StorageError};
use crate::alarm::Alarm;
use broker_core::face::{Record, Room, Snapshot};
use broker_core::ids::{Lsn, WriteId};
use broker_core::storage::disk::Disk;
use broker_core::storage::{Backlog, SnapshotJob, Wal, WalError};
use std::collections::VecDeque;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// A log whose syncs take time.
pub struct TimedStorage<D> {
    wal: Wal<D>,
    /// Writes that wait for the end of a sync, or for room in the log.
    backlog: Backlog,
    bounds: DiskBounds,
    sync_takes: Box<dyn FnMut() -> Duration>,
    alarm: Alarm,
    /// The current work, and when it ends.
    under_way: Option<(TimedWork, Instant)>,
    /// The last write that no sync covers yet.
    waiting: Option<WriteId>,
    /// The writes up to `waiting` must be synced at once.
    urgent: bool,
    /// When the oldest write up to `waiting` must be synced.
    due: Option<Instant>,
    /// Bytes that are not synced yet.
    bytes: u64,
    full: bool,
    snapshots: VecDeque<Snapshot>,
    job: Option<(SnapshotJob, Lsn)>,
    /// When to prepare the log for the next burst, unless work comes first.
    rest_at: Option<Instant>,
    /// When to ask the disk for room again, if it has little.
    look_at: Option<Instant>,
    given_up: Option<Lsn>,
    reports: Reports,
    failed: Option<WalError>,
    waker: Waker,
}

#[derive(Clone, Copy, Debug)]
enum TimedWork {
    Sync { last: WriteId, bytes: u64 },
    SnapshotPart,
}

impl<D: Disk> TimedStorage<D> {
    /// Writes to `wal`. `sync_takes` returns how long the next sync, or the next part of a
    /// snapshot, takes.
    pub fn new(wal: Wal<D>, bounds: DiskBounds, sync_takes: impl FnMut() -> Duration + 'static) -> Self {
        TimedStorage {
            wal,
            backlog: Backlog::default(),
            bounds,
            sync_takes: Box::new(sync_takes),
            alarm: Alarm::new(),
            under_way: None,
            waiting: None,
            urgent: false,
            due: None,
            bytes: 0,
            full: false,
            snapshots: VecDeque::new(),
            job: None,
            rest_at: None,
            look_at: None,
            given_up: None,
            reports: Reports::default(),
            failed: None,
            waker: Waker::noop().clone(),
        }
    }

    /// Does everything that is due, and sets the alarm for the rest.
    fn go_on(&mut self, context: &mut Context<'_>) -> Result<(), WalError> {
        loop {
            if self.under_way.is_none()
                && let Some(work) = self.next(Instant::now())?
            {
                self.under_way = Some((work, Instant::now() + (self.sync_takes)()));
            }
            let at = self.under_way.map(|(_, until)| until).or(self.due).or(self.rest_at);
            let Some(at) = [at, self.look_at].into_iter().flatten().min() else { return Ok(()) };
            if self.alarm.poll(at, context).is_pending() {
                return Ok(());
            }
            if self.look_at == Some(at) {
                self.look_at = None;
                self.wal.prepare()?;
                self.append()?;
                continue;
            }
            match self.under_way.take() {
                Some((work, _)) => self.finish(work)?,
                None if self.due.is_some() => {}
                None => {
                    self.wal.attest()?;
                    self.wal.prepare()?;
                    self.rest_at = None;
                    self.note_room();
                }
            }
        }
    }

    /// The work to begin now, if there is any.
    fn next(&mut self, now: Instant) -> Result<Option<TimedWork>, WalError> {
        // Sync before a snapshot begins, because it covers records that must be on disk.
        let is_first = self.job.is_none() && !self.snapshots.is_empty();
        if (self.urgent || is_first || self.due.is_some_and(|due| due <= now))
            && let Some(last) = self.waiting.take()
        {
            (self.urgent, self.due) = (false, None);
            return Ok(Some(TimedWork::Sync { last, bytes: self.bytes - self.backlog.bytes() }));
        }
        if self.job.is_none()
            && let Some(snapshot) = self.snapshots.pop_front()
        {
            let upto = snapshot.upto;
            // The snapshot may cover records that still wait for room.
            if self.backlog.is_empty() {
                let begun = self.wal.begin_snapshot(snapshot);
                self.job = self.unless_refused(begun, upto)?.map(|job| (job, upto));
            } else {
                self.given_up = Some(upto);
            }
        }
        Ok(self.job.is_some().then_some(TimedWork::SnapshotPart))
    }

    fn finish(&mut self, work: TimedWork) -> Result<(), WalError> {
        match work {
            TimedWork::Sync { last, bytes } => {
                self.wal.sync()?;
                self.reports.persisted = Some(last);
                self.bytes -= bytes;
                self.full &= self.bytes > self.bounds.queue_bytes_max / 2;
                self.append()?;
            }
            TimedWork::SnapshotPart => {
                if let Some((mut job, upto)) = self.job.take() {
                    let stepped = self.wal.step_snapshot(&mut job);
                    match self.unless_refused(stepped, upto)? {
                        Some(true) => self.reports.snapshots.push(upto),
                        Some(false) => self.job = Some((job, upto)),
                        None => {}
                    }
                }
            }
        }
        self.rest_at = Some(Instant::now() + IDLE_AFTER);
        Ok(())
    }

    /// Appends the writes that there is room for.
    fn append(&mut self) -> Result<(), WalError> {
        // The running sync would save them too. On a real disk it does not.
        if matches!(self.under_way, Some((TimedWork::Sync { .. }, _))) {
            return Ok(());
        }
        if let Some(last) = self.backlog.append_to(&mut self.wal)? {
            self.waiting = Some(last);
            self.due = self.due.or_else(|| Some(Instant::now() + self.bounds.sync_delay_max));
        }
        self.note_room();
        Ok(())
    }

    fn note_room(&mut self) {
        if self.wal.is_cramped() || !self.backlog.is_empty() {
            self.look_at.get_or_insert_with(|| Instant::now() + ROOM_AGAIN);
        }
    }

    /// If there was no room for the snapshot up to `upto`, gives it up.
    fn unless_refused<T>(&mut self, result: Result<T, WalError>, upto: Lsn) -> Result<Option<T>, WalError> {
        match result {
            Err(error) if error.is_refusal() => {
                self.given_up = Some(upto);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

impl<D: Disk> Storage for TimedStorage<D> {
    fn persist(&mut self, write: WriteId, records: Vec<Record>, urgent: bool) {
        let before = self.backlog.bytes();
        self.backlog.push(write, records);
        self.bytes += self.backlog.bytes() - before;
        if let Err(error) = self.append() {
            self.failed = Some(error);
        }
        self.full |= self.bytes > self.bounds.queue_bytes_max;
        self.urgent |= urgent || self.bytes > self.bounds.queue_bytes_max / LAZY_SHARE;
        self.waker.wake_by_ref();
    }

    fn snapshot(&mut self, snapshot: Snapshot) {
        self.snapshots.push_back(snapshot);
        self.waker.wake_by_ref();
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Result<Reports, StorageError> {
        self.waker.clone_from(context.waker());
        if self.failed.is_none() {
            self.failed = self.go_on(context).err();
        }
        match &self.failed {
            Some(error) => Err(error.clone().into()),
            None => Ok(std::mem::take(&mut self.reports)),
        }
    }

    fn is_full(&self) -> bool {
        self.full
    }

    fn room(&self) -> Room {
        self.wal.room().less(self.backlog.bytes())
    }

    fn take_given_up(&mut self) -> Option<Lsn> {
        self.given_up.take()
    }
}

#[cfg(test)]
mod tests;
