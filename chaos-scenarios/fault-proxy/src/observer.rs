//! How a running test reports its progress, and learns that it should stop.

/// Follows a test. Several threads call it.
pub trait TestObserver: Sync {
    /// Whether the test may continue. If not, it ends its runs and reports the results so far.
    fn goes_on(&self) -> bool;

    /// Receives a line for the user.
    fn note(&self, line: &str);

    /// Receives the progress and the estimated remaining time, once a second.
    fn on_progress(&self, line: &str);
}
