//! Shortens the campaigns on a machine that is too slow for the time limit of a CI service.

use chaos_scenarios::check::trial::Trial;
use chaos_scenarios::run::campaign::{self, Summary, Task};
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

/// The environment variable with the deadline, in seconds since 1970.
const VARIABLE: &str = "QUORATE_CAMPAIGN_DEADLINE";

/// Like [`campaign::run_by`], but begins no run after the deadline. The first third of `tasks` always runs.
pub(crate) fn run(
    name: &str,
    tasks: &[Task],
    jobs: usize,
    perform: impl Fn(&Task) -> Trial + Sync,
    done: impl FnMut(&Trial),
) -> Summary {
    let deadline = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()).map(|text| {
        let seconds =
            text.parse().unwrap_or_else(|_| panic!("{VARIABLE} is {text:?}; set it to seconds since 1970"));
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    });
    let begun = AtomicUsize::new(0);
    let perform = |task: &Task| {
        begun.fetch_add(1, Ordering::Relaxed);
        perform(task)
    };
    let goes_on = || {
        3 * begun.load(Ordering::Relaxed) < tasks.len() || deadline.is_none_or(|at| SystemTime::now() < at)
    };
    let summary = campaign::run_while(tasks, jobs, perform, false, goes_on, done);
    if !is_complete(&summary, tasks) {
        // The test harness captures `eprintln!`, but not direct writes.
        writeln!(
            io::stderr(),
            "warning: {VARIABLE} ended campaign {name} after {} of {} runs; its coverage minimums are not checked",
            summary.seeds + summary.regressions,
            tasks.len()
        )
        .expect("stderr is open");
    }
    summary
}

pub(crate) fn is_complete(summary: &Summary, tasks: &[Task]) -> bool {
    summary.seeds + summary.regressions == tasks.len() as u64
}
