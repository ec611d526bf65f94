//! The wake queue between two threads, which lists the pipes that need the other side's attention.
//! Wake-ups are batched, and skipped while an earlier one is still pending.

use super::pipe::{PipeSide, SocketInTransit, SocketPipe, lock};
use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// Batched wake-ups are sent to the other thread as soon as this many have accumulated. Otherwise
/// that thread would be idle during a long event-loop turn, and this one afterwards.
const WAKE_BATCH_MAX: usize = 16;

/// A thread's inbox for messages from another thread: pipes whose task must be woken, and sockets
/// that migrate to this thread.
pub(crate) struct Mailbox<S> {
    state: Mutex<MailboxState<S>>,
}

struct MailboxState<S> {
    ready_pipes: Vec<Arc<SocketPipe<S>>>,
    sockets: Vec<(Arc<SocketPipe<S>>, SocketInTransit<S>)>,
    is_closed: bool,
    /// Wakes the receiving thread's [`WakeDispatcher`].
    waker: Waker,
}

impl<S> Mailbox<S> {
    pub(crate) fn new() -> Arc<Mailbox<S>> {
        let (ready_pipes, sockets) = (Vec::new(), Vec::new());
        let state = MailboxState { ready_pipes, sockets, is_closed: false, waker: Waker::noop().clone() };
        Arc::new(Mailbox { state: Mutex::new(state) })
    }

    /// Updates the mailbox. Wakes the receiving thread only if the mailbox was empty, since a
    /// wake-up is already pending otherwise.
    fn update(&self, change: impl FnOnce(&mut MailboxState<S>)) {
        let mut state = lock(&self.state);
        let is_wake_pending = !state.ready_pipes.is_empty() || !state.sockets.is_empty();
        change(&mut state);
        let waker = (!is_wake_pending).then(|| state.waker.clone());
        // Unlock before waking: the woken thread takes the lock immediately.
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Hands a socket to the receiving thread.
    pub(crate) fn send_socket(&self, pipe: Arc<SocketPipe<S>>, socket: SocketInTransit<S>) {
        self.update(|state| state.sockets.push((pipe, socket)));
    }

    /// Closes the mailbox, which ends the receiving thread's `WakeDispatcher`.
    pub(crate) fn close(&self) {
        self.update(|state| state.is_closed = true);
    }
}

/// One thread's sending end of the wake queue.
pub(crate) struct WakeQueue<S> {
    side: PipeSide,
    to_other: Arc<Mailbox<S>>,
    /// Pipes whose task on the other thread must be woken. They are sent to that thread in batches.
    batch: RefCell<Vec<Arc<SocketPipe<S>>>>,
    dispatcher: RefCell<Waker>,
}

impl<S> WakeQueue<S> {
    pub(crate) fn new(side: PipeSide, to_other: Arc<Mailbox<S>>) -> Rc<WakeQueue<S>> {
        let (batch, dispatcher) = (RefCell::default(), RefCell::new(Waker::noop().clone()));
        Rc::new(WakeQueue { side, to_other, batch, dispatcher })
    }

    /// Queues a wake-up for the other side of `pipe`.
    pub(crate) fn notify(&self, pipe: &Arc<SocketPipe<S>>) {
        if !pipe.mark_pending(self.side.other()) {
            return;
        }
        let mut batch = self.batch.borrow_mut();
        batch.push(pipe.clone());
        if batch.len() == 1 {
            self.dispatcher.borrow().wake_by_ref();
        } else if batch.len() == WAKE_BATCH_MAX {
            drop(batch);
            self.flush_wakeups();
        }
    }

    /// Hands the current batch of ready pipes to the other thread.
    pub(crate) fn flush_wakeups(&self) {
        let mut batch = self.batch.borrow_mut();
        if !batch.is_empty() {
            self.to_other.update(|state| state.ready_pipes.append(&mut batch));
        }
    }
}

/// A per-thread task that delivers cross-thread wake-ups: it wakes the local tasks that the other
/// thread has notified, and sends this thread's batched notifications. Tasks run in wake order, so
/// it runs after all tasks that add to the batch.
pub(crate) struct WakeDispatcher<S, F> {
    pub(crate) wake_queue: Rc<WakeQueue<S>>,
    pub(crate) from_other: Arc<Mailbox<S>>,
    /// Callback for each incoming socket.
    pub(crate) on_socket: F,
}

impl<S, F: FnMut(Arc<SocketPipe<S>>, SocketInTransit<S>) + Unpin> Future for WakeDispatcher<S, F> {
    type Output = ();

    /// Ready when the other thread has closed the mailbox.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let dispatcher = &mut *self;
        let wake_queue = &dispatcher.wake_queue;
        if !wake_queue.dispatcher.borrow().will_wake(context.waker()) {
            wake_queue.dispatcher.borrow_mut().clone_from(context.waker());
        }
        let mut state = lock(&dispatcher.from_other.state);
        if !state.waker.will_wake(context.waker()) {
            state.waker.clone_from(context.waker());
        }
        let (ready_pipes, sockets) =
            (std::mem::take(&mut state.ready_pipes), std::mem::take(&mut state.sockets));
        let is_closed = state.is_closed;
        drop(state);
        sockets.into_iter().for_each(|(pipe, socket)| (dispatcher.on_socket)(pipe, socket));
        ready_pipes.iter().for_each(|pipe| pipe.wake(wake_queue.side));
        wake_queue.flush_wakeups();
        if is_closed { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl<S> fmt::Debug for WakeQueue<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WakeQueue").field("side", &self.side).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{Mailbox, PipeSide, SocketPipe, WAKE_BATCH_MAX, WakeQueue, lock};

    #[test]
    fn full_batch_is_handed_over_before_the_turn_ends() {
        let mailbox = Mailbox::<()>::new();
        let wake_queue = WakeQueue::new(PipeSide::Core, mailbox.clone());
        for batch in 1..=3 * WAKE_BATCH_MAX {
            wake_queue.notify(&SocketPipe::new());
            assert_eq!(lock(&mailbox.state).ready_pipes.len(), batch - batch % WAKE_BATCH_MAX);
        }
    }
}
