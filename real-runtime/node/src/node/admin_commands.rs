//! Runs administrative commands on the core, and waits for their outcomes.

use super::{Node, SharedNode};
use crate::transport::Stream;
use broker_core::internal::admin::{
    self, AdminApi, AdminCommand, AdminError, AdminOutcome, RequestId, Settings,
};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Timeout for an admin command. It exceeds the lease of this node at a shard leader, because the command
/// fails anyway when that lease expires.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a pending raise of the feature level, which needs an election and one commit.
const LEVEL_RAISE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for a read barrier, which needs one commit. It is below the timeouts of the requests that read.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_millis(500);

/// The commands whose outcomes are awaited.
#[derive(Debug, Default)]
pub(super) struct PendingCommands {
    pending: BTreeMap<RequestId, PendingCommand>,
    /// Whether any command was ever submitted. Until then, turns skip polling for outcomes.
    is_used: bool,
    /// The revision of the settings that the node has applied. `None` before the first turn.
    revision: Option<u64>,
    /// The tasks that wait for the cluster to raise its feature level.
    level_wakers: Vec<Waker>,
    /// The tasks that wait for a read barrier. Each turn wakes them.
    barrier_wakers: Vec<Waker>,
    /// Notified whenever the settings have changed.
    settings_changed: Rc<Notify>,
}

#[derive(Debug)]
struct PendingCommand {
    outcome: Option<Result<AdminOutcome, AdminError>>,
    waker: Waker,
}

/// Removes a pending command when its future completes or is dropped.
struct PendingCommandGuard<'n, S> {
    node: &'n SharedNode<S>,
    request: RequestId,
}

impl<S> Drop for PendingCommandGuard<'_, S> {
    fn drop(&mut self) {
        self.node.borrow_mut().commands.pending.remove(&self.request);
    }
}

impl<S: Stream> Node<S> {
    /// This node's copy of the replicated settings.
    pub fn settings(&self) -> Settings {
        admin::of(&*self.broker).map(|admin| admin.settings().clone()).unwrap_or_default()
    }

    /// Notifies its waiters whenever this node's copy of the settings has changed.
    pub fn settings_changed(&self) -> Rc<Notify> {
        self.commands.settings_changed.clone()
    }

    /// Closes a client's connection with 0x98 (administrative action). Its session remains.
    pub(crate) fn disconnect(&mut self, conn: broker_core::ids::ConnId) {
        if let Some(admin) = admin::of_mut(&mut *self.broker) {
            admin.disconnect(self.clock.now(), conn);
            self.schedule_turn();
        }
    }

    /// Closes a client's connection with 0x9C (use another server), once its packets are answered.
    pub fn redirect(&mut self, conn: broker_core::ids::ConnId, server_reference: Option<&str>) {
        if let Some(admin) = admin::of_mut(&mut *self.broker) {
            admin.redirect(self.clock.now(), conn, server_reference.map(Into::into));
            self.schedule_turn();
        }
    }

    /// Sets whether all clients are refused because a restore is expected.
    pub fn set_awaiting_restore(&mut self, is_awaiting: bool) {
        if let Some(admin) = admin::of_mut(&mut *self.broker) {
            admin.set_awaiting_restore(is_awaiting);
        }
    }

    /// Runs `command`. A change of the settings returns once this node has applied it.
    ///
    /// # Errors
    /// If the command is refused, or its outcome is unknown after `COMMAND_TIMEOUT`.
    pub async fn execute_command(
        shared: &SharedNode<S>,
        command: AdminCommand,
    ) -> Result<AdminOutcome, AdminError> {
        Self::await_level_raise(shared).await;
        let guard = PendingCommandGuard { node: shared, request: shared.borrow_mut().submit(command)? };
        let outcome = poll_fn(|context| {
            let commands = &mut shared.borrow_mut().commands;
            let pending = commands.pending.get_mut(&guard.request).expect("only the guard removes the entry");
            pending.waker.clone_from(context.waker());
            let is_final = |outcome: &mut _| match outcome {
                Ok(AdminOutcome::Settings { revision }) => commands.revision >= Some(*revision),
                _ => true,
            };
            pending.outcome.take_if(is_final).map_or(Poll::Pending, Poll::Ready)
        });
        timeout(COMMAND_TIMEOUT, outcome).await.unwrap_or(Err(AdminError::Undecided))
    }

    /// Waits while the cluster is about to raise its feature level, for at most `LEVEL_RAISE_TIMEOUT`. A
    /// raise after an upgrade needs all members, so a cluster that loses a member before the raise lacks the new
    /// features until that member returns.
    pub async fn await_level_raise(shared: &SharedNode<S>) {
        let raised = poll_fn(|context| {
            let node = &mut *shared.borrow_mut();
            if !admin::of(&*node.broker).is_some_and(|admin| admin.is_level_raise_pending()) {
                return Poll::Ready(());
            }
            node.commands.level_wakers.push(context.waker().clone());
            Poll::Pending
        });
        if timeout(LEVEL_RAISE_TIMEOUT, raised).await.is_err() {
            tracing::warn!(
                name: "level_not_raised", target: "peers",
                "the cluster has not raised its feature level, although all members support a higher level"
            );
        }
    }

    /// Waits until the shards that this node leads have applied the entries whose sync is deferred, so that a
    /// read shows the last acknowledgements and disconnects.
    pub async fn await_read_barrier(shared: &SharedNode<S>) {
        let barrier = admin::of_mut(&mut *shared.borrow_mut().broker).and_then(AdminApi::start_read_barrier);
        let Some(barrier) = barrier else { return };
        shared.borrow_mut().schedule_turn();
        let reached = poll_fn(|context| {
            let node = &mut *shared.borrow_mut();
            if admin::of(&*node.broker).is_none_or(|admin| admin.has_reached(&barrier)) {
                return Poll::Ready(());
            }
            node.commands.barrier_wakers.push(context.waker().clone());
            Poll::Pending
        });
        // Without a quorum or with a stalled disk, the operator still needs the applied state.
        let _ = timeout(READ_BARRIER_TIMEOUT, reached).await;
    }

    fn submit(&mut self, command: AdminCommand) -> Result<RequestId, AdminError> {
        if self.stopping {
            return Err(AdminError::Unavailable);
        }
        let unsupported = || AdminError::Unsupported("this broker core cannot be administered".to_owned());
        let request =
            admin::of_mut(&mut *self.broker).ok_or_else(unsupported)?.submit(self.clock.now(), command);
        self.commands.is_used = true;
        self.commands.pending.insert(request, PendingCommand { outcome: None, waker: Waker::noop().clone() });
        self.schedule_turn();
        Ok(request)
    }

    /// Applies changed settings, and wakes the tasks whose commands have finished.
    pub(super) fn poll_commands(&mut self) {
        let Some(admin) = admin::of_mut(&mut *self.broker) else { return };
        let revision = Some(admin.settings().revision());
        if !self.commands.level_wakers.is_empty() && !admin.is_level_raise_pending() {
            self.commands.level_wakers.drain(..).for_each(Waker::wake);
        }
        self.commands.barrier_wakers.drain(..).for_each(Waker::wake);
        if self.commands.is_used {
            for (request, outcome) in admin.take_outcomes() {
                if let Some(pending) = self.commands.pending.get_mut(&request) {
                    pending.outcome = Some(outcome);
                    pending.waker.wake_by_ref();
                }
            }
        }
        if std::mem::replace(&mut self.commands.revision, revision) != revision {
            self.on_settings_changed();
            self.commands.settings_changed.notify_waiters();
            self.commands.pending.values().for_each(|pending| pending.waker.wake_by_ref());
        }
    }
}
