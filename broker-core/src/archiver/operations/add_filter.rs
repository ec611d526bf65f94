//! Adds a filter, or changes its retention, and waits until a copy records it.

use super::count::Count;
use crate::archive::api::{ArchiveResponse, ArchiveResult, FilterAddition};
use crate::archive::counts::ReadingCount;
use crate::archive::error::ArchiveError;
use crate::archive::policy::{ArchiveFilter, ArchivePolicy};
use crate::archiver::calls::{CallResults, PendingCalls};
use crate::archiver::context::{ArchiveContext, Task};
use crate::archiver::coordinator::clock_range;
use crate::archiver::filter_start::FilterStart;
use crate::archiver::frame::{Call, MemberStatus};
use crate::archiver::holders::new_policy;
use crate::archiver::settings::PolicyUpdate;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use std::task::{Poll, ready};

pub(super) struct AddFilter {
    new: ArchiveFilter,
    dry_run: bool,
    /// The time of the slowest clock.
    slowest_ms: i64,
    result: FilterAddition,
    step: AddStep,
}

enum AddStep {
    ReadingClocks(PendingCalls<MemberStatus>),
    /// A change must be possible while no copy answers, so a failed count is only reported.
    Counting(Option<Count>),
    Committing(PolicyUpdate),
    Starting(FilterStart),
    AskingHolders(PendingCalls<MemberStatus>),
}

impl AddFilter {
    pub(super) fn new(
        cx: &mut ArchiveContext<'_>,
        filter: String,
        keep_s: Option<u32>,
        dry_run: bool,
    ) -> Self {
        let overrides_wider = cx.has_level(FeatureLevel::RETENTION_RULES);
        let new = ArchiveFilter { filter, keep_s, overrides_wider, added_ms: cx.turn.now_ms, since_ms: None };
        let result = FilterAddition {
            rule: new.retention(),
            other_rules: Vec::new(),
            expired: Ok(ReadingCount::default()),
            retention_ms: 0,
            full_holders: Vec::new(),
            late_holders: Vec::new(),
        };
        AddFilter {
            new,
            dry_run,
            slowest_ms: 0,
            result,
            step: AddStep::ReadingClocks(cx.call_all(&Call::Status)),
        }
    }

    /// Tries the change on this node's policy, and starts to count the readings that it would delete.
    fn preview(&mut self, cx: &ArchiveContext<'_>) -> Result<Option<Count>, ArchiveError> {
        let current = cx.policy.map(|policy| ArchivePolicy::clone(policy));
        let mut before = ArchivePolicy { deletions: Vec::new(), ..current.unwrap_or_default() };
        let mut after = before.clone();
        after.add_filter(&self.new, self.slowest_ms)?;
        if self.dry_run {
            // Retention can lag behind the clock. The preview includes the readings that expire when it catches up.
            after.retention_ms = after.retention_ms.max(cx.turn.now_ms);
        }
        before.retention_ms = after.retention_ms;
        self.result.retention_ms = after.retention_ms;
        self.result.other_rules = after.retentions_meeting(&self.new.filter).collect();
        Ok((cx.policy.is_some() && self.new.keep_s.is_some())
            .then(|| Count::new(cx.turn.now, &before, &after)))
    }

    fn note_holders(&mut self, policy: &ArchivePolicy, statuses: &CallResults<MemberStatus>) {
        let filter = policy.filters.iter().find(|it| it.filter == self.new.filter).unwrap_or(&self.new);
        for holder in policy.holders.iter().map(|holder| NodeId(*holder)) {
            match statuses.get(&holder) {
                Some(Ok(status)) if status.is_full => self.result.full_holders.push(holder),
                Some(Ok(status)) if status.subscriptions.of(filter).is_some() => {}
                _ => self.result.late_holders.push(holder),
            }
        }
    }
}

impl Task<ArchiveResponse, ArchiveError> for AddFilter {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        loop {
            self.step = match &mut self.step {
                AddStep::ReadingClocks(calls) => {
                    let known_ms = cx.policy.map_or(0, |policy| policy.retention_ms);
                    self.slowest_ms =
                        clock_range(&ready!(calls.poll())).map_or(known_ms, |(slowest_ms, _)| slowest_ms);
                    AddStep::Counting(self.preview(cx)?)
                }
                AddStep::Counting(count) => {
                    if let Some(count) = count {
                        self.result.expired = ready!(count.poll(cx));
                    }
                    if self.dry_run {
                        break;
                    }
                    let (empty, new, slowest_ms) = (new_policy(cx), self.new.clone(), self.slowest_ms);
                    AddStep::Committing(PolicyUpdate::new(move |policy| {
                        policy.get_or_insert_with(|| empty.clone()).add_filter(&new, slowest_ms)
                    }))
                }
                AddStep::Committing(update) => {
                    ready!(update.poll(cx))?;
                    AddStep::Starting(FilterStart::new(cx.turn.now))
                }
                AddStep::Starting(start) => {
                    ready!(start.poll(cx))?;
                    AddStep::AskingHolders(cx.call_all(&Call::Status))
                }
                AddStep::AskingHolders(calls) => {
                    let statuses = ready!(calls.poll());
                    self.note_holders(cx.policy.ok_or(ArchiveError::NoArchive)?, &statuses);
                    break;
                }
            };
        }
        Poll::Ready(Ok(ArchiveResponse::FilterAdded(self.result.clone())))
    }
}
