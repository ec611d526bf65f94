//! Splits the restoring of a snapshot into steps of bounded work, so that it does not block the event loop.
//!
//! The restoring code is `async` only so that it can be suspended. It waits for no event and needs no
//! runtime.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The minimum cost charged for a snapshot item, since even a small one needs a memory lookup. The unit is
/// the time that one byte of a snapshot takes to encode or decode.
pub(crate) const ITEM_WORK: usize = 64;

/// The cost charged for one queued message, in snapshot bytes. Its encoding takes only about two.
pub(crate) const SLOT_WORK: usize = 16;

/// The work, in snapshot bytes, that the current step may still do before it yields.
#[derive(Clone, Default)]
pub(crate) struct StepBudget(Rc<Cell<usize>>);

impl StepBudget {
    /// Deducts `work` from the budget. If that exhausts it, the future is pending until the next step.
    pub(crate) fn spend(&self, work: usize) -> impl Future<Output = ()> {
        self.0.set(self.0.get().saturating_sub(work));
        poll_fn(move |_| if self.0.get() > 0 { Poll::Ready(()) } else { Poll::Pending })
    }
}

/// A computation that advances in steps of bounded work.
pub(crate) struct IncrementalTask<T> {
    budget: StepBudget,
    future: Pin<Box<dyn Future<Output = T>>>,
}

impl<T> IncrementalTask<T> {
    pub(crate) fn new<F: Future<Output = T> + 'static>(start: impl FnOnce(StepBudget) -> F) -> Self {
        let budget = StepBudget::default();
        IncrementalTask { future: Box::pin(start(budget.clone())), budget }
    }

    /// Runs the computation for about `work` units, and returns the result if it has finished. Must not be
    /// called again after that.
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
