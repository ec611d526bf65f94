//! Runs the store's jobs outside the event loop: writes in order on a blocking thread, and reads and queries on
//! threads of low priority.

use super::queries::{self, ChunkReceiver};
use broker_core::internal::archive::{ReadJob, StoreError, StoreJob, StoreReply, StoreResult};
use quorate_node::node::archive::ArchiveJobs;
use quorate_node::production::ProductionNode;
use quorate_node::util::tasks::{spawn_background, spawn_blocking};
use quorate_recorder::archive::StoreExecutor;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;

/// After this time, a count returns a lower bound.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);
const THREAD_FAILED: &str = "a thread has failed; this is a bug in Quorate, please report it";

struct JobRunner {
    node: ProductionNode,
    executor: Arc<StoreExecutor>,
    queries_max: u16,
    writes: mpsc::UnboundedSender<(u64, StoreJob)>,
    queries: BTreeMap<u64, RunningQuery>,
}

/// Dropping this ends the query's thread.
struct RunningQuery {
    chunks: ChunkReceiver,
    /// The job that waits for the next chunk.
    job: Option<u64>,
}

/// Runs each of the `jobs`, and reports its outcome to the node.
pub(super) async fn run(
    node: ProductionNode,
    executor: Arc<StoreExecutor>,
    queries_max: u16,
    mut jobs: ArchiveJobs,
) {
    let (writes, write_queue) = mpsc::unbounded_channel();
    spawn_local(run_in_order(node.clone(), executor.clone(), write_queue));
    let mut runner = JobRunner { node, executor, queries_max, writes, queries: BTreeMap::new() };
    loop {
        let next = poll_fn(|context| {
            runner.poll_chunks(context);
            jobs.poll_recv(context)
        });
        let Some((number, job)) = next.await else { return };
        if let Some(result) = runner.start(number, job).transpose() {
            runner.node.borrow_mut().finish_archive_job(number, result);
        }
    }
}

async fn run_in_order(node: ProductionNode, executor: Arc<StoreExecutor>, mut jobs: ArchiveJobs) {
    while let Some((number, job)) = jobs.recv().await {
        let executor = executor.clone();
        let result = spawn_blocking(move || executor.run(job, &|| false)).await;
        node.borrow_mut().finish_archive_job(number, result.unwrap_or_else(|_| thread_failed()));
    }
}

impl JobRunner {
    /// Starts the job with this `number`. Returns its reply if that is known at once.
    fn start(&mut self, number: u64, job: StoreJob) -> Result<Option<StoreReply>, StoreError> {
        let ended = || StoreError::Other("the query has ended".to_owned());
        match job {
            StoreJob::Open(_) | StoreJob::Write(_) => {
                self.writes.send((number, job)).map_err(|_| StoreError::Closed)?;
                Ok(None)
            }
            StoreJob::Read(
                ReadJob::Page(_) | ReadJob::Tails(_) | ReadJob::Verify(_) | ReadJob::Count { .. },
            ) => self.start_read(number, job).map(|()| None),
            StoreJob::Read(ReadJob::StartQuery { query, request }) => {
                let (work, chunks) = queries::prepare(&self.executor, query, request, self.queries_max)?;
                spawn_thread("archive-query", work)?;
                self.queries.insert(query, RunningQuery { chunks, job: None });
                Ok(Some(StoreReply::Done))
            }
            StoreJob::Read(ReadJob::NextChunk(query)) => {
                self.queries.get_mut(&query).ok_or_else(ended)?.job = Some(number);
                Ok(None)
            }
            StoreJob::Read(ReadJob::EndQuery(query)) => {
                if let Some(waiting) = self.queries.remove(&query).and_then(|query| query.job) {
                    self.node.borrow_mut().finish_archive_job(waiting, Err(ended()));
                }
                Ok(Some(StoreReply::Done))
            }
        }
    }

    fn start_read(&self, number: u64, job: StoreJob) -> Result<(), StoreError> {
        let (node, executor) = (self.node.clone(), self.executor.clone());
        let (sender, result) = oneshot::channel();
        spawn_thread("archive-read", move || {
            // The thread runs outside the runtime's clock.
            let began = Instant::now();
            _ = sender.send(executor.run(job, &|| began.elapsed() >= COUNT_TIMEOUT));
        })?;
        spawn_local(async move {
            let result = result.await.unwrap_or_else(|_| thread_failed());
            node.borrow_mut().finish_archive_job(number, result);
        });
        Ok(())
    }

    /// Finishes the jobs whose chunks have arrived.
    fn poll_chunks(&mut self, context: &mut Context<'_>) {
        for query in self.queries.values_mut() {
            if let Some(number) = query.job
                && let Poll::Ready(chunk) = query.chunks.poll_recv(context)
            {
                query.job = None;
                let result = chunk.map_or_else(thread_failed, |chunk| chunk.map(StoreReply::Chunk));
                self.node.borrow_mut().finish_archive_job(number, result);
            }
        }
    }
}

fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), StoreError> {
    spawn_background(name, work).map_err(|error| StoreError::Other(format!("cannot start a thread: {error}")))
}

fn thread_failed() -> StoreResult {
    Err(StoreError::Other(THREAD_FAILED.to_owned()))
}
