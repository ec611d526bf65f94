//! Keeps the archive's queues from harming other sessions. Every member does this, for its own replicas.
//!
//! It deletes the sessions of former holders, and a queue that takes more than the rest of a budget if its holder can
//! fetch the readings from a complete copy.

use super::calls::{PendingCalls, replies};
use super::context::{ArchiveContext, queues};
use super::coordinator::review_interval;
use super::frame::{Call, MemberStatus};
use super::settings::SettingsCommit;
use crate::archive::api::{ArchiveOutput, ArchiveTimer};
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use std::task::{Poll, ready};

/// The size up to which a queue is always kept.
const QUEUE_BYTES_MIN: u64 = 1 << 20;
/// The size of a queued message beyond its content.
const MESSAGE_OVERHEAD_BYTES: u64 = 64;

/// A failed step is repeated in the next round.
pub(super) enum QueueLimits {
    Waiting(Instant),
    /// This node's policy may be too old to list a new holder.
    ConfirmingFormer(Vec<NodeId>, SettingsCommit),
    /// With the holders whose queues are too large, and the lengths of those.
    Asking(Vec<(NodeId, u64)>, PendingCalls<MemberStatus>),
}

impl QueueLimits {
    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        while let Poll::Ready(next) = self.poll_step(cx) {
            *self = next.unwrap_or(QueueLimits::Waiting(cx.turn.now + review_interval()));
        }
    }

    fn poll_step(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Option<QueueLimits>> {
        let Some(policy) = cx.policy else { return Poll::Pending };
        match self {
            QueueLimits::Waiting(at) => {
                ready!(cx.turn.poll_until(ArchiveTimer::Coordination, *at));
                let mut queues = queues(cx.routing);
                let former =
                    Vec::from_iter(queues.keys().copied().filter(|it| !policy.holders.contains(&it.0)));
                if !former.is_empty() {
                    return Poll::Ready(Some(QueueLimits::ConfirmingFormer(
                        former,
                        SettingsCommit::read(cx),
                    )));
                }
                queues.retain(|_, (messages, bytes)| {
                    is_too_large(cx, *bytes + *messages * MESSAGE_OVERHEAD_BYTES)
                });
                if !queues.is_empty() {
                    let large =
                        queues.into_iter().map(|(holder, (messages, _))| (holder, messages)).collect();
                    return Poll::Ready(Some(QueueLimits::Asking(large, cx.call_all(&Call::Status))));
                }
            }
            QueueLimits::ConfirmingFormer(former, read) => {
                if ready!(read.poll(cx)).is_ok() {
                    for holder in former.iter().filter(|it| !policy.holders.contains(&it.0)) {
                        cx.delete_session(*holder);
                    }
                }
            }
            QueueLimits::Asking(large, calls) => {
                let statuses = ready!(calls.poll());
                let complete =
                    Vec::from_iter(replies(&statuses).filter(|(_, it)| it.is_complete).map(|(node, _)| node));
                for &(holder, messages) in
                    large.iter().filter(|(it, _)| !complete.is_empty() && !complete.contains(it))
                {
                    cx.turn.outputs.push(ArchiveOutput::QueueDeleted { holder, messages });
                    cx.delete_session(holder);
                }
            }
        }
        Poll::Ready(None)
    }
}

fn is_too_large(cx: &ArchiveContext<'_>, bytes: u64) -> bool {
    bytes > threshold!(ArchiveQueueBytes, QUEUE_BYTES_MIN)
        && cx.routing.health(cx.turn.own).backlog.is_some_and(|usage| {
            let is_short_of_memory =
                usage.memory_bytes > usage.memory_budget_bytes / 2 && bytes >= usage.bytes / 2;
            bytes > usage.budget_bytes.saturating_sub(usage.bytes) || is_short_of_memory
        })
}
