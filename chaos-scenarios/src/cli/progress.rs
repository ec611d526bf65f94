//! Shows a campaign's progress on standard error: a bar on a terminal, periodic lines otherwise. Failures are
//! printed as soon as they are found.

use super::UNBOUNDED_SEEDS;
use super::interrupt;
use super::print::note;
use crate::check::coverage::Coverage;
use crate::check::trial::{TrialOutcome, TrialResult};
use crate::explain::labels::label;
use crate::run::engines::Engine;
use crate::run::report::{FAILURES_SHOWN_MAX, failure};
use indicatif::{ProgressBar, ProgressStyle};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The delay before the first progress line. It doubles with each line, up to `INTERVAL_MAX`.
const INTERVAL_FIRST: Duration = Duration::from_secs(5);
/// The longest time between two lines.
const INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The progress and the coverage of a campaign so far.
pub(crate) struct Progress {
    bar: ProgressBar,
    engine: Engine,
    /// The `--seeded-bug` option for replay commands, or empty.
    bug_option: String,
    names_failures: bool,
    last_line: Instant,
    interval: Duration,
    failed: usize,
    /// The number of runs since the coverage last grew.
    runs_without_new_coverage: u64,
    coverage_points: BTreeSet<&'static str>,
    coverage: Coverage,
    faults: BTreeMap<&'static str, u64>,
}

impl Progress {
    /// Creates the display. With `names_failures`, it prints each failed run as soon as it ends.
    pub(crate) fn new(bar: ProgressBar, engine: Engine, bug_option: String, names_failures: bool) -> Self {
        Progress {
            bar,
            engine,
            bug_option,
            names_failures,
            last_line: Instant::now(),
            interval: INTERVAL_FIRST,
            failed: 0,
            runs_without_new_coverage: 0,
            coverage_points: BTreeSet::new(),
            coverage: Coverage::default(),
            faults: BTreeMap::new(),
        }
    }

    /// Counts a run that has ended.
    pub(crate) fn done(&mut self, trial: &TrialResult) {
        if trial.ending() != TrialOutcome::Holds {
            self.failed += 1;
            self.print_failure(trial);
        }
        let before = self.coverage_points.len();
        self.coverage_points.extend(trial.coverage_points.keys());
        let is_new = self.coverage.join(&trial.coverage) | (self.coverage_points.len() > before);
        self.runs_without_new_coverage = if is_new { 0 } else { self.runs_without_new_coverage + 1 };
        for (name, times) in &trial.faults {
            *self.faults.entry(name).or_default() += times;
        }
        self.bar.inc(1);
        if !self.bar.is_hidden() {
            self.bar.set_message(format!("{}\nfaults: {}, …", self.status(), self.frequent_faults()));
        } else if self.last_line.elapsed() >= self.interval {
            self.last_line = Instant::now();
            self.interval = INTERVAL_MAX.min(self.interval * 2);
            let of = self.bar.length().filter(|length| (1..UNBOUNDED_SEEDS).contains(length));
            let of = of.map(|length| format!(" of {length}")).unwrap_or_default();
            self.print_line(&format!("{}{of} runs, {}", self.bar.position(), self.status()));
        }
    }

    /// Prints a failed run, unless the limit is reached.
    fn print_failure(&self, trial: &TrialResult) {
        if !self.names_failures || self.failed > FAILURES_SHOWN_MAX {
            return;
        }
        self.print_line(&format!("failed: {}", failure(self.engine, trial, &self.bug_option)));
        if self.failed == FAILURES_SHOWN_MAX {
            self.print_line("further failures are only counted until the campaign ends");
        }
    }

    /// Prints a line without disturbing the bar. Stops the campaign if standard error is closed.
    fn print_line(&self, line: &str) {
        if !self.bar.suspend(|| note(line)) {
            interrupt::stop();
        }
    }

    fn status(&self) -> String {
        format!(
            "{} failed; {} coverage points; no new coverage in the last {} runs",
            self.failed,
            self.coverage_points.len(),
            self.runs_without_new_coverage
        )
    }

    fn frequent_faults(&self) -> String {
        let mut faults: Vec<_> = self.faults.iter().collect();
        faults.sort_by_key(|(_, times)| std::cmp::Reverse(**times));
        let faults: Vec<String> =
            faults.iter().take(6).map(|(name, times)| format!("{times} {}", label(name))).collect();
        faults.join(", ")
    }
}

/// A bar on standard error. It is hidden unless that is a terminal.
pub(crate) fn styled_bar(length: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is well formed");
    ProgressBar::new(length).with_style(style)
}

/// The bar for a campaign of `length` seeds.
pub(crate) fn bar(length: u64) -> ProgressBar {
    styled_bar(length, "{bar:40} {pos}/{len} seeds, {per_sec}, {eta} left\n{msg}")
}

/// The bar for a command that runs each seed several times.
pub(crate) fn runs_bar(runs: u64) -> ProgressBar {
    styled_bar(runs, "{bar:40} {pos}/{len} runs, {eta} left")
}

/// The bar for a campaign with a time limit.
pub(crate) fn timed_bar(minutes: u64) -> ProgressBar {
    let bar = styled_bar(0, &format!("{{elapsed}} of {minutes}m, {{pos}} runs\n{{msg}}"));
    bar.enable_steady_tick(Duration::from_secs(1));
    bar
}
