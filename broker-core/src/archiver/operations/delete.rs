//! Counts readings, adds their deletion to the policy, and waits until the members have carried it out.

use super::count::Count;
use crate::archive::api::{ArchiveResponse, ArchiveResult};
use crate::archive::counts::ReadingCount;
use crate::archive::error::{ArchiveError, LEVEL_7_MEASURED_DELETION};
use crate::archive::policy::{ArchivePolicy, Deletion};
use crate::archiver::calls::{PendingCalls, errors};
use crate::archiver::context::{ArchiveContext, Task};
use crate::archiver::frame::Call;
use crate::archiver::settings::PolicyUpdate;
use crate::base::feature_level::FeatureLevel;
use quorate_samples::time::LEAD_MS_MAX;
use std::task::{Poll, ready};

pub(super) struct Delete {
    deletion: Deletion,
    dry_run: bool,
    /// A deletion must be possible while no copy answers, so a failed count is only reported.
    count: Result<ReadingCount, ArchiveError>,
    step: DeleteStep,
}

enum DeleteStep {
    Counting(Count),
    Committing(PolicyUpdate),
    AwaitingPurges(PendingCalls<()>),
}

impl Delete {
    pub(super) fn new(
        cx: &ArchiveContext<'_>,
        mut deletion: Deletion,
        dry_run: bool,
    ) -> Result<Self, ArchiveError> {
        let now_ms = cx.turn.now_ms;
        deletion.requested_ms = now_ms;
        // Both kinds of time select the same readings if the period has no bounds.
        let is_bounded = deletion.since_ms > 0 || deletion.until_ms <= now_ms;
        let is_measured = is_bounded && deletion.arrival_time != Some(true);
        if is_measured && !cx.has_level(FeatureLevel::MEASURED_TIMES) {
            return Err(ArchiveError::NeedsUpgrade(LEVEL_7_MEASURED_DELETION));
        }
        deletion.arrival_time = is_measured.then_some(false);
        // A deletion also refuses imports, so only one that is meant for wrong clocks may reach into the future.
        if deletion.since_ms <= now_ms {
            deletion.until_ms = deletion.until_ms.min(now_ms + 1 + if is_measured { LEAD_MS_MAX } else { 0 });
        }
        deletion.since_ms = deletion.since_ms.max(0);
        if deletion.since_ms >= deletion.until_ms {
            return Err(ArchiveError::EmptyPeriod);
        }
        let after = ArchivePolicy { deletions: vec![deletion.clone()], ..ArchivePolicy::default() };
        let step = DeleteStep::Counting(Count::new(cx.turn.now, &ArchivePolicy::default(), &after));
        Ok(Delete { deletion, dry_run, count: Ok(ReadingCount::default()), step })
    }
}

impl Task<ArchiveResponse, ArchiveError> for Delete {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        let unfinished = loop {
            self.step = match &mut self.step {
                DeleteStep::Counting(count) => {
                    self.count = ready!(count.poll(cx));
                    if self.dry_run {
                        break Vec::new();
                    } else if self.count.as_ref().is_ok_and(ReadingCount::is_zero) {
                        return Poll::Ready(Err(ArchiveError::NothingMatches));
                    }
                    let deletion = self.deletion.clone();
                    DeleteStep::Committing(PolicyUpdate::of_existing(move |policy| {
                        policy.add_deletion(&deletion)
                    }))
                }
                DeleteStep::Committing(update) => {
                    ready!(update.poll(cx))?;
                    let revision = cx.routing.admin().settings().revision();
                    DeleteStep::AwaitingPurges(cx.call_all(&Call::AwaitPurge { revision }))
                }
                DeleteStep::AwaitingPurges(calls) => break errors(&ready!(calls.poll())),
            };
        };
        let (deletion, count) = (self.deletion.clone(), self.count.clone());
        Poll::Ready(Ok(ArchiveResponse::Deleted { deletion, count, unfinished }))
    }
}
