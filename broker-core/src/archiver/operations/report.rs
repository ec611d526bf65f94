//! Describes this node's copy.

use crate::archive::api::{ArchiveResponse, ArchiveResult, ArchiveTimer, CopyReport};
use crate::archive::error::ArchiveError;
use crate::archive::inventory::HOUR_MS;
use crate::archiver::context::{ArchiveContext, Task};
use crate::archiver::flush::Flush;
use crate::base::time::{Duration, Instant};
use std::task::{Poll, ready};

/// How long an exact report waits for the copy. The report itself shows a copy that lags or fails.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Report(Option<(Flush, Instant)>);

impl Report {
    pub(super) fn new(cx: &ArchiveContext<'_>, is_exact: bool) -> Self {
        let flush =
            || (Flush::new(cx, FLUSH_TIMEOUT, (|_| false, Duration::ZERO)), cx.turn.now + FLUSH_TIMEOUT);
        Report((is_exact && cx.holder_policy().is_some()).then(flush))
    }
}

impl Task<ArchiveResponse, ArchiveError> for Report {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        if let Some((flush, deadline)) = &mut self.0
            && flush.poll(cx).is_pending()
        {
            ready!(cx.turn.poll_until(ArchiveTimer::Barrier, *deadline));
        }
        let Some(policy) = cx.holder_policy() else { return Poll::Ready(Ok(ArchiveResponse::Report(None))) };
        let mut report = CopyReport {
            problem: cx.problem(),
            differs_from: cx.findings.differs_from,
            new_gap: cx.findings.new_gap.map(|(gap, found_at)| (gap, cx.turn.now.saturating_since(found_at))),
            ..CopyReport::default()
        };
        if let Some(file) = cx.copy.file() {
            let (hour, subscriptions) = (cx.turn.now_ms / HOUR_MS, &file.state.queue.subscriptions);
            report.readings = file.usage.readings(0..i64::MAX);
            report.recent_readings = file.usage.readings(hour - 24..hour + 1);
            report.bytes = file.usage.bytes;
            report.sealed = file.usage.sealed;
            report.budget_bytes = file.budget.bytes;
            report.first_ms = file.usage.hours.keys().next().map(|hour| hour * HOUR_MS);
            report.gaps.extend(file.state.gaps.iter().filter(|gap| gap.is_reported()));
            report.subscribed_ms.extend(
                policy.filters.iter().filter_map(|it| Some((it.filter.clone(), subscriptions.of(it)?))),
            );
        }
        Poll::Ready(Ok(ArchiveResponse::Report(Some(report))))
    }
}
