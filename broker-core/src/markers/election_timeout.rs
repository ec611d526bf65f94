//! Lets an experiment in the simulator replace Raft's election timeout.

use std::cell::Cell;

thread_local! {
    static TICKS: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Calls `run` with a minimum election timeout of `ticks` for all cores on this thread. It must exceed the
/// heartbeat interval. `None` selects the production value.
pub fn with_election_ticks<R>(ticks: Option<usize>, run: impl FnOnce() -> R) -> R {
    struct RestoreGuard(Option<usize>);

    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            TICKS.set(self.0);
        }
    }

    let _restore = RestoreGuard(TICKS.replace(ticks));
    run()
}

pub(crate) fn election_ticks() -> Option<usize> {
    TICKS.get()
}
