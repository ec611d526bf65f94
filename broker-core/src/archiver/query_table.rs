//! The queries that run at this node's copy, for this node or for another member.

use super::context::ArchiveContext;
use super::local_copy::PendingJob;
use crate::archive::api::ArchiveTimer;
use crate::archive::error::CopyError;
use crate::archive::store::{QueryChunk, ReadJob, StoreReply};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::task::{Poll, ready};

/// A query ends if its caller does not read for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The calling member, and its number for the query.
pub(super) type QueryKey = (NodeId, u64);

#[derive(Default)]
pub(super) struct QueryTable(BTreeMap<QueryKey, RunningQuery>);

struct RunningQuery {
    /// The store's number for the query.
    id: u64,
    epoch: u32,
    read_at: Instant,
    /// The start, or the request for a chunk. It outlasts a call that stops waiting for it.
    job: Option<PendingJob>,
}

impl QueryTable {
    /// Starts a query at the file of `epoch`, once it has a free slot.
    pub(super) fn poll_start(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        key: QueryKey,
        epoch: u32,
        request: &Bytes,
    ) -> Poll<Result<(), CopyError>> {
        cx.copy.file_of(epoch)?;
        if self.0.len() >= cx.options.queries_max.into() {
            return Poll::Pending;
        }
        self.end(cx, key);
        let id = cx.turn.next_id();
        let job = cx.copy.read(cx.turn, ReadJob::StartQuery { query: id, request: request.clone() });
        self.0.insert(key, RunningQuery { id, epoch, read_at: cx.turn.now, job: Some(job) });
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_chunk(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        key: QueryKey,
    ) -> Poll<Result<QueryChunk, CopyError>> {
        let query = self.0.get_mut(&key).ok_or(CopyError::QueryEnded)?;
        let result = ready!(query.poll_chunk(cx));
        cx.findings.is_suspect |= matches!(result, Ok(QueryChunk::Failed(_)));
        if !matches!(result, Ok(QueryChunk::Data(_))) {
            self.end(cx, key);
        }
        Poll::Ready(result)
    }

    pub(super) fn end(&mut self, cx: &mut ArchiveContext<'_>, key: QueryKey) {
        if let Some(query) = self.0.remove(&key) {
            cx.copy.read(cx.turn, ReadJob::EndQuery(query.id));
            cx.turn.needs_pass = true;
        }
    }

    /// Ends the queries that nobody reads.
    pub(super) fn expire(&mut self, cx: &mut ArchiveContext<'_>) {
        let mut is_abandoned = |(key, query): &(&QueryKey, &RunningQuery)| {
            !cx.is_reachable(key.0) || cx.turn.is_due(ArchiveTimer::Query, query.read_at + IDLE_TIMEOUT)
        };
        for key in Vec::from_iter(self.0.iter().filter(|it| is_abandoned(it)).map(|(key, _)| *key)) {
            self.end(cx, key);
        }
    }
}

impl RunningQuery {
    fn poll_chunk(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<QueryChunk, CopyError>> {
        self.read_at = cx.turn.now;
        loop {
            // The barrier of the query says nothing about another file.
            cx.copy.file_of(self.epoch)?;
            let job = self.job.get_or_insert_with(|| cx.copy.read(cx.turn, ReadJob::NextChunk(self.id)));
            let reply = ready!(job.poll())?;
            self.job = None;
            if let StoreReply::Chunk(chunk) = reply {
                return Poll::Ready(Ok(chunk));
            }
        }
    }
}
