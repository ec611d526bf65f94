//! Reduces a failing run to a small one. After each cut, what is left runs again. The cut stays if
//! the same promise is broken for the same reason.
//!
//! Whole kinds of things go first, then halves, quarters and single ones (Zeller's delta
//! debugging). On the way, what clients do of their own accord becomes a script, so that single
//! operations can go too. The order of all tries is fixed, and so is the number of events
//! that may be simulated. So the same run shrinks to the same rest on every machine.

mod cuts;
mod plain;
mod script;

use crate::case::Case;
use crate::trial::{self, Cause, Trial};
use cuts::{Many, compact, earlier, gaps, with_shards};
use sans_io_sim::search::{Budget, Reducer, Tried};

pub(crate) use cuts::with_nodes;
use serde::Serialize;
use sim::scenario::Scenario;
use sim::{Outcome, RunOptions};
use std::fmt;

/// How many events may be simulated in total. This takes about a minute on two slow cores.
const EVENTS_MAX: u64 = 30_000_000;
/// How many events may be simulated without a cut that stays. What is left is then small, or each
/// try is so long that waiting for the next cut is no use.
const EVENTS_IN_VAIN_MAX: u64 = EVENTS_MAX / 4;
/// A run that does not come to an end is known by this many events while it is reduced. Other runs
/// have fewer.
const ENDLESS_EVENTS: u64 = 100_000;
/// How many seeds are tried for a cut that changes all random choices anyway.
const SEEDS: u64 = 8;

/// How large a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Size {
    /// Nodes.
    pub nodes: usize,
    /// Clients that do something.
    pub clients: usize,
    /// Faults.
    pub faults: usize,
    /// PUBLISH packets that clients sent.
    pub published: u64,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
}

/// The result of reducing a run.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The small run.
    pub case: Case,
    /// Why both runs fail.
    pub cause: Cause,
    /// The size of the original run.
    pub before: Size,
    /// The size of the small run.
    pub after: Size,
    /// How many runs the reduction took.
    pub runs: usize,
}

/// Reduces `case` on `jobs` threads. Each time the case gets smaller, calls `heard` with its size
/// and the number of runs so far. Returns `None` if the case does not fail.
pub fn shrink(case: &Case, jobs: usize, heard: &dyn Fn(Size, usize)) -> Option<Shrunk> {
    shrink_while(case, jobs, heard, &|| true)
}

/// Like [`shrink`], but makes no more tries once `goes_on` returns false. The result is then the
/// smallest case so far.
pub fn shrink_while(
    case: &Case,
    jobs: usize,
    heard: &dyn Fn(Size, usize),
    goes_on: &(dyn Fn() -> bool + Sync),
) -> Option<Shrunk> {
    let outcome = case.perform(RunOptions::default());
    let judged = trial::judge(case.story, &case.scenario, &outcome);
    let cause = judged.cause()?;
    let before = Size::of(&case.scenario, &outcome);
    let told = |size: &Size, runs: usize| heard(*size, runs);
    let shrinker = |options: RunOptions| {
        let attempt = |scenario: &Scenario| attempt(case, &cause, scenario, options);
        let budget = Budget { events: EVENTS_MAX, in_vain: EVENTS_IN_VAIN_MAX };
        let events = outcome.stats.events.min(options.events_max);
        let mut reducer =
            Reducer::new(case.scenario.clone(), before, events, budget, jobs, reseeded, &attempt);
        (reducer.heard, reducer.goes_on) = (&told, goes_on);
        let reducer = Shrinker { case, options, reducer }.shrink(&judged);
        let Reducer { case: scenario, size: after, runs, .. } = reducer;
        Shrunk { case: Case { scenario, ..case.clone() }, cause: cause.clone(), before, after, runs }
    };
    let whole = RunOptions::default();
    if outcome.stats.events > whole.events_max {
        let shrunk = shrinker(RunOptions { events_max: ENDLESS_EVENTS, ..whole });
        let outcome = shrunk.case.perform(whole);
        let small = &shrunk.case.scenario;
        if trial::judge(case.story, small, &outcome).cause().as_ref() == Some(&cause) {
            return Some(Shrunk { after: Size::of(small, &outcome), ..shrunk });
        }
    }
    Some(shrinker(whole))
}

/// A run that is being reduced.
struct Shrinker<'a> {
    case: &'a Case,
    /// How each try runs.
    options: RunOptions,
    reducer: Reducer<'a, Scenario, Size>,
}

impl<'a> Shrinker<'a> {
    /// Reduces the case, whose run was `judged`.
    fn shrink(mut self, judged: &Trial) -> Reducer<'a, Scenario, Size> {
        let asked = self.reducer.case.seed;
        self.heal_sooner(judged);
        self.reduce();
        self.reducer.try_harder(SEEDS);
        self.reduce();
        self.first(&[()], |scenario, ()| Some(compact(scenario)));
        // Many small runs fail with any seed, and then with the one that the user knows.
        self.first_with(1, &[()], |scenario, ()| Some(Scenario { seed: asked, ..scenario.clone() }));
        self.reducer
    }

    /// Cuts what it can, until nothing more can go.
    fn reduce(&mut self) {
        loop {
            let before = written(&self.reducer.case).len();
            self.thin(Many::Faults);
            self.thin(Many::Clients);
            self.fewer_nodes();
            self.write_down();
            self.thin(Many::Steps);
            self.close_gaps();
            self.make_plain();
            if written(&self.reducer.case).len() >= before || self.reducer.is_over() {
                return;
            }
        }
    }

    /// Makes the first of `cuts` that changes something and after which the case still fails.
    /// Returns its place.
    fn first<C: Sync>(
        &mut self,
        cuts: &[C],
        cut: impl Fn(&Scenario, &C) -> Option<Scenario> + Sync,
    ) -> Option<usize> {
        self.first_with(self.reducer.seeds, cuts, cut)
    }

    /// Like `first`, but tries each cut with `seeds` seeds.
    fn first_with<C: Sync>(
        &mut self,
        seeds: u64,
        cuts: &[C],
        cut: impl Fn(&Scenario, &C) -> Option<Scenario> + Sync,
    ) -> Option<usize> {
        let now = written(&self.reducer.case);
        let cut = |scenario: &Scenario, one: &C| cut(scenario, one).filter(|rest| written(rest) != now);
        self.reducer.first_with(seeds, cuts, cut)
    }

    /// Removes as many of `what` as possible.
    fn thin(&mut self, what: Many) {
        self.reducer.thin(|scenario| what.count(scenario), |scenario, places| what.without(scenario, places));
    }

    /// Ends the faults and the work earlier, at the latest soon after the failure can be seen.
    fn heal_sooner(&mut self, judged: &Trial) {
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

    /// Replaces what clients do of their own accord by a script that does the same.
    fn write_down(&mut self) {
        if self.reducer.is_over() {
            return;
        }
        let outcome = sim::run(&self.reducer.case, &self.case.mistake, self.options);
        self.reducer.left.events = self.reducer.left.events.saturating_sub(outcome.stats.events);
        self.first_with(SEEDS, &[()], |scenario, ()| script::of(scenario, &outcome.history));
    }

    /// Shortens the times in which nothing is planned, the longest first.
    fn close_gaps(&mut self) {
        for part in [1, 2, 4] {
            let mut from = 0;
            while let Some(rest) = gaps(&self.reducer.case).get(from..) {
                match self.first(rest, |scenario, gap| earlier(scenario, gap, part)) {
                    Some(place) => from += place,
                    None => break,
                }
            }
        }
    }

    /// Simplifies whatever is special about the rest.
    fn make_plain(&mut self) {
        let edits = plain::edits(&self.reducer.case);
        let mut from = 0;
        let edited = |scenario: &Scenario, edit: &plain::Edit| {
            let mut scenario = scenario.clone();
            edit(&mut scenario);
            Some(scenario)
        };
        while let Some(place) = self.first(&edits[from..], edited) {
            from += place + 1;
        }
    }
}

/// Runs and judges what a cut has left of a case.
fn attempt(case: &Case, cause: &Cause, scenario: &Scenario, options: RunOptions) -> Tried<Size> {
    let outcome = sim::run(scenario, &case.mistake, options);
    let judged = trial::judge(case.story, scenario, &outcome);
    let fails = (judged.cause().as_ref() == Some(cause)).then(|| Size::of(scenario, &outcome));
    Tried { events: outcome.stats.events, fails }
}

fn reseeded(scenario: Scenario, more: u64) -> Scenario {
    Scenario { seed: scenario.seed.wrapping_add(more), ..scenario }
}

fn written(scenario: &Scenario) -> String {
    serde_json::to_string(scenario).expect("a scenario can be written")
}

impl Size {
    /// The size of a run of `scenario`.
    pub fn of(scenario: &Scenario, outcome: &Outcome) -> Self {
        Size {
            nodes: scenario.topology.nodes.len(),
            clients: Many::Clients.count(scenario),
            faults: scenario.faults.len(),
            published: outcome.stats.published,
            simulated_ms: outcome.stats.simulated_ms,
        }
    }
}

impl fmt::Display for Shrunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shrunk { before, after, .. } = self;
        let seconds = |ms: u64| format!("{:.1}", ms as f64 / 1_000.0);
        let of = |size: &Size| {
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
