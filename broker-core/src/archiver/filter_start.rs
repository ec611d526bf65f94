//! Records the start of each new filter, once the reachable holders have subscribed.

use super::calls::{CallResults, PendingCalls};
use super::context::ArchiveContext;
use super::frame::{Call, MemberStatus};
use super::settings::PolicyUpdate;
use crate::archive::api::ArchiveTimer;
use crate::archive::error::{ArchiveError, CopyError};
use crate::archive::policy::{ArchiveFilter, ArchivePolicy};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::task::{Poll, ready};

/// How long a new filter waits for reachable holders that have not subscribed.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct FilterStart {
    deadline: Instant,
    step: StartStep,
}

enum StartStep {
    Waiting(Instant),
    Asking(PendingCalls<MemberStatus>),
    Committing(PolicyUpdate),
}

/// Whether a filter of `policy` is not in effect yet.
pub(super) fn has_new_filter(policy: &ArchivePolicy) -> bool {
    policy.filters.iter().any(|filter| filter.since_ms.is_none())
}

impl FilterStart {
    pub(super) fn new(now: Instant) -> Self {
        FilterStart { deadline: now + SUBSCRIBE_TIMEOUT, step: StartStep::Waiting(now) }
    }

    /// Ends when all filters are in effect, or fails if no holder records one of them in time.
    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<(), ArchiveError>> {
        loop {
            let Some(policy) = cx.policy.filter(|policy| has_new_filter(policy)) else {
                return Poll::Ready(Ok(()));
            };
            self.step = match &mut self.step {
                StartStep::Waiting(at) => {
                    ready!(cx.turn.poll_until(ArchiveTimer::Subscription, *at));
                    StartStep::Asking(cx.call_all(&Call::Status))
                }
                StartStep::Asking(calls) => {
                    let is_late = cx.turn.now >= self.deadline;
                    match started(policy, &ready!(calls.poll()), is_late) {
                        started if !started.is_empty() => StartStep::Committing(record(started)),
                        _ if is_late => return Poll::Ready(Err(ArchiveError::NotRecording)),
                        _ => StartStep::Waiting(cx.turn.now + POLL_INTERVAL),
                    }
                }
                StartStep::Committing(update) => {
                    ready!(update.poll(cx))?;
                    StartStep::Waiting(cx.turn.now)
                }
            };
        }
    }
}

/// The new filters that are in effect, each with the time of its last subscription. If a holder has not confirmed its
/// subscription, the filter starts now: that holder may have subscribed since, and would have a needless gap.
fn started(
    policy: &ArchivePolicy,
    statuses: &CallResults<MemberStatus>,
    is_late: bool,
) -> Vec<(ArchiveFilter, i64)> {
    let holders = policy.holders.iter().filter_map(|holder| statuses.get(&NodeId(*holder)));
    let reachable = holders.filter(|it| !matches!(it, Err(CopyError::Unreachable | CopyError::Outdated)));
    let since_ms = |filter: &ArchiveFilter| {
        let answers = reachable.clone().flatten();
        let times = Vec::from_iter(answers.filter_map(|it| Some((it.subscriptions.of(filter)?, it.time_ms))));
        let has_all = times.len() == policy.holders.len();
        let starts = times.iter().map(|&(at_ms, now_ms)| if has_all { at_ms } else { at_ms.max(now_ms) });
        starts.max().filter(|_| is_late || times.len() == reachable.clone().count())
    };
    let new = policy.filters.iter().filter(|filter| filter.since_ms.is_none());
    new.filter_map(|filter| Some((filter.clone(), since_ms(filter)?))).collect()
}

fn record(started: Vec<(ArchiveFilter, i64)>) -> PolicyUpdate {
    PolicyUpdate::of_existing(move |policy| {
        for (filter, since_ms) in &started {
            if let Some(filter) = policy.filters.iter_mut().find(|it| *it == filter) {
                filter.since_ms = Some(*since_ms);
                policy.filter_starts += 1;
                policy.started_ms.get_or_insert(*since_ms);
            }
        }
        Ok(())
    })
}
