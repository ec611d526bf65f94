//! Starts the operator's requests, and emits their responses.

use super::context::{ArchiveContext, check_supported};
use super::operations::{self, Operation};
use super::query::Query;
use crate::archive::api::{ArchiveOutput, ArchiveRequest, ArchiveResponse, QueryOutput};
use crate::archive::error::{ArchiveError, CopyError};
use std::collections::BTreeMap;
use std::task::Poll;

/// The operator's requests, by their numbers.
#[derive(Default)]
pub(super) struct RequestTable {
    /// The requests since the last pass. `None` cancels a query.
    pub(super) new: Vec<(u64, Option<ArchiveRequest>)>,
    operations: BTreeMap<u64, Operation>,
    queries: BTreeMap<u64, Query>,
}

impl RequestTable {
    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        for (number, request) in std::mem::take(&mut self.new) {
            if let Err(error) = self.start(cx, number, request) {
                cx.turn.outputs.push(ArchiveOutput::Response(number, Err(error)));
            }
        }
        self.operations.retain(|number, operation| {
            let result = operation.poll(cx);
            result.map(|result| cx.turn.outputs.push(ArchiveOutput::Response(*number, result))).is_pending()
        });
        self.queries.retain(|_, query| {
            let Some(waiter) = query.waiter else { return true };
            let Poll::Ready(result) = query.poll(cx) else { return true };
            let continues = matches!(result, Ok(ArchiveResponse::Output(QueryOutput::Data(_), _)));
            query.waiter = None;
            cx.turn.outputs.push(ArchiveOutput::Response(waiter, result));
            continues
        });
    }

    fn start(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        number: u64,
        request: Option<ArchiveRequest>,
    ) -> Result<(), ArchiveError> {
        match request {
            None => self.queries.remove(&number).iter().for_each(|query| query.cancel(cx)),
            Some(ArchiveRequest::Query { period, request, is_partial }) => {
                check_supported(cx.routing)?;
                cx.policy.ok_or(ArchiveError::NoArchive)?;
                self.queries.insert(number, Query::new(cx.turn.now, number, period, request, is_partial));
            }
            Some(ArchiveRequest::NextOutput(query)) => {
                let ended = ArchiveError::AtNode(cx.turn.own, CopyError::QueryEnded);
                self.queries.get_mut(&query).ok_or(ended)?.waiter = Some(number);
            }
            Some(request) => drop(self.operations.insert(number, operations::start(cx, request)?)),
        }
        Ok(())
    }
}
