//! The steps with which a backup reads a copy, and an import adds readings to all copies.

use crate::archive::api::{ArchiveResponse, ArchiveResult, CopyId, ImportCoverageRequest, ImportedPage};
use crate::archive::counts::ImportResult;
use crate::archive::error::{ArchiveError, LEVEL_7_PARTIAL_IMPORT};
use crate::archive::gaps::{self, ArchiveGap};
use crate::archive::policy::{ArchiveImport, ArrivalPeriod};
use crate::archive::row::{Row, RowPage, RowRange};
use crate::archiver::calls::{PendingCall, PendingCalls, errors, replies};
use crate::archiver::context::{ArchiveContext, Task};
use crate::archiver::frame::{Call, InventoryReply};
use crate::archiver::routing::CopyChoice;
use crate::archiver::settings::PolicyUpdate;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use std::task::{Poll, ready};

pub(super) enum FetchInventory {
    Choosing(CopyChoice),
    Fetching(NodeId, PendingCall<InventoryReply>),
}

impl FetchInventory {
    pub(super) fn new(cx: &ArchiveContext<'_>) -> Self {
        FetchInventory::Choosing(CopyChoice::of_all(cx.turn.now))
    }
}

impl Task<ArchiveResponse, ArchiveError> for FetchInventory {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        loop {
            match self {
                FetchInventory::Choosing(choice) => {
                    let copy = ready!(choice.poll(cx))?;
                    if let Some(lack) = copy.lack {
                        return Poll::Ready(Err(ArchiveError::Incomplete(lack)));
                    }
                    *self = FetchInventory::Fetching(copy.node, cx.call(copy.node, Call::Inventory));
                }
                FetchInventory::Fetching(node, call) => {
                    let reply = ready!(call.poll()).map_err(|error| ArchiveError::AtNode(*node, error))?;
                    let copy = CopyId { node: node.0, epoch: reply.epoch };
                    return Poll::Ready(Ok(ArchiveResponse::Inventory(copy, reply.inventory)));
                }
            }
        }
    }
}

pub(super) struct FetchPage(NodeId, PendingCall<RowPage>);

impl FetchPage {
    pub(super) fn new(cx: &mut ArchiveContext<'_>, CopyId { node, epoch }: CopyId, range: RowRange) -> Self {
        FetchPage(NodeId(node), cx.call(NodeId(node), Call::Page { epoch, range }))
    }
}

impl Task<ArchiveResponse, ArchiveError> for FetchPage {
    fn poll(&mut self, _: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        self.1.poll().map_ok(ArchiveResponse::Page).map_err(|error| ArchiveError::AtNode(self.0, error))
    }
}

pub(super) struct ImportPage(PendingCalls<(u32, ImportResult)>);

impl ImportPage {
    pub(super) fn new(cx: &mut ArchiveContext<'_>, rows: Vec<Row>) -> Result<Self, ArchiveError> {
        if !rows.iter().all(Row::is_valid) {
            return Err(ArchiveError::InvalidTime);
        }
        let (call, holders) = (Call::Import(rows), cx.policy.into_iter().flat_map(|policy| &policy.holders));
        let calls = holders.map(|holder| (NodeId(*holder), cx.call(NodeId(*holder), call.clone())));
        Ok(ImportPage(PendingCalls::new(calls.collect())))
    }
}

impl Task<ArchiveResponse, ArchiveError> for ImportPage {
    fn poll(&mut self, _: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        let results = ready!(self.0.poll());
        let counts = replies(&results).map(|(_, (_, counts))| *counts).min_by_key(|counts| counts.added);
        let counts = counts.ok_or_else(|| ArchiveError::NoCopyStores(errors(&results)))?;
        let copies =
            replies(&results).map(|(node, (epoch, _))| CopyId { node: node.0, epoch: *epoch }).collect();
        Poll::Ready(Ok(ArchiveResponse::Imported(ImportedPage { counts, copies })))
    }
}

/// Finishes an import at the holders that have stored it, and then lists it in the policy. Every other copy learns
/// from that list that it is incomplete.
pub(super) enum FinishImport {
    Calling(PendingCalls<()>, Option<ArchiveImport>),
    Listing(PolicyUpdate),
}

impl FinishImport {
    pub(super) fn new(
        cx: &mut ArchiveContext<'_>,
        request: ImportCoverageRequest,
    ) -> Result<Self, ArchiveError> {
        let ImportCoverageRequest { copies, period, coverage, is_foreign } = request;
        let gaps = coverage.as_ref().map(|it| &it.gaps);
        if !gaps.into_iter().flatten().all(ArchiveGap::is_valid) {
            return Err(ArchiveError::InvalidTime);
        }
        // A copy that misses the import also misses the gaps that the others inherit from it.
        let inherited =
            gaps.zip(cx.policy).filter(|_| is_foreign).map(|(gaps, it)| gaps::inherited(gaps, it));
        let periods =
            inherited.iter().flatten().map(|gap| ArrivalPeriod { from_ms: gap.from_ms, to_ms: gap.to_ms });
        let period = periods.chain(period).reduce(ArrivalPeriod::union);
        let import = period.map(|period| ArchiveImport { id: cx.turn.rng.next_u64(), period });
        if copies.is_empty() && period.is_some() {
            return Err(ArchiveError::ImportIncomplete);
        }
        let call = |CopyId { node, epoch }| {
            let call = Call::FinishImport { epoch, import, coverage: coverage.clone(), is_foreign };
            (NodeId(node), cx.call(NodeId(node), call))
        };
        Ok(FinishImport::Calling(PendingCalls::new(copies.into_iter().map(call).collect()), import))
    }
}

impl Task<ArchiveResponse, ArchiveError> for FinishImport {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        loop {
            match self {
                FinishImport::Calling(calls, import) => {
                    let results = ready!(calls.poll());
                    if !results.is_empty() && replies(&results).next().is_none() {
                        return Poll::Ready(Err(ArchiveError::NoCopyStores(errors(&results))));
                    }
                    let Some(import) = *import else { return Poll::Ready(Ok(ArchiveResponse::Done)) };
                    // A member of an older version drops the list when it changes the policy.
                    let mut holders = cx.policy.into_iter().flat_map(|policy| &policy.holders);
                    if !cx.has_level(FeatureLevel::LISTED_IMPORTS)
                        && !holders.all(|it| results.get(&NodeId(*it)).is_some_and(Result::is_ok))
                    {
                        return Poll::Ready(Err(ArchiveError::NeedsUpgrade(LEVEL_7_PARTIAL_IMPORT)));
                    }
                    *self = FinishImport::Listing(PolicyUpdate::of_existing(move |policy| {
                        policy.add_import(import);
                        Ok(())
                    }));
                }
                FinishImport::Listing(update) => return Task::poll(update, cx),
            }
        }
    }
}
