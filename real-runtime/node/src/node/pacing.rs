//! Paces the node's thread according to its latency budget.
//!
//! The thread sleeps when no task is ready, just before the runtime polls the sockets. No socket, timer
//! or other thread can end that sleep, so one poll collects all events of an interval. An asynchronous timer
//! would not do: the thread would wait for it in the poll, and wake for every packet.

use std::cell::Cell;
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;

// The runtime's hooks must be `Send`, and exist before the node, so they cannot refer to it.
thread_local! {
    static INTERVAL: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static WOKE_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Lets a node with a latency budget pace the single-threaded runtime that `builder` creates.
pub fn install(builder: &mut Builder) {
    builder.on_thread_park(|| thread::sleep(remaining(Instant::now())));
    builder.on_thread_unpark(|| WOKE_AT.set(Some(Instant::now())));
}

/// Sets the least time between two wake-ups of this thread.
pub(super) fn set_interval(interval: Duration) {
    INTERVAL.set(interval);
}

fn remaining(now: Instant) -> Duration {
    WOKE_AT.get().map_or(Duration::ZERO, |at| (at + INTERVAL.get()).saturating_duration_since(now))
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, WOKE_AT, remaining, set_interval};

    #[test]
    fn work_shortens_the_pause() {
        let woke_at = Instant::now();
        WOKE_AT.set(Some(woke_at));
        set_interval(Duration::from_millis(10));
        let pauses = [0, 3, 10, 50].map(|ms| remaining(woke_at + Duration::from_millis(ms)).as_millis());
        assert_eq!(pauses, [10, 7, 0, 0]);
    }
}
