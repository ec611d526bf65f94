//! Counts the work of restoring a snapshot, and suspends it when a step has done its share.
//!
//! The restoring code is `async` only so that it can be suspended. It waits for no event and needs no runtime.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The least work of an item, since even a small one costs a memory lookup. The unit of work is the time
/// that one byte of a snapshot takes to encode or decode.
pub(crate) const ITEM_WORK: usize = 64;

/// The work of a queue slot, although a packed one has only about two bytes.
pub(crate) const SLOT_WORK: usize = 16;

/// The work that is left in the current step.
#[derive(Clone, Default)]
pub(crate) struct Budget(Rc<Cell<usize>>);

impl Budget {
    /// Counts `work` that was just done. If none is left, the caller continues in the next step.
    pub(crate) fn spend(&self, work: usize) -> impl Future<Output = ()> {
        self.0.set(self.0.get().saturating_sub(work));
        poll_fn(move |_| if self.0.get() > 0 { Poll::Ready(()) } else { Poll::Pending })
    }
}

/// A computation that advances in steps of bounded work.
pub(crate) struct Stepwise<T> {
    budget: Budget,
    future: Pin<Box<dyn Future<Output = T>>>,
}

impl<T> Stepwise<T> {
    pub(crate) fn new<F: Future<Output = T> + 'static>(start: impl FnOnce(Budget) -> F) -> Self {
        let budget = Budget::default();
        Stepwise { future: Box::pin(start(budget.clone())), budget }
    }

    /// Does about `work` more. Must not be called again after it has returned the result.
    pub(crate) fn step(&mut self, work: usize) -> Option<T> {
        self.budget.0.set(work.max(1));
        match self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    /// Does all remaining work.
    pub(crate) fn finish(mut self) -> T {
        loop {
            if let Some(result) = self.step(usize::MAX) {
                return result;
            }
        }
    }
}
