//! A deadline timer for tasks that are polled far more often than their deadline expires.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// A resettable timer for one task. Deadlines usually move later, since every packet renews the
/// keep-alive. To avoid a reset on every poll, the underlying timer is left to fire early and is
/// re-armed then.
#[derive(Debug)]
pub struct DeadlineTimer {
    sleep: Pin<Box<Sleep>>,
    /// The deadline of `sleep` and the waker registered with it.
    armed: Option<(Instant, Waker)>,
}

impl DeadlineTimer {
    /// Creates an unarmed timer. Must be called within a tokio runtime that has timers enabled.
    pub fn new() -> Self {
        DeadlineTimer { sleep: Box::pin(sleep(Duration::ZERO)), armed: None }
    }

    /// Returns `Ready` once `at` is reached. Otherwise ensures that the task is woken no later than
    /// `at`.
    pub fn poll(&mut self, at: Instant, context: &mut Context<'_>) -> Poll<()> {
        loop {
            let now = Instant::now();
            if at <= now {
                return Poll::Ready(());
            }
            match &self.armed {
                Some((armed, waker)) if *armed <= at => {
                    if now < *armed && waker.will_wake(context.waker()) {
                        return Poll::Pending;
                    }
                }
                _ => self.sleep.as_mut().reset(at),
            }
            if self.sleep.as_mut().poll(context).is_pending() {
                self.armed = Some((self.sleep.deadline(), context.waker().clone()));
                return Poll::Pending;
            }
            // The timer fired for an earlier deadline, which has since been postponed. Arm it
            // again.
            self.armed = None;
        }
    }
}

impl Default for DeadlineTimer {
    fn default() -> Self {
        DeadlineTimer::new()
    }
}

#[cfg(test)]
mod tests {
    use super::{DeadlineTimer, Duration, Instant};
    use crate::util::tasks::run_in_virtual_time;
    use std::future::poll_fn;
    use std::task::Poll;

    #[test]
    fn fires_at_the_most_recently_set_deadline() {
        run_in_virtual_time(async {
            let mut timer = DeadlineTimer::new();
            for deadlines in [[50, 80], [80, 50], [10, 10]] {
                let begun = Instant::now();
                let [first, last] = deadlines.map(|ms| begun + Duration::from_millis(ms));
                let early = poll_fn(|context| Poll::Ready(timer.poll(first, context))).await;
                assert!(early.is_pending());
                poll_fn(|context| timer.poll(last, context)).await;
                assert_eq!(begun.elapsed().as_millis(), u128::from(deadlines[1]));
            }
        });
    }
}
