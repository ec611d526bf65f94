//! Waits for futures, and polls for conditions that no event announces.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// The timeout for one step of a test. It is long enough for a slow host.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `future` on this thread, in a runtime of its own.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    quorate_loadgen::local_runtime().expect("the runtime starts").block_on(future)
}

/// Waits until `condition` holds.
#[track_caller]
pub fn eventually(condition: impl FnMut() -> bool) {
    poll_until(condition, |holds| *holds);
}

/// Calls `observe` until `is_done` accepts its result, and returns that result.
#[track_caller]
pub fn poll_until<T: Debug>(observe: impl FnMut() -> T, is_done: impl Fn(&T) -> bool) -> T {
    poll_within(TIMEOUT, observe, is_done)
}

/// Like [`poll_until`], with another timeout.
#[track_caller]
pub fn poll_within<T: Debug>(
    timeout: Duration,
    mut observe: impl FnMut() -> T,
    is_done: impl Fn(&T) -> bool,
) -> T {
    let start = Instant::now();
    loop {
        let observed = observe();
        if is_done(&observed) {
            return observed;
        }
        assert!(start.elapsed() < timeout, "timed out after {timeout:?}; last observed: {observed:?}");
        // Back off, because many observations start a process.
        thread::sleep((start.elapsed() / 2).clamp(Duration::from_millis(1), Duration::from_millis(100)));
    }
}
