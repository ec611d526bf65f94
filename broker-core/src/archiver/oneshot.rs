//! Carries the result of a job, a call or a command to the task that awaits it. Dropping the receiver cancels the wait.

use std::cell::Cell;
use std::rc::{Rc, Weak};
use std::task::Poll;

pub(super) struct Sender<T>(Weak<Cell<Option<T>>>);

pub(super) struct Receiver<T>(Rc<Cell<Option<T>>>);

pub(super) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let slot = Rc::new(Cell::new(None));
    (Sender(Rc::downgrade(&slot)), Receiver(slot))
}

impl<T> Sender<T> {
    pub(super) fn send(self, value: T) {
        if let Some(slot) = self.0.upgrade() {
            slot.set(Some(value));
        }
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl<T> Receiver<T> {
    /// Takes the result. It is ready only once.
    pub(super) fn poll(&self) -> Poll<T> {
        self.0.take().map_or(Poll::Pending, Poll::Ready)
    }
}
