//! Answers the calls of the members, including this node.

use super::barrier::Barrier;
use super::context::ArchiveContext;
use super::flush::{Flush, Flushed};
use super::frame::{
    ArchiveFrame, BARRIER_TIMEOUT, Call, InventoryReply, MemberStatus, PURGE_TIMEOUT, Readiness, Reply,
};
use super::local_copy::PendingJob;
use super::open_file::OpenFile;
use super::query_table::QueryTable;
use super::settings::SettingsCommit;
use crate::archive::api::ArchiveTimer;
use crate::archive::counts::ImportResult;
use crate::archive::error::{CopyError, Incompleteness};
use crate::archive::exclusions::RowExclusions;
use crate::archive::gaps::{ArchiveGap, GapReason};
use crate::archive::inventory::{Digest, HOUR_MS, HourDigests};
use crate::archive::policy::ArchivePolicy;
use crate::archive::row::RowPage;
use crate::archive::store::{ReadJob, StoreReply, WriteJob};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::ops::Range;
use std::task::{Poll, ready};

/// The time limits for the barrier of a query: if the caller can still ask other copies, and if not.
const BRIEF_BARRIER_TIMEOUT: Duration = Duration::from_secs(3);
const QUERY_BARRIER_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a query waits for a purge, and for another query to end.
const QUERY_WAIT: Duration = Duration::from_secs(2);
/// How long a call waits for the next chunk, before the reply tells the caller to ask again.
const CHUNK_WAIT: Duration = Duration::from_secs(5);
/// How long a query waits for a round of comparisons, while the start of a filter has left an open gap.
const START_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CallServer {
    calls: Vec<ServedCall>,
    queries: QueryTable,
}

/// A call in progress. Each kind uses only some of the steps, in the order of these fields.
struct ServedCall {
    from: NodeId,
    id: u64,
    received_at: Instant,
    call: Call,
    policy_read: Option<SettingsCommit>,
    barrier: Option<Barrier>,
    flush: Option<Flush>,
    job: Option<PendingJob>,
    /// The last page of a range, which awaits the verification.
    page: Option<RowPage>,
    /// The epoch of the file that stores an import, with the numbers of its admitted and its excluded rows.
    import: (u32, u64, u64),
}

impl CallServer {
    pub(super) fn on_call(&mut self, now: Instant, from: NodeId, id: u64, call: Call) {
        let (barrier, flush, job) = (None, None, None);
        self.calls.push(ServedCall {
            from,
            id,
            received_at: now,
            call,
            policy_read: None,
            barrier,
            flush,
            job,
            page: None,
            import: (0, 0, 0),
        });
    }

    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        self.calls.retain_mut(|served| match served.poll(cx, &mut self.queries) {
            Poll::Ready(result) => {
                cx.calls.outbox.push((served.from, ArchiveFrame::Reply(served.id, result)));
                false
            }
            Poll::Pending => !cx.turn.is_due(ArchiveTimer::Call, served.received_at + served.call.timeout()),
        });
        self.queries.expire(cx);
    }
}

impl ServedCall {
    fn poll(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        queries: &mut QueryTable,
    ) -> Poll<Result<Reply, CopyError>> {
        if cx.policy.is_none() && self.call != Call::Status {
            return Poll::Ready(Err(CopyError::NoCopy));
        }
        let received_at = self.received_at;
        Poll::Ready(Ok(match &mut self.call {
            Call::Status => Reply::Status(status(cx)),
            Call::Inventory => {
                let wait = (OpenFile::has_open_deletions as _, BARRIER_TIMEOUT);
                let flushed =
                    ready!(self.flush.get_or_insert_with(|| Flush::new(cx, BARRIER_TIMEOUT, wait)).poll(cx))?;
                Reply::Inventory(whole_inventory(cx, &flushed)?)
            }
            &mut Call::SettledInventory { end, digest } => {
                let file = ready!(cx.copy.poll_open())?;
                // A settled hour can have staged rows too, from a late queue.
                if self.job.is_some() || file.usage.first_staged_ms.is_some_and(|it| it / HOUR_MS < end) {
                    let merge = || cx.copy.write(cx.turn, WriteJob::Merge);
                    ready!(self.job.get_or_insert_with(merge).poll())?;
                }
                Reply::Inventory(ready!(settled_inventory(cx, end, digest))?)
            }
            Call::Page { epoch, range } => {
                let page = match &mut self.page {
                    Some(page) => page,
                    None => {
                        match ready!(read(&mut self.job, cx, *epoch, || Some(ReadJob::Page(range.clone()))))?
                        {
                            Reply::Page(page @ RowPage { next: None, .. }) => self.page.insert(page),
                            reply => return Poll::Ready(Ok(reply)),
                        }
                    }
                };
                // Damage can hide rows from the pages, so the last one follows a verification.
                let hours = range.since_ms / HOUR_MS..range.until_ms / HOUR_MS;
                ready!(read(&mut self.job, cx, *epoch, || Some(ReadJob::Verify(hours))))?;
                Reply::Page(RowPage { rows: std::mem::take(&mut page.rows), next: None })
            }
            Call::Count { epoch, before, after } => {
                let exclusions =
                    |policy: &[u8]| Some(RowExclusions::new(&ArchivePolicy::decode(policy)?, &[]));
                let job =
                    || Some(ReadJob::Count { excluded: exclusions(after)?, except: exclusions(before)? });
                ready!(read(&mut self.job, cx, *epoch, job))?
            }
            Call::Import(rows) => {
                if self.job.is_none() {
                    // An outdated policy could exclude rows that the current one keeps.
                    let read = self.policy_read.get_or_insert_with(|| SettingsCommit::read(cx));
                    ready!(read.poll(cx)).map_err(CopyError::of_settings)?;
                    cx.holder_policy().ok_or(CopyError::NotHolder)?;
                    let file = ready!(cx.copy.poll_open())?;
                    if file.is_over_budget() && !rows.is_empty() {
                        return Poll::Ready(Err(CopyError::OverBudget));
                    }
                    let (count, mut rows) = (rows.len() as u64, std::mem::take(rows));
                    file.admit(&mut rows, true);
                    self.import = (file.epoch, rows.len() as u64, count - rows.len() as u64);
                    self.job = Some(cx.copy.write(cx.turn, WriteJob::Insert { rows, skips_recorded: true }));
                }
                let added = ready!(self.job.as_ref().map_or(Poll::Pending, PendingJob::poll_written))?.added;
                let (epoch, admitted, excluded) = self.import;
                Reply::Imported((epoch, ImportResult { added, known: admitted - added, excluded }))
            }
            Call::FinishImport { epoch, import, coverage, is_foreign } => {
                if self.job.is_none() {
                    // A new copy records its first gap only when it subscribes.
                    ready!(self.barrier.get_or_insert_with(|| Barrier::new(cx, BARRIER_TIMEOUT)).poll(cx))?;
                    let file = cx.copy.file_of(*epoch)?;
                    // A copy of this data set says itself which imports it has.
                    if let Some(import) = import.filter(|_| coverage.is_none() || *is_foreign) {
                        file.close_repeated_import(import.period);
                    }
                    match coverage {
                        Some(coverage) if *is_foreign => file.inherit_gaps(&coverage.gaps),
                        Some(coverage) => file.reconcile_imported(coverage, cx.turn.now_ms),
                        None => {}
                    }
                    import.iter().for_each(|import| file.remember_import(import.id));
                }
                ready!(self.job.get_or_insert_with(|| cx.copy.append(cx.turn, Vec::new())).poll())?;
                Reply::Done(())
            }
            Call::Barrier => {
                ready!(self.barrier.get_or_insert_with(|| Barrier::new(cx, BARRIER_TIMEOUT / 2)).poll(cx))?;
                Reply::IsComplete(cx.is_complete())
            }
            Call::AwaitPurge { revision } => {
                let is_current = cx.routing.admin().settings().revision() >= *revision;
                if !is_current || ready!(cx.copy.poll_open())?.has_open_deletions() {
                    ready!(cx.turn.poll_until(ArchiveTimer::Deletion, received_at + PURGE_TIMEOUT));
                    return Poll::Ready(Err(CopyError::Deleting));
                }
                Reply::Done(())
            }
            Call::Prepare { period, is_brief } => {
                cx.holder_policy().ok_or(CopyError::NotHolder)?;
                // A copy that subscribed earlier has some readings from before a filter's start, and may have
                // returned since the last round.
                let is_starting = |file: &OpenFile| {
                    file.has_open_gap() && !file.is_fetching() && cx.findings.compared_at < Some(received_at)
                };
                if self.flush.is_none() && cx.copy.file().is_some_and(is_starting) {
                    let deadline = received_at + START_WAIT;
                    cx.turn.needs_pass |= cx.findings.awaited < Some((received_at, deadline));
                    cx.findings.awaited = cx.findings.awaited.max(Some((received_at, deadline)));
                    ready!(cx.turn.poll_until(ArchiveTimer::Query, deadline));
                }
                let timeout = if *is_brief { BRIEF_BARRIER_TIMEOUT } else { QUERY_BARRIER_TIMEOUT };
                let flush = || Flush::new(cx, timeout, (OpenFile::is_purging, QUERY_WAIT));
                let flushed = ready!(self.flush.get_or_insert_with(flush).poll(cx))?;
                Reply::Readiness(readiness(cx.copy.file_of(flushed.epoch)?, flushed, period))
            }
            Call::StartQuery { epoch, query, request } => {
                if queries.poll_start(cx, (self.from, *query), *epoch, request)?.is_pending() {
                    ready!(cx.turn.poll_until(ArchiveTimer::Query, received_at + QUERY_WAIT));
                    return Poll::Ready(Err(CopyError::Busy(cx.options.queries_max)));
                }
                Reply::Done(())
            }
            Call::NextChunk(query) => match queries.poll_chunk(cx, (self.from, *query))? {
                Poll::Ready(chunk) => Reply::Chunk(Some(chunk)),
                Poll::Pending => {
                    ready!(cx.turn.poll_until(ArchiveTimer::Query, received_at + CHUNK_WAIT));
                    Reply::Chunk(None)
                }
            },
            Call::EndQuery(query) => {
                queries.end(cx, (self.from, *query));
                Reply::Done(())
            }
        }))
    }
}

/// Runs a read of the file of `epoch`. `make_job` returns `None` if the call is malformed.
fn read(
    job: &mut Option<PendingJob>,
    cx: &mut ArchiveContext<'_>,
    epoch: u32,
    make_job: impl FnOnce() -> Option<ReadJob>,
) -> Poll<Result<Reply, CopyError>> {
    let pending = match job {
        Some(job) => job,
        None => {
            cx.copy.file_of(epoch)?;
            job.insert(cx.copy.read(cx.turn, make_job().ok_or(CopyError::Malformed)?))
        }
    };
    let reply = ready!(pending.poll())?;
    *job = None;
    Poll::Ready(Ok(match reply {
        StoreReply::Page(page) => Reply::Page(page),
        StoreReply::Count(count) => Reply::Count(count),
        _ => Reply::Done(()),
    }))
}

fn status(cx: &ArchiveContext<'_>) -> MemberStatus {
    let file = cx.copy.file().filter(|_| cx.holder_policy().is_some());
    MemberStatus {
        time_ms: cx.turn.now_ms,
        is_complete: cx.is_complete(),
        is_full: file.is_some_and(|file| file.usage.bytes >= file.budget.bytes),
        subscriptions: file.map(|file| file.state.queue.subscriptions.clone()).unwrap_or_default(),
    }
}

fn whole_inventory(cx: &mut ArchiveContext<'_>, flushed: &Flushed) -> Result<InventoryReply, CopyError> {
    let (is_complete, has_passed_barrier) = (cx.is_complete(), flushed.barrier.is_ok());
    let file = cx.copy.file_of(flushed.epoch)?;
    let synced_ms = flushed.barrier.as_ref().map_or(flushed.synced_ms, |passed| passed.began_ms);
    let inventory = file.inventory(HourDigests::clone(&file.usage.hours), synced_ms, has_passed_barrier);
    let (epoch, time_ms) = (file.epoch, cx.turn.now_ms);
    Ok(InventoryReply { epoch, inventory, time_ms, has_passed_barrier, is_settled_equal: false, is_complete })
}

fn settled_inventory(
    cx: &mut ArchiveContext<'_>,
    end: i64,
    digest: Digest,
) -> Poll<Result<InventoryReply, CopyError>> {
    let is_complete = cx.is_complete();
    let file = ready!(cx.copy.poll_open())?;
    let is_settled_equal = Digest::before(&file.usage.hours, end) == digest;
    let hours =
        file.usage.hours.range(..end).filter(|_| !is_settled_equal).map(|(hour, digest)| (*hour, *digest));
    let inventory = file.inventory(hours.collect(), file.state.synced_ms, false);
    let (epoch, time_ms) = (file.epoch, cx.turn.now_ms);
    Poll::Ready(Ok(InventoryReply {
        epoch,
        inventory,
        time_ms,
        has_passed_barrier: false,
        is_settled_equal,
        is_complete,
    }))
}

fn readiness(file: &OpenFile, flushed: Flushed, period: &Range<i64>) -> Readiness {
    let overlap_ms = |gap: &ArchiveGap| gap.overlap_ms(period.start, period.end);
    let (open, closed): (Vec<&ArchiveGap>, Vec<_>) =
        file.state.gaps.iter().filter(|gap| gap.is_reported()).partition(|gap| !gap.is_final);
    // A copy beyond its budget cannot fill its gaps, so they are reported like final ones.
    let unfilled = open.iter().find(|gap| overlap_ms(gap) > 0 && gap.reason != GapReason::DiskBudget);
    let synced_ms = flushed.synced_ms;
    let lack = match (unfilled, flushed.barrier) {
        (Some(gap), _) => Some(Incompleteness::Fetching(gap.reason)),
        (None, barrier) => barrier.err().map(|cause| Incompleteness::Unconfirmed { synced_ms, cause }),
    };
    // A copy that has never passed a barrier vouches for nothing.
    let open_ms = match synced_ms == 0 && lack.is_some() {
        true => i64::MAX,
        false => open.iter().map(|gap| overlap_ms(gap).max(1)).sum(),
    };
    let is_fetching = file.is_fetching();
    Readiness {
        epoch: file.epoch,
        lack,
        open_ms,
        final_ms: closed.into_iter().map(overlap_ms).sum(),
        is_fetching,
    }
}
