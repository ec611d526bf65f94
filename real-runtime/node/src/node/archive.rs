//! Passes the archive's jobs, requests and responses between the core and the tasks of the admin API.

use super::{Node, SharedNode};
use crate::transport::Stream;
use broker_core::Input;
use broker_core::internal::admin::AdminError;
use broker_core::internal::archive::{
    ArchiveInput, ArchiveOptions, ArchiveOutput, ArchiveRequest, ArchiveResult, StoreJob, StoreResult,
};
use std::collections::BTreeMap;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// The store's jobs with their numbers, in the order of their submission. The core bounds the unfinished ones.
pub type ArchiveJobs = UnboundedReceiver<(u64, StoreJob)>;

/// The node's ends of the archive's channels.
pub(super) struct ArchiveChannels {
    jobs: UnboundedSender<(u64, StoreJob)>,
    cancelled_queries: UnboundedSender<u64>,
    last_request: u64,
    responses: BTreeMap<u64, oneshot::Sender<ArchiveResult>>,
}

/// Cancels a query when it is dropped. That neither borrows the node nor needs a runtime.
pub struct QueryGuard {
    number: u64,
    cancelled_queries: UnboundedSender<u64>,
}

impl QueryGuard {
    /// The request for the query's next output.
    pub fn next_output(&self) -> ArchiveRequest {
        ArchiveRequest::NextOutput(self.number)
    }
}

impl Drop for QueryGuard {
    fn drop(&mut self) {
        // This fails only while the runtime shuts down.
        _ = self.cancelled_queries.send(self.number);
    }
}

impl<S: Stream> Node<S> {
    /// Lets the node take part in the archive. The caller must [finish](Node::finish_archive_job) each job.
    pub fn start_archive(shared: &SharedNode<S>, options: ArchiveOptions) -> ArchiveJobs {
        let (jobs, job_queue) = unbounded_channel();
        let (cancelled_queries, mut cancellations) = unbounded_channel();
        let node = shared.clone();
        spawn_local(async move {
            while let Some(query) = cancellations.recv().await {
                node.borrow_mut().handle_archive(ArchiveInput::CancelQuery(query));
            }
        });
        let mut node = shared.borrow_mut();
        node.archive =
            Some(ArchiveChannels { jobs, cancelled_queries, last_request: 0, responses: BTreeMap::new() });
        node.handle_archive(ArchiveInput::Start(options));
        job_queue
    }

    /// Reports the outcome of the job with this `number`.
    pub fn finish_archive_job(&mut self, number: u64, result: StoreResult) {
        self.handle_archive(ArchiveInput::JobDone(number, result));
    }

    /// Runs `request`. A query is started with [`Node::query_archive`] instead.
    ///
    /// # Errors
    /// If the request fails, or the node is stopping.
    pub async fn request_archive(shared: &SharedNode<S>, request: ArchiveRequest) -> ArchiveResult {
        // The node can stop after it has proposed a change.
        let interruption = match &request {
            ArchiveRequest::AddFilter { .. }
            | ArchiveRequest::RemoveFilter(_)
            | ArchiveRequest::Delete { .. }
            | ArchiveRequest::Undelete(_) => AdminError::Undecided,
            _ => AdminError::Unavailable,
        };
        let (_, response) = shared.borrow_mut().submit_archive_request(request)?;
        response.await.map_err(|_| interruption)?
    }

    /// Starts an [`ArchiveRequest::Query`], and waits for its first response. Dropping the future cancels the query.
    ///
    /// # Errors
    /// If the node is stopping.
    pub async fn query_archive(
        shared: &SharedNode<S>,
        query: ArchiveRequest,
    ) -> Result<(QueryGuard, ArchiveResult), AdminError> {
        let cancelled_queries = shared.borrow().archive.as_ref().map(|it| it.cancelled_queries.clone());
        let cancelled_queries = cancelled_queries.ok_or(AdminError::Unavailable)?;
        let (number, response) = shared.borrow_mut().submit_archive_request(query)?;
        let guard = QueryGuard { number, cancelled_queries };
        Ok((guard, response.await.map_err(|_| AdminError::Unavailable)?))
    }

    fn submit_archive_request(
        &mut self,
        request: ArchiveRequest,
    ) -> Result<(u64, oneshot::Receiver<ArchiveResult>), AdminError> {
        let channels = self.archive.as_mut().filter(|_| !self.stopping).ok_or(AdminError::Unavailable)?;
        // The request of a cancelled query gets no response.
        channels.responses.retain(|_, sender| !sender.is_closed());
        channels.last_request += 1;
        let (number, (sender, response)) = (channels.last_request, oneshot::channel());
        channels.responses.insert(number, sender);
        self.handle_archive(ArchiveInput::Request(number, request));
        Ok((number, response))
    }

    /// Fails the open requests, because a stopping core responds no more.
    pub(super) fn abort_archive_requests(&mut self) {
        if let Some(channels) = &mut self.archive {
            channels.responses.clear();
        }
    }

    pub(super) fn execute_archive_output(&mut self, output: ArchiveOutput) {
        let Some(channels) = &mut self.archive else { return };
        // A receiver is gone if its client has disconnected, or the runtime shuts down.
        match output {
            ArchiveOutput::Job(number, job) => _ = channels.jobs.send((number, job)),
            ArchiveOutput::Response(number, result) => {
                if let Some(sender) = channels.responses.remove(&number) {
                    _ = sender.send(result);
                }
            }
            ArchiveOutput::EraseLog => self.storage.erase_log(),
            ArchiveOutput::QueueDeleted { holder, messages } => tracing::warn!(
                name: "archive_queue_deleted", target: "storage",
                node = holder.0, messages,
                "deleting the queue of a copy of the archive, to leave the space to other sessions; that copy \
                 will fetch the readings from another one"
            ),
        }
    }

    fn handle_archive(&mut self, input: ArchiveInput) {
        self.handle(Input::Archive(Box::new(input)));
    }
}
