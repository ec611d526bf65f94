//! A deadline timer for tasks that are polled far more often than their deadline expires.

use super::tasks::unconstrained;
use std::future::Future as _;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// A resettable timer for one task. Deadlines usually move later, since every packet renews the
/// keep-alive. To avoid a reset on every poll, the underlying timer follows such a deadline only after half of its
/// time. It is left to fire early if the deadline moves much further, because a near one is then likely to return.
#[derive(Debug)]
pub struct DeadlineTimer {
    sleep: Pin<Box<Sleep>>,
    /// When `sleep` was armed, and the waker registered with it.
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
        let (now, fires_at) = (Instant::now(), self.sleep.deadline());
        if at <= now {
            return Poll::Ready(());
        }
        if let Some((armed_at, waker)) = &self.armed {
            let span = fires_at - *armed_at;
            let should_follow = at > fires_at && now >= *armed_at + span / 2 && at <= now + 2 * span;
            if now < fires_at && fires_at <= at && !should_follow && waker.will_wake(context.waker()) {
                return Poll::Pending;
            }
        }
        // A timer that is only reset to a later time still wakes the thread at the earlier one.
        self.sleep.set(sleep_until(at));
        self.armed = Some((now, context.waker().clone()));
        // Without cooperative budget, tokio would return before it has registered the timer.
        pin!(unconstrained(self.sleep.as_mut())).poll(context)
    }
}

impl Default for DeadlineTimer {
    fn default() -> Self {
        DeadlineTimer::new()
    }
}

#[cfg(test)]
mod tests {
    use super::{DeadlineTimer, Duration, Instant, sleep};
    use crate::util::tasks::run_in_virtual_time;
    use std::future::poll_fn;
    use std::pin::pin;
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

    #[test]
    fn renewed_deadline_causes_no_wake_up() {
        run_in_virtual_time(async {
            let (mut timer, mut polls) = (DeadlineTimer::new(), 0);
            for _ in 0..20 {
                let deadline = Instant::now() + Duration::from_millis(100);
                let mut packet = pin!(sleep(Duration::from_millis(30)));
                poll_fn(|context| {
                    polls += 1;
                    assert!(timer.poll(deadline, context).is_pending());
                    packet.as_mut().poll(context)
                })
                .await;
            }
            assert_eq!(polls, 2 * 20, "the task is polled before and after each packet");
        });
    }
}
