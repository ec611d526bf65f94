//! The unfinished jobs of one process. Its writes run one at a time, and its reads beside them.

use broker_core::internal::archive::StoreJob;
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(crate) struct JobQueue {
    /// The first one is in progress.
    writes: VecDeque<(u64, StoreJob)>,
    reads: BTreeMap<u64, StoreJob>,
    /// The jobs that were due while the store hung.
    pub(crate) stalled: Vec<u64>,
}

impl JobQueue {
    /// Queues a job, and returns whether it starts now.
    pub(crate) fn submit(&mut self, id: u64, job: StoreJob) -> bool {
        if matches!(job, StoreJob::Read(_)) {
            self.reads.insert(id, job);
            return true;
        }
        self.writes.push_back((id, job));
        self.writes.len() == 1
    }

    /// Removes the started job `id`. Returns it, and the write that starts in its place.
    pub(crate) fn finish(&mut self, id: u64) -> (StoreJob, Option<u64>) {
        if let Some(job) = self.reads.remove(&id) {
            return (job, None);
        }
        let (_, job) = self.writes.pop_front().expect("a started job is a read or the first write");
        (job, self.writes.front().map(|(next, _)| *next))
    }

    /// Drops all jobs, and returns the write that was in progress.
    pub(crate) fn abort(&mut self) -> Option<StoreJob> {
        std::mem::take(self).writes.pop_front().map(|(_, job)| job)
    }
}
