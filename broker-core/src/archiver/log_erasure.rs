//! Has the driver erase this node's log after a deletion. Every member does this, whether it is a holder or not.
//!
//! ```text
//!   deletion ──► Settling ──► CatchingUp ──► Draining ──► Clean
//! ```
//! An erasure replaces the log with a snapshot, which has the deleted readings until the state is `Clean`. That can
//! take as long as a holder is away. So both the deletion and the step to `Clean` schedule an erasure, and they
//! usually share one. Nothing is stored: after a start, all deletions count as new.

use super::context::ArchiveContext;
use super::coordinator::review_interval;
use super::turn::interval;
use crate::archive::api::{ArchiveOutput, ArchiveTimer};
use crate::archive::policy::ArchivePolicy;
use crate::base::ids::{LogIndex, QueuePos, SessionId, ShardId, is_archive};
use crate::base::time::Instant;
use crate::shard::ShardState;
use std::rc::Rc;
use std::task::{Poll, ready};

#[derive(Default)]
pub(super) struct LogErasure {
    /// The policy whose deletions have been noticed.
    policy: Rc<ArchivePolicy>,
    step: ErasureStep,
    /// The earliest time of the next step.
    step_at: Instant,
    erase_at: Option<Instant>,
}

#[derive(Default)]
enum ErasureStep {
    /// Readings and commit indexes from before the deletion may be in flight.
    Settling,
    /// A lagging replica may have yet to receive the readings.
    CatchingUp(Vec<(ShardId, LogIndex)>),
    /// With the tails of the archive's queues, up to which the holders must acknowledge.
    Draining(Vec<(ShardId, SessionId, QueuePos)>),
    #[default]
    Clean,
}

impl LogErasure {
    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        let now = cx.turn.now;
        if let Some(policy) = cx.policy.filter(|policy| !Rc::ptr_eq(policy, &self.policy)) {
            if policy.deletions.last().is_some_and(|newest| !self.policy.deletions.contains(newest)) {
                (self.step, self.step_at) = (ErasureStep::Settling, now + interval() / 3);
                self.erase_at.get_or_insert(now + interval());
            }
            self.policy = policy.clone();
        }
        while self.poll_step(cx).is_ready() {}
        if self.erase_at.take_if(|at| cx.turn.is_due(ArchiveTimer::Erasure, *at)).is_some() {
            cx.turn.outputs.push(ArchiveOutput::EraseLog);
        }
    }

    fn poll_step(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        if matches!(self.step, ErasureStep::Clean) {
            return Poll::Pending;
        }
        ready!(cx.turn.poll_until(ArchiveTimer::Erasure, self.step_at));
        self.step_at = cx.turn.now + review_interval();
        let states = cx.routing.machines();
        match &self.step {
            ErasureStep::Settling => {
                if let Some(commits) = cx.routing.commit_indexes() {
                    self.step = ErasureStep::CatchingUp(commits);
                }
            }
            ErasureStep::CatchingUp(commits) if cx.routing.has_applied(commits) => {
                self.step = ErasureStep::Draining(states.into_iter().flat_map(queue_tails).collect());
            }
            ErasureStep::Draining(tails) if tails.iter().all(|tail| is_acknowledged(&states, *tail)) => {
                self.step = ErasureStep::Clean;
                self.erase_at.get_or_insert(cx.turn.now + interval());
            }
            ErasureStep::CatchingUp(_) | ErasureStep::Draining(_) | ErasureStep::Clean => {}
        }
        Poll::Ready(())
    }
}

/// Visits all sessions, because a queue can have the readings of a removed filter, and no subscription.
fn queue_tails(state: &ShardState) -> impl Iterator<Item = (ShardId, SessionId, QueuePos)> {
    let queues = state.session_states().filter(|(_, it)| is_archive(&it.client_id));
    queues.map(|(session, it)| (state.shard(), session, it.queue.tail()))
}

/// Also true if the session or the replica is gone.
fn is_acknowledged(states: &[&ShardState], (shard, session, tail): (ShardId, SessionId, QueuePos)) -> bool {
    let state = states.iter().find(|state| state.shard() == shard);
    state.and_then(|state| state.session_state(session)).is_none_or(|it| it.queue.base() >= tail)
}
