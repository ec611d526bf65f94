//! This node's file: submits its jobs, and opens it again after a failure.
//!
//! ```text
//!   Closed ──timer──► Opening ──► Open ──failed write, damage──► Closed
//!      ▲                 │
//!      └─error, no file──┘
//! ```

use super::oneshot::{self, Receiver, Sender};
use super::open_file::OpenFile;
use super::turn::{ArchiveTurn, interval};
use crate::archive::api::{ArchiveOutput, ArchiveTimer};
use crate::archive::budget::BudgetRule;
use crate::archive::error::{CopyError, StoreError};
use crate::archive::policy::ArchivePolicy;
use crate::archive::row::Row;
use crate::archive::store::{OpenRequest, ReadJob, StoreJob, StoreReply, StoreResult, WriteJob, WriteReply};
use crate::base::time::{Duration, Instant};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Poll, ready};

/// With this many unfinished jobs, the store counts as stalled, and gets no further work from calls.
const JOBS_MAX: usize = 256;

/// The delay after a failure, which doubles while the failures continue.
#[derive(Default)]
pub(super) struct Backoff {
    pub(super) retry_at: Instant,
    delay: Duration,
}

impl Backoff {
    const MIN: Duration = Duration::from_millis(100);
    const MAX: Duration = Duration::from_secs(4);

    pub(super) fn on_failure(&mut self, now: Instant) {
        let has_recovered = now > self.retry_at + Self::MAX;
        self.delay = if has_recovered { Self::MIN } else { (2 * self.delay).clamp(Self::MIN, Self::MAX) };
        self.retry_at = now + self.delay;
    }
}

pub(super) struct LocalCopy {
    state: FileState,
    /// Why the file is not open, until it has been opened again.
    pub(super) error: Option<StoreError>,
    /// The number of jobs that have added rows from outside the queue.
    pub(super) insertions: u64,
    backoff: Backoff,
    /// The epoch of the latest `Open`.
    epoch: u32,
    jobs: BTreeMap<u64, SubmittedJob>,
    /// The sum of the clock's steps since the file was last open.
    missed_clock_step_ms: i64,
}

enum FileState {
    Closed {
        is_damaged: bool,
    },
    /// A member that is no holder has found no file at this time.
    Absent(Instant),
    Opening(PendingJob),
    Open(Box<OpenFile>),
}

struct SubmittedJob {
    epoch: u32,
    is_write: bool,
    result: Sender<Result<StoreReply, CopyError>>,
}

/// A submitted job. It succeeds only if its file is still open.
pub(super) struct PendingJob(Receiver<Result<StoreReply, CopyError>>);

impl LocalCopy {
    pub(super) fn new(turn: &mut ArchiveTurn) -> Self {
        LocalCopy {
            state: FileState::Closed { is_damaged: false },
            error: None,
            insertions: 0,
            backoff: Backoff::default(),
            epoch: turn.rng.next_u64() as u32,
            jobs: BTreeMap::new(),
            missed_clock_step_ms: 0,
        }
    }

    /// Opens the file, and brings it up to date with `policy` and the budget. Only a holder creates a file.
    pub(super) fn advance(
        &mut self,
        turn: &mut ArchiveTurn,
        policy: &Rc<ArchivePolicy>,
        budget: BudgetRule,
        may_compress: bool,
    ) {
        let is_holder = policy.holders.contains(&turn.own.0);
        let is_damaged = matches!(self.state, FileState::Closed { is_damaged: true });
        let is_due = match &self.state {
            FileState::Closed { .. } => turn.is_due(ArchiveTimer::Reopen, self.backoff.retry_at),
            FileState::Absent(at) => is_holder || turn.is_due(ArchiveTimer::Reopen, *at + interval()),
            FileState::Open(file) => file.policy.id != policy.id,
            FileState::Opening(job) => {
                match job.poll() {
                    Poll::Ready(Ok(StoreReply::Opened(state, usage))) => {
                        let mut file = Box::new(OpenFile::new(self.epoch, *state, usage, policy));
                        file.on_clock_set(std::mem::take(&mut self.missed_clock_step_ms));
                        self.state = FileState::Open(file);
                        self.error = None;
                    }
                    Poll::Ready(_) => {
                        self.state = FileState::Absent(turn.now);
                        self.error = None;
                        turn.needs_pass = true;
                    }
                    Poll::Pending => {}
                }
                false
            }
        };
        if is_due {
            let (data_set, now_ms) = (policy.id.clone(), turn.now_ms);
            self.epoch = self.epoch.wrapping_add(1);
            let request = OpenRequest { data_set, create: is_holder, is_damaged, now_ms, may_compress };
            self.state = FileState::Opening(self.submit(turn, StoreJob::Open(request)));
        }
        if let FileState::Open(file) = &mut self.state {
            file.set_policy(policy);
            file.apply_budget(budget, is_holder, turn.now_ms);
        }
    }

    pub(super) fn on_job_done(&mut self, now: Instant, id: u64, result: StoreResult) {
        let Some(job) = self.jobs.remove(&id) else { return };
        if job.epoch != self.epoch || matches!(self.state, FileState::Closed { .. }) {
            return job.result.send(Err(CopyError::Reopened));
        }
        match (&result, &mut self.state) {
            (Ok(StoreReply::Written(reply)), FileState::Open(file)) => {
                file.usage.clone_from(&reply.usage);
                self.insertions += u64::from(reply.added > 0);
            }
            (Err(error), _) if job.is_write || !matches!(error, StoreError::Other(_)) => {
                marker!(ArchiveFileDamaged, if matches!(error, StoreError::Damaged(_)));
                self.state = FileState::Closed { is_damaged: matches!(error, StoreError::Damaged(_)) };
                self.error = Some(error.clone());
                self.backoff.on_failure(now);
            }
            _ => {}
        }
        job.result.send(result.map_err(CopyError::Store));
    }

    pub(super) fn file(&self) -> Option<&OpenFile> {
        if let FileState::Open(file) = &self.state { Some(file) } else { None }
    }

    pub(super) fn file_mut(&mut self) -> Option<&mut OpenFile> {
        if let FileState::Open(file) = &mut self.state { Some(file) } else { None }
    }

    /// Passes a step of the clock to the file, now or when it is opened.
    pub(super) fn on_clock_set(&mut self, by_ms: i64) {
        match self.file_mut() {
            Some(file) => file.on_clock_set(by_ms),
            None => self.missed_clock_step_ms += by_ms,
        }
    }

    /// Waits until the file is open, unless it has failed or does not exist.
    pub(super) fn poll_open(&mut self) -> Poll<Result<&mut OpenFile, CopyError>> {
        Poll::Ready(match (&mut self.state, &self.error) {
            (FileState::Open(_), _) if self.jobs.len() >= JOBS_MAX => Err(CopyError::StoreStalled),
            (FileState::Open(file), _) => Ok(file),
            (_, Some(error)) => Err(CopyError::Store(error.clone())),
            (FileState::Absent(_), None) => Err(CopyError::NoCopy),
            (FileState::Closed { .. } | FileState::Opening(_), None) => return Poll::Pending,
        })
    }

    /// The file, unless it has been closed since it had this `epoch`.
    pub(super) fn file_of(&mut self, epoch: u32) -> Result<&mut OpenFile, CopyError> {
        self.file_mut().filter(|file| file.epoch == epoch).ok_or(CopyError::Reopened)
    }

    /// Stores the state of the open file, together with `rows`.
    pub(super) fn append(&mut self, turn: &mut ArchiveTurn, rows: Vec<Row>) -> PendingJob {
        let file = self.file_mut().expect("the caller has changed the open file");
        file.is_dirty = false;
        let state = Box::new(file.state.clone());
        self.submit(turn, StoreJob::Write(WriteJob::Append { rows, state }))
    }

    /// Stores the state if it has changed. A failure closes the file, so no task needs the result.
    pub(super) fn save(&mut self, turn: &mut ArchiveTurn) {
        if self.file().is_some_and(|file| file.is_dirty) {
            self.append(turn, Vec::new());
        }
    }

    /// Submits `job` behind the current state. A merge thus shows queries all gaps that are known by now.
    pub(super) fn write(&mut self, turn: &mut ArchiveTurn, job: WriteJob) -> PendingJob {
        self.save(turn);
        self.submit(turn, StoreJob::Write(job))
    }

    pub(super) fn read(&mut self, turn: &mut ArchiveTurn, job: ReadJob) -> PendingJob {
        self.submit(turn, StoreJob::Read(job))
    }

    fn submit(&mut self, turn: &mut ArchiveTurn, job: StoreJob) -> PendingJob {
        let (id, (result, receiver)) = (turn.next_id(), oneshot::channel());
        let is_write = !matches!(job, StoreJob::Read(_));
        self.jobs.insert(id, SubmittedJob { epoch: self.epoch, is_write, result });
        turn.outputs.push(ArchiveOutput::Job(id, job));
        PendingJob(receiver)
    }
}

impl PendingJob {
    pub(super) fn poll(&self) -> Poll<Result<StoreReply, CopyError>> {
        self.0.poll()
    }

    pub(super) fn poll_written(&self) -> Poll<Result<WriteReply, CopyError>> {
        let StoreReply::Written(reply) = ready!(self.poll())? else { panic!("a write has another reply") };
        Poll::Ready(Ok(reply))
    }
}
