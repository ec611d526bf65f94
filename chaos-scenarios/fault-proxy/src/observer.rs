//! How a running test reports its progress, and learns that it should stop.

/// Follows a test. Several threads call it.
pub trait Observer: Sync {
    /// Whether the test may continue. If not, it ends its runs and reports the results so far.
    fn goes_on(&self) -> bool;

    /// Receives a line for the user.
    fn note(&self, line: &str);

    /// The search through this many schedules begins.
    fn on_search_start(&self, schedules: u64);

    /// One schedule of the search has run.
    fn on_schedule_end(&self);

    /// The search is over, although schedules may remain.
    fn on_search_end(&self);
}
