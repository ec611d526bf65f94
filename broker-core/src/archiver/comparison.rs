//! Compares this copy with one member's, and fetches the hours that differ.
//!
//! ```text
//!   Inventory ──► Merging ──► Fetching ◄──► Inserting ──► done
//! ```

use super::calls::PendingCall;
use super::context::ArchiveContext;
use super::frame::{Call, InventoryReply};
use super::local_copy::PendingJob;
use super::turn::interval;
use crate::archive::error::CopyError;
use crate::archive::gaps::ClockSkew;
use crate::archive::inventory::{Digest, HOUR_MS, HourDigests};
use crate::archive::row::{RowPage, RowRange};
use crate::archive::store::WriteJob;
use crate::base::ids::NodeId;
use std::task::{Poll, ready};

/// Two clocks that agree can differ by this much.
const ROUNDING_MS: i64 = 3;

pub(super) struct Comparison {
    pub(super) member: NodeId,
    /// The epoch of this node's file.
    epoch: u32,
    /// The first hour whose readings may still be in flight.
    settled_end: i64,
    began_ms: i64,
    /// Zero, unless the two clocks certainly differ.
    pub(super) skew: ClockSkew,
    step: ComparisonStep,
}

enum ComparisonStep {
    Inventory(PendingCall<InventoryReply>),
    Merging(InventoryReply, Option<PendingJob>),
    Transferring(Transfer),
    Done,
}

struct Transfer {
    theirs: InventoryReply,
    /// The ranges that remain, in reverse order.
    ranges: Vec<RowRange>,
    step: TransferStep,
}

enum TransferStep {
    Idle,
    Fetching(PendingCall<RowPage>),
    Inserting(PendingJob),
}

/// The result of a comparison. This copy has all rows of the member's inventory that its policy admits.
pub(super) struct Compared {
    pub(super) theirs: InventoryReply,
    /// Whether the settled hours are now equal.
    pub(super) is_equal: bool,
}

impl Comparison {
    /// Compares all hours if `is_whole`, and otherwise the settled ones.
    pub(super) fn start(cx: &mut ArchiveContext<'_>, member: NodeId, is_whole: bool) -> Option<Self> {
        let file = cx.copy.file()?;
        let (epoch, end) = (file.epoch, (cx.turn.now_ms - 20 * interval().as_millis() as i64) / HOUR_MS);
        let call = match is_whole {
            true => Call::Inventory,
            false => Call::SettledInventory { end, digest: Digest::before(&file.usage.hours, end) },
        };
        Some(Comparison {
            member,
            epoch,
            settled_end: end,
            began_ms: cx.turn.now_ms,
            skew: ClockSkew::default(),
            step: ComparisonStep::Inventory(cx.call(member, call)),
        })
    }

    /// `fetched` has the member's digests of the hours that need no second transfer.
    pub(super) fn poll(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        fetched: Option<&HourDigests>,
    ) -> Poll<Result<Compared, CopyError>> {
        loop {
            let file = cx.copy.file_of(self.epoch)?;
            match &mut self.step {
                ComparisonStep::Inventory(call) => {
                    let theirs = ready!(call.poll())?;
                    // The member has read its clock during the call. This node's clock may have been set back since.
                    let [first_ms, last_ms] = [self.began_ms, cx.turn.now_ms].map(|it| it - theirs.time_ms);
                    if first_ms > ROUNDING_MS || last_ms < -ROUNDING_MS {
                        self.skew.min_ms = first_ms.min(last_ms) - ROUNDING_MS;
                        self.skew.max_ms = first_ms.max(last_ms) + ROUNDING_MS;
                    }
                    // Without the latest policy, the other copy has no gap for an import that it has missed.
                    if file.policy.imports.iter().any(|import| !theirs.inventory.imports.contains(&import.id))
                    {
                        return Poll::Ready(Err(CopyError::UnknownImport));
                    }
                    let job = match theirs.inventory.hours.is_empty() {
                        true => None,
                        false => Some(cx.copy.write(cx.turn, WriteJob::Merge)),
                    };
                    self.step = ComparisonStep::Merging(theirs, job);
                    continue;
                }
                ComparisonStep::Merging(_, None) => {}
                ComparisonStep::Merging(_, Some(job)) => drop(ready!(job.poll())?),
                ComparisonStep::Transferring(transfer) => ready!(transfer.poll(cx, self.member, self.epoch))?,
                ComparisonStep::Done => unreachable!("a comparison is not polled after its end"),
            }
            let own = &cx.copy.file_of(self.epoch)?.usage.hours;
            match std::mem::replace(&mut self.step, ComparisonStep::Done) {
                ComparisonStep::Merging(theirs, _) => {
                    let is_known = |hour, digest| {
                        [Some(&**own), fetched].into_iter().flatten().any(|it| it.get(&hour) == Some(&digest))
                    };
                    let ranges = theirs.inventory.ranges(is_known).into_iter().rev().collect();
                    self.step =
                        ComparisonStep::Transferring(Transfer { theirs, ranges, step: TransferStep::Idle });
                }
                ComparisonStep::Transferring(Transfer { theirs, .. }) => {
                    let settled = |hours| Digest::before(hours, self.settled_end);
                    let is_equal =
                        theirs.is_settled_equal || settled(own) == settled(&theirs.inventory.hours);
                    return Poll::Ready(Ok(Compared { theirs, is_equal }));
                }
                ComparisonStep::Inventory(_) | ComparisonStep::Done => {
                    unreachable!("these steps have returned")
                }
            }
        }
    }
}

impl Transfer {
    fn poll(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        member: NodeId,
        own_epoch: u32,
    ) -> Poll<Result<(), CopyError>> {
        let (epoch, inventory) = (self.theirs.epoch, &self.theirs.inventory);
        loop {
            let file = cx.copy.file_of(own_epoch)?;
            // Rows from a copy with other deletions could include deleted ones.
            if file.deletions().is_none() || file.deletions() != inventory.deletions {
                return Poll::Ready(Err(CopyError::Deleting));
            }
            self.step = match &self.step {
                TransferStep::Idle => {
                    let Some(range) = self.ranges.last().cloned() else { return Poll::Ready(Ok(())) };
                    TransferStep::Fetching(cx.call(member, Call::Page { epoch, range }))
                }
                TransferStep::Fetching(call) => {
                    let RowPage { mut rows, next } = ready!(call.poll())?;
                    let range = self.ranges.pop().expect("the page belongs to the last range");
                    self.ranges.extend(next.map(|next| RowRange { after: Some(next), ..range }));
                    if file.is_over_budget() {
                        return Poll::Ready(Err(CopyError::OverBudget));
                    }
                    file.admit(&mut rows, false);
                    TransferStep::Inserting(
                        cx.copy.write(cx.turn, WriteJob::Insert { rows, skips_recorded: false }),
                    )
                }
                TransferStep::Inserting(job) => {
                    let added = ready!(job.poll_written())?.added;
                    marker!(ArchiveRowsRepaired, if added > 0);
                    TransferStep::Idle
                }
            };
        }
    }
}
