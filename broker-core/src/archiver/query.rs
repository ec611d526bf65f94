//! Runs an operator's query at the best copy, and continues at another one if that is busy, damaged or lost.
//!
//! Complete copies give the same answer. So the next copy runs the whole query again, and its output is skipped up to
//! the point that the client has reached. A checksum proves that the skipped bytes are those that the client has.
//!
//! ```text
//!   Choosing ──► Starting ──► Reading ◄──► Paused
//!                   ▲ └─error─┐  │ error
//!                   └──── Preparing ◄┘
//! ```

use super::calls::PendingCall;
use super::context::ArchiveContext;
use super::frame::{Call, Readiness};
use super::routing::CopyChoice;
use crate::archive::api::{ArchiveResponse, ArchiveResult, QueryOutput};
use crate::archive::error::{ArchiveError, CopyError, Incompleteness};
use crate::archive::store::QueryChunk;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use bytes::Bytes;
use std::ops::Range;
use std::task::{Poll, ready};

pub(super) struct Query {
    period: Range<i64>,
    request: Bytes,
    is_partial: bool,
    /// The request that awaits the next output.
    pub(super) waiter: Option<u64>,
    lack: Option<Incompleteness>,
    /// The current copy, and the query's number there.
    source: (NodeId, u64),
    /// The holders at which the query has not run yet.
    fallbacks: Vec<NodeId>,
    /// The failure of the first copy.
    failure: Option<ArchiveError>,
    sent: OutputPrefix,
    /// The output of the current copy so far.
    received: OutputPrefix,
    step: QueryStep,
}

enum QueryStep {
    Choosing(CopyChoice),
    Preparing(PendingCall<Readiness>),
    Starting(PendingCall<()>),
    Paused,
    Reading(PendingCall<Option<QueryChunk>>),
}

/// The length and the checksum of the first bytes of an output.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct OutputPrefix {
    bytes: usize,
    checksum: u32,
}

impl Query {
    pub(super) fn new(
        now: Instant,
        waiter: u64,
        period: Range<i64>,
        request: Bytes,
        is_partial: bool,
    ) -> Self {
        Query {
            step: QueryStep::Choosing(CopyChoice::new(now, period.clone())),
            period,
            request,
            is_partial,
            waiter: Some(waiter),
            lack: None,
            source: (NodeId::default(), 0),
            fallbacks: Vec::new(),
            failure: None,
            sent: OutputPrefix::default(),
            received: OutputPrefix::default(),
        }
    }

    /// The next output. Only data is followed by another one.
    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        if let QueryStep::Choosing(choice) = &mut self.step {
            let chosen = ready!(choice.poll(cx))?;
            if let Some(lack) = chosen.lack.clone().filter(|_| !self.is_partial) {
                return Poll::Ready(Err(ArchiveError::Incomplete(lack)));
            }
            let holders = cx.policy.into_iter().flat_map(|policy| &policy.holders).map(|it| NodeId(*it));
            self.fallbacks = holders.filter(|holder| *holder != chosen.node).collect();
            self.lack = chosen.lack;
            self.source.0 = chosen.node;
            self.start(cx, chosen.epoch);
        }
        loop {
            let error = match ready!(self.poll_source(cx)) {
                Ok(output) => return Poll::Ready(Ok(ArchiveResponse::Output(output, self.lack.clone()))),
                Err(error) => error,
            };
            self.cancel(cx);
            let failure = self.failure.get_or_insert(ArchiveError::AtNode(self.source.0, error));
            self.source.0 = self.fallbacks.pop().ok_or_else(|| failure.clone())?;
            let prepare = Call::Prepare { period: self.period.clone(), is_brief: false };
            self.step = QueryStep::Preparing(cx.call(self.source.0, prepare));
        }
    }

    /// Frees the query's slot at its current copy.
    pub(super) fn cancel(&self, cx: &mut ArchiveContext<'_>) {
        if !matches!(self.step, QueryStep::Choosing(_) | QueryStep::Preparing(_)) {
            cx.call::<()>(self.source.0, Call::EndQuery(self.source.1));
        }
    }

    fn start(&mut self, cx: &mut ArchiveContext<'_>, epoch: u32) {
        self.source.1 = cx.turn.rng.next_u64();
        self.received = OutputPrefix::default();
        let call = Call::StartQuery { epoch, query: self.source.1, request: self.request.clone() };
        self.step = QueryStep::Starting(cx.call(self.source.0, call));
    }

    fn poll_source(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<QueryOutput, CopyError>> {
        let differs =
            || CopyError::QueryFailed("its answer differs from that of the previous copy".to_owned());
        loop {
            match &self.step {
                QueryStep::Choosing(_) => unreachable!("the caller has chosen a copy"),
                QueryStep::Preparing(call) => {
                    let readiness = ready!(call.poll())?;
                    if !readiness.is_complete() {
                        return Poll::Ready(Err(differs()));
                    }
                    marker!(ArchiveQueryFailedOver);
                    self.start(cx, readiness.epoch);
                }
                QueryStep::Starting(call) => {
                    ready!(call.poll())?;
                    self.step = QueryStep::Paused;
                }
                QueryStep::Paused => {
                    self.step = QueryStep::Reading(cx.call(self.source.0, Call::NextChunk(self.source.1)));
                }
                QueryStep::Reading(call) => {
                    let chunk = ready!(call.poll())?;
                    self.step = QueryStep::Paused;
                    match chunk {
                        None => {}
                        Some(QueryChunk::Failed(error)) => {
                            return Poll::Ready(Err(CopyError::QueryFailed(error)));
                        }
                        Some(QueryChunk::End(warnings)) => {
                            let is_whole = self.received == self.sent;
                            return Poll::Ready(
                                is_whole.then_some(QueryOutput::End(warnings)).ok_or_else(differs),
                            );
                        }
                        Some(QueryChunk::Data(mut skipped)) => {
                            let new =
                                skipped.split_off(skipped.len().min(self.sent.bytes - self.received.bytes));
                            self.received.extend(&skipped);
                            if new.is_empty() {
                                continue;
                            } else if self.received != self.sent {
                                return Poll::Ready(Err(differs()));
                            }
                            self.sent.extend(&new);
                            self.received = self.sent;
                            return Poll::Ready(Ok(QueryOutput::Data(new)));
                        }
                    }
                }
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
