//! Removes a filter, and waits until no queue gets its readings.
//!
//! An absent holder cannot unsubscribe, so it loses its session, and later fetches the readings of a complete copy.

use crate::admin::AdminError;
use crate::archive::api::{ArchiveResponse, ArchiveResult, ArchiveTimer};
use crate::archive::error::{ArchiveError, CopyError};
use crate::archiver::calls::{PendingCalls, replies};
use crate::archiver::context::{ArchiveContext, CommandResult, Task};
use crate::archiver::coordinator::clock_range;
use crate::archiver::frame::{Call, MemberStatus};
use crate::archiver::oneshot::Receiver;
use crate::archiver::settings::{COMMAND_TIMEOUT, PolicyUpdate};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use std::task::{Poll, ready};

pub(super) enum RemoveFilter {
    ReadingClocks(String, PendingCalls<MemberStatus>),
    Committing(PolicyUpdate),
    AwaitingBarriers(PendingCalls<bool>),
    DeletingSessions(Vec<Receiver<CommandResult>>, Instant),
}

impl RemoveFilter {
    pub(super) fn new(cx: &mut ArchiveContext<'_>, filter: String) -> Self {
        RemoveFilter::ReadingClocks(filter, cx.call_all(&Call::Status))
    }
}

impl Task<ArchiveResponse, ArchiveError> for RemoveFilter {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        loop {
            *self = match self {
                RemoveFilter::ReadingClocks(filter, calls) => {
                    let clocks_ms =
                        clock_range(&ready!(calls.poll())).unwrap_or((cx.turn.now_ms, cx.turn.now_ms));
                    let (filter, has_rules) =
                        (std::mem::take(filter), cx.has_level(FeatureLevel::RETENTION_RULES));
                    RemoveFilter::Committing(PolicyUpdate::of_existing(move |policy| {
                        policy.remove_filter(&filter, clocks_ms, has_rules)
                    }))
                }
                RemoveFilter::Committing(update) => {
                    ready!(update.poll(cx))?;
                    RemoveFilter::AwaitingBarriers(cx.call_all(&Call::Barrier))
                }
                RemoveFilter::AwaitingBarriers(calls) => {
                    let results = ready!(calls.poll());
                    // A member of another version unsubscribes by itself, and could not repair a gap.
                    let is_absent =
                        |it: &NodeId| !matches!(results.get(it), Some(Ok(_) | Err(CopyError::Outdated)));
                    let holders =
                        cx.policy.into_iter().flat_map(|policy| &policy.holders).map(|it| NodeId(*it));
                    let absent = Vec::from_iter(holders.filter(is_absent));
                    if !replies(&results).any(|(_, is_complete)| *is_complete) {
                        return Poll::Ready(Ok(ArchiveResponse::FilterRemoved(absent)));
                    }
                    let commands = absent.into_iter().map(|holder| cx.delete_session(holder)).collect();
                    RemoveFilter::DeletingSessions(commands, cx.turn.now + COMMAND_TIMEOUT)
                }
                RemoveFilter::DeletingSessions(commands, deadline) => {
                    while let Some(command) = commands.last() {
                        if command.poll()?.is_pending() {
                            ready!(cx.turn.poll_until(ArchiveTimer::Settings, *deadline));
                            return Poll::Ready(Err(AdminError::Undecided.into()));
                        }
                        commands.pop();
                    }
                    return Poll::Ready(Ok(ArchiveResponse::FilterRemoved(Vec::new())));
                }
            };
        }
    }
}
