//! Continues a query at another copy if its own is busy, damaged or lost.
//!
//! Complete copies give the same answer. So the next copy runs the whole query again, and its output is skipped up to
//! the point that the client has reached. A checksum proves that the skipped bytes are those that the client has.

use super::queries::{ArchiveQuery, QueryFailure, QueryStream};
use super::{holders, routing};
use crate::admin_api::archive_state::queries::QueryChunk;
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use bytes::Bytes;
use quorate_recorder::export::TimeRange;
use std::rc::Rc;

/// The output of a query, from as many copies as it takes. Dropping it ends the query.
pub(in crate::admin_api) struct FailoverStream {
    current: QueryStream,
    fallbacks: FallbackCopies,
    sent: OutputPrefix,
}

/// The holders at which a query has not run yet.
struct FallbackCopies {
    server: Rc<ApiServer>,
    query: ArchiveQuery,
    range: TimeRange,
    nodes: Vec<NodeId>,
}

/// The length and the checksum of the first bytes of an output.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct OutputPrefix {
    bytes: usize,
    checksum: u32,
}

impl FailoverStream {
    /// Starts `query`, which reads `range`, at `node` or else at another complete copy.
    ///
    /// # Errors
    /// The failure at `node`, if no copy starts the query.
    pub(in crate::admin_api) async fn start(
        server: Rc<ApiServer>,
        node: NodeId,
        query: ArchiveQuery,
        range: TimeRange,
    ) -> Result<Self, QueryFailure> {
        let policy = server.archive_policy().unwrap_or_default();
        let nodes = holders(&policy).filter(|holder| *holder != node).collect();
        let first = QueryStream::start(server.clone(), node, query.clone()).await;
        let mut fallbacks = FallbackCopies { server, query, range, nodes };
        let current = match first {
            Ok(stream) => stream,
            Err(failure) => fallbacks.start_next().await.ok_or(failure)?,
        };
        Ok(FailoverStream { current, fallbacks, sent: OutputPrefix::default() })
    }

    /// The next chunk. Only data is followed by another one.
    pub(in crate::admin_api) async fn next(&mut self) -> QueryChunk {
        loop {
            let bytes = match self.current.next().await {
                QueryChunk::Data(bytes) => bytes,
                QueryChunk::Failed(error) => match self.fail_over().await {
                    Some(rest) => rest,
                    None => return QueryChunk::Failed(error),
                },
                end @ QueryChunk::End(_) => return end,
            };
            if !bytes.is_empty() {
                self.sent.extend(&bytes);
                return QueryChunk::Data(bytes);
            }
        }
    }

    /// Moves to the next copy whose output begins with the sent bytes. Returns the rest of its last chunk.
    async fn fail_over(&mut self) -> Option<Bytes> {
        loop {
            self.current = self.fallbacks.start_next().await?;
            if let Some(rest) = self.skip_sent().await {
                return Some(rest);
            }
        }
    }

    async fn skip_sent(&mut self) -> Option<Bytes> {
        let mut skipped = OutputPrefix::default();
        let mut rest = Bytes::new();
        while skipped.bytes < self.sent.bytes {
            let QueryChunk::Data(mut bytes) = self.current.next().await else { return None };
            rest = bytes.split_off(bytes.len().min(self.sent.bytes - skipped.bytes));
            skipped.extend(&bytes);
        }
        (skipped == self.sent).then_some(rest)
    }
}

impl FallbackCopies {
    async fn start_next(&mut self) -> Option<QueryStream> {
        loop {
            let node = self.nodes.pop()?;
            if routing::is_complete(&self.server, node, self.range).await
                && let Ok(stream) = QueryStream::start(self.server.clone(), node, self.query.clone()).await
            {
                return Some(stream);
            }
        }
    }
}

impl OutputPrefix {
    fn extend(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
    }
}
