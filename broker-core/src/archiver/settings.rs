//! Reads and changes the replicated settings.

use super::context::{ArchiveContext, CommandResult};
use super::oneshot::Receiver;
use crate::admin::{AdminError, SettingsChange};
use crate::architecture::admin::{AdminStep, AdminStepResult};
use crate::archive::api::ArchiveTimer;
use crate::archive::error::ArchiveError;
use crate::archive::policy::ArchivePolicy;
use crate::base::time::{Duration, Instant};
use std::task::{Poll, ready};

/// It exceeds the lease of this node at a shard leader, because a command fails anyway when that lease expires.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPTS_MAX: u32 = 50;
/// The delay after a conflict, multiplied by the number of attempts. The newer settings arrive meanwhile.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(4);

/// Commits one change, and waits until this node has applied it.
pub(super) struct SettingsCommit {
    response: Receiver<CommandResult>,
    /// The revision that includes the change, once that is committed.
    revision: Option<u64>,
    deadline: Instant,
}

impl SettingsCommit {
    pub(super) fn start(cx: &mut ArchiveContext<'_>, change: SettingsChange) -> Self {
        let deadline = cx.turn.now + COMMAND_TIMEOUT;
        SettingsCommit { response: cx.submit(AdminStep::Settings(change)), revision: None, deadline }
    }

    /// Only waits until this node has every change that was committed before.
    pub(super) fn read(cx: &mut ArchiveContext<'_>) -> Self {
        Self::start(cx, SettingsChange::default())
    }

    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<(), AdminError>> {
        if let Poll::Ready(response) = self.response.poll() {
            let AdminStepResult::Settings(revision) = response? else {
                return Poll::Ready(Err(AdminError::Undecided));
            };
            self.revision = Some(revision);
        }
        if self.revision.is_some_and(|revision| cx.routing.admin().settings().revision() >= revision) {
            return Poll::Ready(Ok(()));
        }
        cx.turn.poll_until(ArchiveTimer::Settings, self.deadline).map(|()| Err(AdminError::Undecided))
    }
}

/// A change of the policy, which is `None` in a cluster without an archive.
type PolicyChange = dyn Fn(&mut Option<ArchivePolicy>) -> Result<(), ArchiveError>;

/// Changes the policy. The change is conditional on the revision, and is applied again after a concurrent one.
pub(super) struct PolicyUpdate {
    change: Box<PolicyChange>,
    attempts: u32,
    step: UpdateStep,
}

enum UpdateStep {
    Waiting(Instant),
    /// With the verdict of the change. A refusal is committed as an empty change, which shows that the policy was
    /// current.
    Committing(SettingsCommit, Result<(), ArchiveError>),
}

impl PolicyUpdate {
    pub(super) fn new(
        change: impl Fn(&mut Option<ArchivePolicy>) -> Result<(), ArchiveError> + 'static,
    ) -> Self {
        PolicyUpdate { change: Box::new(change), attempts: 0, step: UpdateStep::Waiting(Instant::ZERO) }
    }

    /// Like [`PolicyUpdate::new`], for a change that needs an archive.
    pub(super) fn of_existing(
        change: impl Fn(&mut ArchivePolicy) -> Result<(), ArchiveError> + 'static,
    ) -> Self {
        Self::new(move |policy| change(policy.as_mut().ok_or(ArchiveError::NoArchive)?))
    }

    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<(), ArchiveError>> {
        loop {
            self.step = match &mut self.step {
                UpdateStep::Waiting(at) => {
                    ready!(cx.turn.poll_until(ArchiveTimer::Settings, *at));
                    self.attempts += 1;
                    self.plan(cx)?
                }
                UpdateStep::Committing(commit, verdict) => match ready!(commit.poll(cx)) {
                    Ok(()) => return Poll::Ready(verdict.clone()),
                    Err(AdminError::Conflict) if self.attempts < ATTEMPTS_MAX => {
                        UpdateStep::Waiting(cx.turn.now + CONFLICT_BACKOFF * self.attempts)
                    }
                    Err(error) => return Poll::Ready(Err(error.into())),
                },
            };
        }
    }

    fn plan(&self, cx: &mut ArchiveContext<'_>) -> Result<UpdateStep, ArchiveError> {
        let (settings, before) = (cx.routing.admin().settings(), cx.policy.map(|policy| &**policy));
        if before.is_none() && settings.get(ArchivePolicy::KEY).is_some() {
            return Err(ArchiveError::UnreadablePolicy);
        }
        let mut after = before.cloned();
        let verdict = (self.change)(&mut after);
        let changed = after.filter(|after| verdict.is_ok() && Some(after) != before);
        let entries = Vec::from_iter(changed.map(|it| (ArchivePolicy::KEY.to_owned(), Some(it.encode()))));
        let change = SettingsChange { expected_revision: Some(settings.revision()), entries };
        Ok(UpdateStep::Committing(SettingsCommit::start(cx, change), verdict))
    }
}
