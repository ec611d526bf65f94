//! The wake queue between two threads, which lists the pipes that need the other side's attention.
//! Wake-ups are batched, and skipped while an earlier one is still pending.

use super::pipe::{Pipe, Side, SocketInTransit, lock};
use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// The batch is handed over as soon as this many pipes are ready. Otherwise the other thread would
/// idle during a long turn, and this thread would idle afterwards.
const WAKE_BATCH_MAX: usize = 16;

/// A thread's mailbox for ready pipes and migrating sockets.
pub(crate) struct Mailbox<S> {
    state: Mutex<TrayState<S>>,
}

struct TrayState<S> {
    rung: Vec<Arc<Pipe<S>>>,
    sockets: Vec<(Arc<Pipe<S>>, SocketInTransit<S>)>,
    is_closed: bool,
    /// Wakes the receiving thread's [`WakeDispatcher`].
    waker: Waker,
}

impl<S> Mailbox<S> {
    pub(crate) fn new() -> Arc<Mailbox<S>> {
        let (rung, sockets) = (Vec::new(), Vec::new());
        let state = TrayState { rung, sockets, is_closed: false, waker: Waker::noop().clone() };
        Arc::new(Mailbox { state: Mutex::new(state) })
    }

    /// Updates the mailbox. Wakes the receiving thread only if the mailbox was empty, since a
    /// wake-up is already pending otherwise.
    fn leave(&self, change: impl FnOnce(&mut TrayState<S>)) {
        let mut state = lock(&self.state);
        let is_known = !state.rung.is_empty() || !state.sockets.is_empty();
        change(&mut state);
        let waker = (!is_known).then(|| state.waker.clone());
        // Unlock before waking: the woken thread takes the lock immediately.
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Hands a socket to the receiving thread.
    pub(crate) fn send_socket(&self, pipe: Arc<Pipe<S>>, socket: SocketInTransit<S>) {
        self.leave(|state| state.sockets.push((pipe, socket)));
    }

    /// Closes the mailbox, which ends the receiving thread's `WakeDispatcher`.
    pub(crate) fn close(&self) {
        self.leave(|state| state.is_closed = true);
    }
}

/// One thread's sending end of the wake queue.
pub(crate) struct Line<S> {
    side: Side,
    to_other: Arc<Mailbox<S>>,
    /// Ready pipes collected in the current batch, not yet handed to the other thread.
    told: RefCell<Vec<Arc<Pipe<S>>>>,
    courier: RefCell<Waker>,
}

impl<S> Line<S> {
    pub(crate) fn new(side: Side, to_other: Arc<Mailbox<S>>) -> Rc<Line<S>> {
        let (told, courier) = (RefCell::default(), RefCell::new(Waker::noop().clone()));
        Rc::new(Line { side, to_other, told, courier })
    }

    /// Queues a wake-up for the other side of `pipe`.
    pub(crate) fn tell(&self, pipe: &Arc<Pipe<S>>) {
        if !pipe.ring(self.side.other()) {
            return;
        }
        let mut told = self.told.borrow_mut();
        told.push(pipe.clone());
        if told.len() == 1 {
            self.courier.borrow().wake_by_ref();
        } else if told.len() == WAKE_BATCH_MAX {
            drop(told);
            self.flush_wakeups();
        }
    }

    /// Hands the current batch of ready pipes to the other thread.
    pub(crate) fn flush_wakeups(&self) {
        let mut told = self.told.borrow_mut();
        if !told.is_empty() {
            self.to_other.leave(|state| state.rung.append(&mut told));
        }
    }
}

/// The task on each thread that sends the outgoing batch and wakes the tasks of incoming ready
/// pipes. Tasks run in wake order, so it runs after all tasks that contribute to the batch.
pub(crate) struct WakeDispatcher<S, F> {
    pub(crate) line: Rc<Line<S>>,
    pub(crate) from_other: Arc<Mailbox<S>>,
    /// Callback for each incoming socket.
    pub(crate) welcome: F,
}

impl<S, F: FnMut(Arc<Pipe<S>>, SocketInTransit<S>) + Unpin> Future for WakeDispatcher<S, F> {
    type Output = ();

    /// Ready when the other thread has closed the mailbox.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let courier = &mut *self;
        let line = &courier.line;
        if !line.courier.borrow().will_wake(context.waker()) {
            line.courier.borrow_mut().clone_from(context.waker());
        }
        let mut state = lock(&courier.from_other.state);
        if !state.waker.will_wake(context.waker()) {
            state.waker.clone_from(context.waker());
        }
        let (rung, sockets) = (std::mem::take(&mut state.rung), std::mem::take(&mut state.sockets));
        let is_closed = state.is_closed;
        drop(state);
        sockets.into_iter().for_each(|(pipe, socket)| (courier.welcome)(pipe, socket));
        rung.iter().for_each(|pipe| pipe.answer(line.side));
        line.flush_wakeups();
        if is_closed { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl<S> fmt::Debug for Line<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Line").field("side", &self.side).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{Line, Mailbox, Pipe, Side, WAKE_BATCH_MAX, lock};

    #[test]
    fn full_batch_is_handed_over_before_the_turn_ends() {
        let tray = Mailbox::<()>::new();
        let line = Line::new(Side::Core, tray.clone());
        for told in 1..=3 * WAKE_BATCH_MAX {
            line.tell(&Pipe::new());
            assert_eq!(lock(&tray.state).rung.len(), told - told % WAKE_BATCH_MAX);
        }
    }
}
