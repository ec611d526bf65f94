//! Minimizes a failing run. The scenario runs again after each reduction, and the reduction is kept if the
//! same invariant is violated for the same cause.
//!
//! Whole categories are removed first, then halves, quarters and single items (Zeller's delta debugging).
//! Random workloads are converted to explicit steps, so that single operations can be removed too. The order
//! of the attempts and the event budget are fixed, so the result is the same on every machine.

mod reductions;
mod script;
mod simplify;

use crate::check::case::SimCase;
use crate::check::trial::{self, FailureCause, TrialResult};
use reductions::{RemovableItemKind, compact, earlier, gaps, with_shards};
use sans_io_sim::search::{CaseReducer, ShrinkAttempt, ShrinkBudget};

pub(crate) use reductions::with_nodes;
use serde::Serialize;
use sim::scenario::Scenario;
use sim::{RunOptions, RunOutcome};
use std::fmt;

/// The budget of simulated events for shrinking one failure. It lasts about a minute on two slow cores.
const EVENTS_MAX: u64 = 30_000_000;
/// Shrinking stops after this many simulated events without a successful reduction. By then the scenario is
/// small, or each attempt is too slow to continue.
const EVENTS_WITHOUT_PROGRESS_MAX: u64 = EVENTS_MAX / 4;
/// The event limit that identifies a livelocked run during shrinking. Terminating runs stay below it.
const ENDLESS_EVENTS: u64 = 100_000;
/// How many seeds are tried for a reduction that shifts all random draws, and so may hide the failure.
const SEEDS: u64 = 8;

/// The size of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RunSize {
    /// The number of broker nodes.
    pub nodes: usize,
    /// The number of clients that connect or have scripted steps.
    pub clients: usize,
    /// The number of injected faults.
    pub faults: usize,
    /// PUBLISH packets that clients sent.
    pub published: u64,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
}

/// The result of reducing a run.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The minimized test case, which still fails.
    pub case: SimCase,
    /// The cause of the failure, which is the same in the original and in the minimized run.
    pub cause: FailureCause,
    /// The size of the original run.
    pub before: RunSize,
    /// The size of the minimized run.
    pub after: RunSize,
    /// How many runs the reduction took.
    pub runs: usize,
}

/// Minimizes `case` on `jobs` threads. After each successful reduction, calls `on_progress` with the size and
/// the number of runs so far. Stops once `should_continue` returns false, with the smallest case so far.
/// Returns `None` if the case does not fail.
pub fn shrink(
    case: &SimCase,
    jobs: usize,
    on_progress: &dyn Fn(RunSize, usize),
    should_continue: &(dyn Fn() -> bool + Sync),
) -> Option<ShrinkResult> {
    let outcome = case.perform(RunOptions::default());
    let judged = trial::judge(case.family, &case.scenario, &outcome);
    let cause = judged.cause()?;
    let before = RunSize::of(&case.scenario, &outcome);
    let report_progress = |size: &RunSize, runs: usize| on_progress(*size, runs);
    let shrinker = |options: RunOptions| {
        let attempt = |scenario: &Scenario| attempt(case, &cause, scenario, options);
        let budget = ShrinkBudget { events: EVENTS_MAX, in_vain: EVENTS_WITHOUT_PROGRESS_MAX };
        let events = outcome.stats.events.min(options.events_max);
        let mut reducer =
            CaseReducer::new(case.scenario.clone(), before, events, budget, jobs, reseeded, &attempt);
        (reducer.heard, reducer.goes_on) = (&report_progress, should_continue);
        let reducer = Shrinker { case, options, reducer }.shrink(&judged);
        let CaseReducer { case: scenario, size: after, runs, .. } = reducer;
        ShrinkResult { case: SimCase { scenario, ..case.clone() }, cause: cause.clone(), before, after, runs }
    };
    let default_options = RunOptions::default();
    if outcome.stats.events > default_options.events_max {
        let shrunk = shrinker(RunOptions { events_max: ENDLESS_EVENTS, ..default_options });
        let outcome = shrunk.case.perform(default_options);
        let small = &shrunk.case.scenario;
        if trial::judge(case.family, small, &outcome).cause().as_ref() == Some(&cause) {
            return Some(ShrinkResult { after: RunSize::of(small, &outcome), ..shrunk });
        }
    }
    Some(shrinker(default_options))
}

/// A run that is being reduced.
struct Shrinker<'a> {
    case: &'a SimCase,
    /// The options of each attempt.
    options: RunOptions,
    reducer: CaseReducer<'a, Scenario, RunSize>,
}

impl<'a> Shrinker<'a> {
    /// Minimizes the failing scenario. `judged` is the checkers' verdict on its original run.
    fn shrink(mut self, judged: &TrialResult) -> CaseReducer<'a, Scenario, RunSize> {
        let original_seed = self.reducer.case.seed;
        self.heal_earlier(judged);
        self.reduce();
        self.reducer.try_harder(SEEDS);
        self.reduce();
        self.first(&[()], |scenario, ()| Some(compact(scenario)));
        // A minimized scenario often fails with any seed, so try to restore the original seed.
        self.first_with(1, &[()], |scenario, ()| Some(Scenario { seed: original_seed, ..scenario.clone() }));
        self.reducer
    }

    /// Applies all reductions until none makes progress.
    fn reduce(&mut self) {
        loop {
            let before = to_json(&self.reducer.case).len();
            self.thin(RemovableItemKind::Faults);
            self.thin(RemovableItemKind::Clients);
            self.fewer_nodes();
            self.script_workloads();
            self.thin(RemovableItemKind::Steps);
            self.close_gaps();
            self.simplify();
            if to_json(&self.reducer.case).len() >= before || self.reducer.is_over() {
                return;
            }
        }
    }

    /// Tries the candidate reductions `cuts` in order, and keeps the first that changes the scenario and
    /// still reproduces the failure. Returns the index of that candidate.
    fn first<C: Sync>(
        &mut self,
        cuts: &[C],
        cut: impl Fn(&Scenario, &C) -> Option<Scenario> + Sync,
    ) -> Option<usize> {
        self.first_with(self.reducer.seeds, cuts, cut)
    }

    /// Like [`Self::first`], but tries each candidate reduction with `seeds` different seeds.
    fn first_with<C: Sync>(
        &mut self,
        seeds: u64,
        cuts: &[C],
        cut: impl Fn(&Scenario, &C) -> Option<Scenario> + Sync,
    ) -> Option<usize> {
        let now = to_json(&self.reducer.case);
        let cut = |scenario: &Scenario, one: &C| cut(scenario, one).filter(|rest| to_json(rest) != now);
        self.reducer.first_with(seeds, cuts, cut)
    }

    /// Removes as many scenario items of `kind`, such as clients or faults, as possible while the run still
    /// fails.
    fn thin(&mut self, kind: RemovableItemKind) {
        self.reducer.thin(|scenario| kind.count(scenario), |scenario, range| kind.without(scenario, range));
    }

    /// Shortens the phase with faults and workload, if possible so that it ends right after the violation
    /// appears.
    fn heal_earlier(&mut self, judged: &TrialResult) {
        let seen_ms = judged.seen_at().as_millis() + 1;
        let safety_ms = self.reducer.case.phases.safety_ms;
        let mut ends: Vec<u64> = [1, 2, 4, 6].map(|eighths| safety_ms * eighths / 8).to_vec();
        ends.extend([seen_ms, seen_ms + 500]);
        ends.retain(|end| *end < safety_ms);
        ends.sort_unstable();
        self.first(&ends, |scenario, end| {
            let mut scenario = scenario.clone();
            scenario.phases.safety_ms = *end;
            Some(scenario)
        });
    }

    fn fewer_nodes(&mut self) {
        for nodes in [1, 2, 3, 4, 5, 6] {
            if self.first_with(SEEDS, &[nodes], |scenario, nodes| with_nodes(scenario, *nodes)).is_some() {
                break;
            }
        }
        for shards in [1, 2, 4] {
            if self.first_with(SEEDS, &[shards], |scenario, shards| with_shards(scenario, *shards)).is_some()
            {
                break;
            }
        }
    }

    /// Replaces the random workloads by equivalent explicit steps.
    fn script_workloads(&mut self) {
        if self.reducer.is_over() {
            return;
        }
        let outcome = sim::run(&self.reducer.case, &self.case.seeded_bug, self.options);
        self.reducer.left.events = self.reducer.left.events.saturating_sub(outcome.stats.events);
        self.first_with(SEEDS, &[()], |scenario, ()| script::of(scenario, &outcome.history));
    }

    /// Shortens the idle gaps of the schedule, the longest first.
    fn close_gaps(&mut self) {
        for part in [1, 2, 4] {
            let mut from = 0;
            while let Some(rest) = gaps(&self.reducer.case).get(from..) {
                match self.first(rest, |scenario, gap| earlier(scenario, gap, part)) {
                    Some(index) => from += index,
                    None => break,
                }
            }
        }
    }

    /// Resets the parameters that the failure does not depend on.
    fn simplify(&mut self) {
        let edits = simplify::edits(&self.reducer.case);
        let mut from = 0;
        let edited = |scenario: &Scenario, edit: &simplify::Simplification| {
            let mut scenario = scenario.clone();
            edit(&mut scenario);
            Some(scenario)
        };
        while let Some(index) = self.first(&edits[from..], edited) {
            from += index + 1;
        }
    }
}

/// Runs and checks a candidate scenario.
fn attempt(
    case: &SimCase,
    cause: &FailureCause,
    scenario: &Scenario,
    options: RunOptions,
) -> ShrinkAttempt<RunSize> {
    let outcome = sim::run(scenario, &case.seeded_bug, options);
    let judged = trial::judge(case.family, scenario, &outcome);
    let fails = (judged.cause().as_ref() == Some(cause)).then(|| RunSize::of(scenario, &outcome));
    ShrinkAttempt { events: outcome.stats.events, fails }
}

fn reseeded(scenario: Scenario, more: u64) -> Scenario {
    Scenario { seed: scenario.seed.wrapping_add(more), ..scenario }
}

fn to_json(scenario: &Scenario) -> String {
    serde_json::to_string(scenario).expect("a scenario serializes")
}

impl RunSize {
    /// The size of a run of `scenario`.
    pub fn of(scenario: &Scenario, outcome: &RunOutcome) -> Self {
        RunSize {
            nodes: scenario.topology.nodes.len(),
            clients: RemovableItemKind::Clients.count(scenario),
            faults: scenario.faults.len(),
            published: outcome.stats.published,
            simulated_ms: outcome.stats.simulated_ms,
        }
    }
}

impl fmt::Display for ShrinkResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShrinkResult { before, after, .. } = self;
        let seconds = |ms: u64| format!("{:.1}", ms as f64 / 1_000.0);
        let of = |size: &RunSize| {
            let counts = [size.faults, size.clients, size.nodes].map(|count| count.to_string());
            let [faults, clients, nodes] = counts;
            [faults, clients, nodes, size.published.to_string(), seconds(size.simulated_ms)]
        };
        let names = ["faults", "clients", "nodes", "messages", "s"];
        let all = names.into_iter().zip(of(before).into_iter().zip(of(after)));
        let changed = all.filter(|(_, (before, after))| before != after);
        let changed = changed.map(|(name, (before, after))| match name {
            "s" => format!("{before} s -> {after} s"),
            name => format!("{before} {name} -> {after}"),
        });
        f.write_str(&changed.collect::<Vec<String>>().join(", "))
    }
}

#[cfg(test)]
mod tests;
