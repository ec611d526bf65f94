//! Chooses the copy that answers a query, and finds out what its answer may lack.
//!
//! ```text
//!   Waiting ──► AskingOwn ──► AskingAll ──► chosen
//!      ▲                          │ no copy is complete yet
//!      └──────────────────────────┘
//! ```

use super::calls::{PendingCall, PendingCalls, errors, replies};
use super::context::ArchiveContext;
use super::frame::{Call, Readiness};
use crate::archive::api::ArchiveTimer;
use crate::archive::error::{ArchiveError, Incompleteness};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::ops::Range;
use std::task::{Poll, ready};

/// How long a query waits for the copies to compare their gaps, for example after a restore.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(super) struct CopyChoice {
    period: Range<i64>,
    deadline: Instant,
    step: ChoiceStep,
}

enum ChoiceStep {
    Waiting(Instant),
    AskingOwn(PendingCall<Readiness>),
    AskingAll(PendingCalls<Readiness>),
}

/// A prepared copy.
#[derive(Clone)]
pub(super) struct ChosenCopy {
    pub(super) node: NodeId,
    pub(super) epoch: u32,
    pub(super) lack: Option<Incompleteness>,
}

impl CopyChoice {
    /// Chooses for a query of all times.
    pub(super) fn of_all(now: Instant) -> Self {
        Self::new(now, i64::MIN..i64::MAX)
    }

    pub(super) fn new(now: Instant, period: Range<i64>) -> Self {
        CopyChoice { period, deadline: now + REPAIR_TIMEOUT, step: ChoiceStep::Waiting(now) }
    }

    /// Prepares this node's copy if that has no gap in the period, and otherwise the best one.
    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<ChosenCopy, ArchiveError>> {
        let own = cx.turn.own;
        let prepare = |is_brief| Call::Prepare { period: self.period.clone(), is_brief };
        let is_gapless = |readiness: &Readiness| readiness.is_complete() && readiness.final_ms == 0;
        let chosen = |node, it: &Readiness| ChosenCopy { node, epoch: it.epoch, lack: it.lack.clone() };
        loop {
            self.step = match &mut self.step {
                ChoiceStep::Waiting(at) => {
                    ready!(cx.turn.poll_until(ArchiveTimer::Query, *at));
                    ChoiceStep::AskingOwn(cx.call(own, prepare(true)))
                }
                ChoiceStep::AskingOwn(call) => match ready!(call.poll()) {
                    Ok(readiness) if is_gapless(&readiness) => {
                        return Poll::Ready(Ok(chosen(own, &readiness)));
                    }
                    _ => ChoiceStep::AskingAll(cx.call_all(&prepare(false))),
                },
                ChoiceStep::AskingAll(calls) => {
                    let Poll::Ready(results) = calls.poll() else {
                        // No later reply can be better.
                        let gapless = replies(&calls.results).find(|(_, readiness)| is_gapless(readiness));
                        return gapless.map_or(Poll::Pending, |(node, it)| Poll::Ready(Ok(chosen(node, it))));
                    };
                    let rank = |(node, it): &(NodeId, &Readiness)| {
                        (it.lack.is_some(), it.open_ms, it.final_ms, *node != own)
                    };
                    let (node, best) = replies(&results)
                        .min_by_key(rank)
                        .ok_or_else(|| ArchiveError::NoCopyAnswers(errors(&results)))?;
                    // With a wrong clock, an open gap can lie outside the period although it concerns its readings.
                    if (best.lack.is_none() && !best.is_fetching) || cx.turn.now >= self.deadline {
                        return Poll::Ready(Ok(chosen(node, best)));
                    }
                    ChoiceStep::Waiting(cx.turn.now + RETRY_DELAY)
                }
            };
        }
    }
}
