//! Changes the policy without an operator: its creation, its holders, the start of its filters, and its time of
//! retention. The serving member with the lowest ID does that, and two coordinators do no harm.

use super::calls::{CallResults, PendingCalls, replies};
use super::context::ArchiveContext;
use super::filter_start::{FilterStart, has_new_filter};
use super::frame::{Call, MemberStatus};
use super::holders::{members, new_policy, plan_holders};
use super::settings::PolicyUpdate;
use super::turn::interval;
use crate::archive::api::ArchiveTimer;
use crate::archive::exclusions::PLAUSIBLE_FROM_MS;
use crate::archive::policy::{ArchiveFilter, ArchivePolicy};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::membership::MemberState;
use std::task::{Poll, ready};

/// Retention advances in steps of a hundredth of the shortest `keep_s`, but at least this often.
const RETENTION_STEP_MAX: Duration = Duration::from_secs(600);

/// The interval at which the policy and the queues are reviewed.
pub(super) fn review_interval() -> Duration {
    (interval() / 3).min(Duration::from_secs(1))
}

pub(super) struct Coordinator {
    /// When the time of retention was last advanced, or had no need to be.
    advanced_at: Instant,
    step: CoordinatorStep,
    filter_start: Option<FilterStart>,
}

enum CoordinatorStep {
    Waiting(Instant),
    Asking(PendingCalls<MemberStatus>),
    Committing(PolicyUpdate),
}

/// The slowest and the fastest of the members' clocks, except for those that were never set.
pub(super) fn clock_range(statuses: &CallResults<MemberStatus>) -> Option<(i64, i64)> {
    let times = replies(statuses).map(|(_, status)| status.time_ms).filter(|it| *it >= PLAUSIBLE_FROM_MS);
    times.clone().min().zip(times.max())
}

impl Coordinator {
    pub(super) fn new(now: Instant) -> Self {
        Coordinator { advanced_at: now, step: CoordinatorStep::Waiting(now), filter_start: None }
    }

    /// A failed change is planned again in the next round.
    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        while self.poll_round(cx).is_ready() {}
        if self.filter_start.as_mut().is_some_and(|start| start.poll(cx).is_ready()) {
            self.filter_start = None;
        }
    }

    fn poll_round(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        let next = match &mut self.step {
            CoordinatorStep::Waiting(at) => {
                ready!(cx.turn.poll_until(ArchiveTimer::Coordination, *at));
                self.start_round(cx)
            }
            CoordinatorStep::Asking(calls) => {
                let statuses = ready!(calls.poll());
                self.plan(cx, &statuses).map(CoordinatorStep::Committing)
            }
            CoordinatorStep::Committing(update) => {
                ready!(update.poll(cx).map(drop));
                None
            }
        };
        // The first clients of a new cluster wait for its initial filters.
        let is_starting = cx.policy.is_none_or(|policy| has_new_filter(policy));
        let pause = review_interval() / if is_starting { 5 } else { 1 };
        self.step = next.unwrap_or(CoordinatorStep::Waiting(cx.turn.now + pause));
        Poll::Ready(())
    }

    fn start_round(&mut self, cx: &mut ArchiveContext<'_>) -> Option<CoordinatorStep> {
        let members = members(cx);
        let first =
            members.iter().find(|(node, it)| it.standing != MemberState::Leaving && cx.is_reachable(**node));
        if first.is_none_or(|(node, _)| *node != cx.turn.own) {
            self.advanced_at = cx.turn.now;
            return None;
        }
        let Some(policy) = cx.policy else {
            let (mut new, added_ms) = (new_policy(cx), cx.turn.now_ms);
            let filter =
                |it: &String| ArchiveFilter { filter: it.clone(), added_ms, ..ArchiveFilter::default() };
            new.filters.extend(cx.options.initial_filters.iter().map(filter));
            return Some(CoordinatorStep::Committing(PolicyUpdate::new(move |policy| {
                policy.get_or_insert_with(|| new.clone());
                Ok(())
            })));
        };
        if has_new_filter(policy) {
            self.filter_start.get_or_insert_with(|| FilterStart::new(cx.turn.now));
        }
        let is_serving =
            |it: &u32| members.get(&NodeId(*it)).is_some_and(|it| it.standing == MemberState::Serving);
        if shortest_keep_s(policy).is_some() || !policy.holders.iter().all(is_serving) {
            return Some(CoordinatorStep::Asking(cx.call_all(&Call::Status)));
        }
        self.plan(cx, &CallResults::new()).map(CoordinatorStep::Committing)
    }

    fn plan(
        &mut self,
        cx: &ArchiveContext<'_>,
        statuses: &CallResults<MemberStatus>,
    ) -> Option<PolicyUpdate> {
        let policy = cx.policy?;
        let is_complete =
            |node| replies(statuses).any(|(other, status)| other.0 == node && status.is_complete);
        let holders =
            plan_holders(&policy.holders, &members(cx), &is_complete, &|node| cx.is_reachable(node));
        if holders != policy.holders {
            marker!(ArchiveHoldersChanged);
            let planned_from = policy.holders.clone();
            return Some(PolicyUpdate::of_existing(move |policy| {
                if policy.holders == planned_from {
                    policy.holders.clone_from(&holders);
                }
                Ok(())
            }));
        }
        let (now, elapsed) = (cx.turn.now, cx.turn.now.saturating_since(self.advanced_at));
        let Some(keep_s) = shortest_keep_s(policy) else {
            self.advanced_at = now;
            return None;
        };
        // Beyond this time, the readings that arrive at the member with the slowest clock would soon expire.
        let slowest_ms = clock_range(statuses).map_or(policy.retention_ms, |(slowest_ms, _)| slowest_ms);
        let limit_ms = slowest_ms + i64::from(keep_s) * 500;
        let step = (Duration::from_secs(keep_s.into()) / 100).clamp(interval() / 15, RETENTION_STEP_MAX);
        let (target_ms, step_ms) = if policy.retention_ms > limit_ms {
            (slowest_ms, 0)
        } else if elapsed >= step {
            self.advanced_at = now;
            (cx.turn.now_ms.max(slowest_ms).min(limit_ms), 2 * elapsed.as_millis() as i64)
        } else {
            return None;
        };
        Some(PolicyUpdate::of_existing(move |policy| {
            policy.retention_ms = target_ms.min(policy.retention_ms + step_ms);
            Ok(())
        }))
    }
}

fn shortest_keep_s(policy: &ArchivePolicy) -> Option<u32> {
    policy.expiring_retentions().filter_map(|rule| rule.keep_s).min()
}
