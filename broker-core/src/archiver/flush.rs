//! Makes a copy current before it is read: passes a barrier, waits for the deletions, and merges the staged rows.

use super::barrier::{Barrier, PassedBarrier};
use super::context::ArchiveContext;
use super::local_copy::PendingJob;
use super::open_file::OpenFile;
use crate::archive::api::ArchiveTimer;
use crate::archive::error::CopyError;
use crate::archive::store::WriteJob;
use crate::base::time::{Duration, Instant};
use std::task::{Poll, ready};

pub(super) struct Flush {
    barrier: Result<PassedBarrier, CopyError>,
    /// The condition to wait out after the barrier, and the longest wait.
    wait: (fn(&OpenFile) -> bool, Duration),
    step: FlushStep,
}

enum FlushStep {
    Barrier(Barrier),
    Waiting(Instant),
    Merging { job: PendingJob, epoch: u32, synced_ms: i64, was_fetching: bool },
}

/// The state of the file after a [`Flush`], which is also possible without a barrier.
pub(super) struct Flushed {
    pub(super) epoch: u32,
    pub(super) barrier: Result<PassedBarrier, CopyError>,
    /// The time up to which the merged rows are complete. A later barrier may have covered staged rows.
    pub(super) synced_ms: i64,
}

impl Flush {
    pub(super) fn new(
        cx: &ArchiveContext<'_>,
        timeout: Duration,
        wait: (fn(&OpenFile) -> bool, Duration),
    ) -> Self {
        Flush {
            barrier: Err(CopyError::NotConnected),
            wait,
            step: FlushStep::Barrier(Barrier::new(cx, timeout)),
        }
    }

    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<Flushed, CopyError>> {
        loop {
            self.step = match &mut self.step {
                FlushStep::Barrier(barrier) => {
                    self.barrier = ready!(barrier.poll(cx));
                    FlushStep::Waiting(cx.turn.now + self.wait.1)
                }
                FlushStep::Waiting(deadline) => {
                    let file = ready!(cx.copy.poll_open())?;
                    if (self.wait.0)(file) {
                        ready!(cx.turn.poll_until(ArchiveTimer::Deletion, *deadline));
                        return Poll::Ready(Err(CopyError::Deleting));
                    }
                    let (epoch, synced_ms, was_fetching) =
                        (file.epoch, file.state.synced_ms, file.is_fetching());
                    let job = cx.copy.write(cx.turn, WriteJob::Merge);
                    FlushStep::Merging { job, epoch, synced_ms, was_fetching }
                }
                FlushStep::Merging { job, epoch, synced_ms, was_fetching } => {
                    ready!(job.poll())?;
                    // A query reads the stored gaps, so a repair that has just closed one needs another write.
                    if *was_fetching && cx.copy.file().is_some_and(|file| !file.is_fetching()) {
                        self.step = FlushStep::Waiting(cx.turn.now + self.wait.1);
                        continue;
                    }
                    let of_this_file =
                        |it: PassedBarrier| (it.epoch == *epoch).then_some(it).ok_or(CopyError::Reopened);
                    let barrier = self.barrier.clone().and_then(of_this_file);
                    return Poll::Ready(Ok(Flushed { epoch: *epoch, barrier, synced_ms: *synced_ms }));
                }
            };
        }
    }
}
