//! Executes the core's outputs in batches (event-loop turns): once for all connections that were
//! read together, not once per message.

use super::SharedNode;
use crate::storage::StorageError;
use crate::transport::Stream;
use crate::util::deadline_timer::DeadlineTimer;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The task that runs event-loop turns. The first connection with input wakes it. Tasks run in wake
/// order, so it runs after all other connections that were ready at the same time.
///
/// The task ends when the node is shutting down and all client connections are closed, or when
/// storage fails.
pub struct TurnTask<S> {
    node: SharedNode<S>,
    deadline_timer: DeadlineTimer,
}

impl<S: Stream> TurnTask<S> {
    /// Creates the turn task of `node`. Each node must have exactly one.
    pub(crate) fn new(node: SharedNode<S>) -> Self {
        TurnTask { node, deadline_timer: DeadlineTimer::new() }
    }

    /// Arms the timer that wakes this task at the core's deadline.
    fn arm(&mut self, context: &mut Context<'_>) {
        let node = self.node.borrow();
        let Some(deadline) = node.deadline() else { return };
        if self.deadline_timer.poll(node.clock.timer(deadline), context).is_ready() {
            context.waker().wake_by_ref();
        }
    }
}

impl<S: Stream> Future for TurnTask<S> {
    type Output = Result<(), StorageError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let task = &mut *self;
        let pending_auth = {
            let mut node = task.node.borrow_mut();
            if let Err(error) = node.turn(context) {
                return Poll::Ready(Err(error));
            }
            if node.is_finished() {
                return Poll::Ready(Ok(()));
            }
            std::mem::take(&mut node.pending_auth)
        };
        for (conn, credentials) in pending_auth {
            super::auth::authenticate(&task.node, conn, credentials);
        }
        task.arm(context);
        Poll::Pending
    }
}
