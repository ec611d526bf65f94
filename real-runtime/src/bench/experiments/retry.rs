//! The loop by which clients reconnect, and experiments wait for their nodes.

use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Repeats `attempt` until it succeeds, with `delay` after each failure. Returns the first error that occurs
/// after `limit`. A running attempt is never cancelled.
pub(super) async fn retry<T, E>(
    limit: Duration,
    delay: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < limit => sleep(delay).await,
            result => return result,
        }
    }
}
