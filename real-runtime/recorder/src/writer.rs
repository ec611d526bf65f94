//! The thread that writes the database. It repeats a failed write until it succeeds, or the recorder stops.

use crate::database::{Database, DatabaseError, RETRY_DELAY, STEP_ROWS};
use crate::record::{ClockReading, DatabaseChange, wall_ms};
use crate::status::{self, WarningLimiter};
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Staged readings are merged after this time without a batch.
const IDLE_DELAY: Duration = Duration::from_millis(50);
/// The interval of retention, and the longest time for which a reading stays staged.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which commits are moved to the main file.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// A reader that prevents checkpoints for this long is reported.
const BLOCKED_WARNING_DELAY: Duration = Duration::from_secs(5);
/// A failed batch is repeated in parts of this size, which fit into the reserved space of a full disk.
const RETRY_RECORDS: usize = 128;

/// The handle of the thread. The session has one batch in progress, which bounds both channels.
pub(crate) struct WriterHandle {
    batches: Sender<Vec<DatabaseChange>>,
    commits: UnboundedReceiver<u64>,
    is_stopping: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), Failure>>,
}

impl WriterHandle {
    pub(crate) fn start(database: Database) -> Result<Self, Failure> {
        let ((batches, input), (output, commits)) = (mpsc::channel(), unbounded_channel());
        let is_stopping = Arc::new(AtomicBool::new(false));
        let mut worker = WriterThread {
            database,
            started: Instant::now(),
            is_stopping: is_stopping.clone(),
            checkpoint_at: Instant::now() + CHECKPOINT_INTERVAL,
            blocked_since: None,
            warnings: WarningLimiter::default(),
        };
        let work = move || match worker.run(&input, &output) {
            Err(error) if error.is_transient() => {
                status::warn(&format!(
                    "stopping while {error}; the next start stores the remaining readings, except QoS 0"
                ));
                Ok(())
            }
            result => result.map_err(|error| error.at(worker.database.path())),
        };
        let thread = thread::Builder::new().name("database".to_owned()).spawn(work).map_err(|error| {
            Failure::run(format!("cannot start a thread: {error}; check the resource limits (ulimit -a)"))
        })?;
        Ok(WriterHandle { batches, commits, is_stopping, thread })
    }

    /// Starts a commit. Returns false if the thread has ended.
    pub(crate) fn submit(&self, batch: Vec<DatabaseChange>) -> bool {
        self.batches.send(batch).is_ok()
    }

    /// Polls for the number of readings in the next commit. `None` if the thread has ended.
    pub(crate) fn poll_commit(&mut self, context: &mut Context<'_>) -> Poll<Option<u64>> {
        self.commits.poll_recv(context)
    }

    /// Makes the thread end at the next failed write.
    pub(crate) fn stop_retrying(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Closes the database, and returns the error that has ended the thread, if any.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        self.stop_retrying();
        drop(self.batches);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

struct WriterThread {
    database: Database,
    started: Instant,
    is_stopping: Arc<AtomicBool>,
    /// When the next checkpoint is due.
    checkpoint_at: Instant,
    /// Since when another program has prevented checkpoints.
    blocked_since: Option<Instant>,
    warnings: WarningLimiter,
}

impl WriterThread {
    fn run(
        &mut self,
        batches: &Receiver<Vec<DatabaseChange>>,
        commits: &UnboundedSender<u64>,
    ) -> Result<(), DatabaseError> {
        let (mut maintained_at, mut has_expired) = (Instant::now(), true);
        let mut has_reported_expiry = false;
        loop {
            let timeout = match (has_expired, self.database.has_staged()) {
                (_, true) => IDLE_DELAY,
                (true, false) => Duration::ZERO,
                (false, false) => {
                    MAINTENANCE_INTERVAL.min(self.checkpoint_at.saturating_duration_since(Instant::now()))
                }
            };
            let mut records = 0;
            let is_idle = match batches.recv_timeout(timeout) {
                Ok(batch) => {
                    records = batch.len();
                    let readings = self.commit(&batch)?;
                    if commits.send(readings).is_err() {
                        break;
                    }
                    false
                }
                Err(RecvTimeoutError::Timeout) => true,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            // Maintenance follows the acknowledgements, so that the broker sends the next window meanwhile.
            if is_idle || self.database.is_staging_full() || maintained_at.elapsed() >= MAINTENANCE_INTERVAL {
                if self.database.has_staged() {
                    self.retry(|worker| worker.database.merge())?;
                }
                self.retry(|worker| worker.database.compact())?;
                (maintained_at, has_expired) = (Instant::now(), true);
            }
            // Retention must keep up with the commits.
            for _ in 0..=records / STEP_ROWS as usize {
                has_expired = has_expired && self.retry(Self::expire)?;
            }
            // The first pass deletes the bulk. The few readings of each later one are reported at the end.
            if !has_expired && !has_reported_expiry {
                has_reported_expiry = self.report_expiry();
            }
            if Instant::now() >= self.checkpoint_at {
                self.checkpoint()?;
            }
        }
        self.report_expiry();
        if !self.database.finish()? {
            status::warn(&self.database.blocked_message());
        }
        Ok(())
    }

    /// Prints the number of expired readings since the last report, and returns whether there were any.
    fn report_expiry(&mut self) -> bool {
        let count = self.database.take_expired_count();
        if count > 0 {
            status::print(&format!("deleted {} because of --keep", counted(count, "reading")));
        }
        count > 0
    }

    fn checkpoint(&mut self) -> Result<(), DatabaseError> {
        if self.retry(|worker| worker.database.checkpoint())? {
            self.blocked_since = None;
        } else if self.blocked_since.get_or_insert_with(Instant::now).elapsed() >= BLOCKED_WARNING_DELAY {
            self.warnings.warn(self.database.blocked_message());
        }
        self.checkpoint_at = Instant::now() + CHECKPOINT_INTERVAL;
        Ok(())
    }

    fn now(&self) -> ClockReading {
        ClockReading { running: self.started.elapsed(), wall_ms: wall_ms() }
    }

    fn commit(&mut self, batch: &[DatabaseChange]) -> Result<u64, DatabaseError> {
        match self.database.commit(batch, self.now()) {
            // Acknowledgements wait even for an empty commit, which syncs the commits of earlier runs.
            Err(error) if error.is_transient() && batch.is_empty() => {
                self.retry(|worker| worker.database.commit(batch, worker.now()))
            }
            // A committed prefix is safe, because its redeliveries are recognized.
            Err(error) if error.is_transient() => batch
                .chunks(RETRY_RECORDS)
                .map(|part| self.retry(|worker| worker.database.commit(part, worker.now())))
                .sum(),
            result => result,
        }
    }

    fn expire(&mut self) -> Result<bool, DatabaseError> {
        let was_delayed = self.database.is_retention_delayed();
        let result = match self.database.expire(self.now()) {
            // A user's trigger may protect the readings on purpose.
            Err(error @ DatabaseError::Rejected(_)) => {
                self.warnings.warn(format!("cannot delete old readings: {error}"));
                Ok(false)
            }
            result => result,
        };
        if !was_delayed && self.database.is_retention_delayed() {
            status::warn(
                "the clock has jumped, or the recorder was stopped; --keep trusts the new time after a day",
            );
        }
        result
    }

    fn retry<T>(
        &mut self,
        write: impl Fn(&mut Self) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        let (mut warnings, mut is_first) = (None::<WarningLimiter>, true);
        loop {
            let error = match write(self) {
                Err(error) if error.is_transient() => error,
                result => {
                    if warnings.is_some() && result.is_ok() {
                        status::print(&format!("writing {} again", self.database.path().display()));
                    }
                    return result;
                }
            };
            let has_expired = !matches!(error, DatabaseError::Locked) && self.free_space()?;
            if std::mem::take(&mut is_first) {
                continue;
            }
            if self.is_stopping.load(Ordering::Relaxed) {
                return Err(error);
            }
            if !has_expired {
                warnings.get_or_insert_default().warn(error.waiting_message(self.database.path()));
                thread::sleep(RETRY_DELAY);
            }
        }
    }

    /// Returns whether another call can free more.
    fn free_space(&mut self) -> Result<bool, DatabaseError> {
        match self.database.reclaim_wal().and_then(|()| self.expire()) {
            // The caller reports the full disk.
            Err(error) if error.is_transient() => Ok(false),
            result => result,
        }
    }
}
