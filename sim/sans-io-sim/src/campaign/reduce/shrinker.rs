//! The order in which a failing plan is shrunk.

use super::cuts;
use crate::fault::{FaultTrigger, ScheduledFault};
use crate::machine::{Event, Machine, RunOutcome, RunPlan};
use crate::search::{CaseReducer, ShrinkAttempt, ShrinkBudget};
use crate::time::{Duration, Instant};
use crate::world::StopReason;

/// The number of events that shrinking may simulate, a few seconds' work in a debug build. Limiting events
/// instead of time keeps the result deterministic.
const BUDGET: ShrinkBudget = ShrinkBudget { events: 450_000, in_vain: 300_000 };
/// How many seeds each shrinking attempt is tried with, in the first and the second round. Removing a fault
/// or request changes the run's timing, and another seed may bring the failure back.
const SEEDS: [u64; 2] = [1, 16];

/// The minimum time between the start of the last fault and the end of all faults.
const HEAL_DELAY: Duration = Duration::from_millis(2);

/// The number of faults and of requests in a run's plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlanSize {
    pub(super) faults: usize,
    pub(super) requests: usize,
}

impl PlanSize {
    pub(super) fn of<R>(plan: &RunPlan<R>) -> Self {
        PlanSize { faults: plan.faults.len(), requests: plan.requests.len() }
    }
}

/// Shrinks a failing plan whose run takes `events` events, and returns the result with the number of runs.
/// `perform` must keep the injection points if its second argument is true.
pub(super) fn shrink<M: Machine>(
    plan: RunPlan<M::Request>,
    events: u64,
    jobs: usize,
    perform: RunPlanFn<'_, M>,
    fails: &(dyn Fn(&RunOutcome<M>) -> bool + Sync),
) -> (RunPlan<M::Request>, usize) {
    // A crash that is triggered just before all faults end can be recorded after that end, with no fault to
    // explain it. Reject shrunk runs with such a crash, unless the original run has one too.
    let tolerates_late_crash = crashes_after_heal(&perform(&plan, false));
    let fails =
        |outcome: &RunOutcome<M>| (tolerates_late_crash || !crashes_after_heal(outcome)) && fails(outcome);
    let attempt = |plan: &RunPlan<M::Request>| {
        let outcome = perform(plan, false);
        ShrinkAttempt { events: outcome.events, fails: fails(&outcome).then(|| PlanSize::of(plan)) }
    };
    let size = PlanSize::of(&plan);
    let reducer = CaseReducer::new(plan, size, events, BUDGET, jobs, reseeded, &attempt);
    let mut shrinker = Shrinker { reducer, perform };
    for seeds in SEEDS {
        shrinker.reducer.try_harder(seeds);
        shrinker.remove();
    }
    // Simplifying faults gets a new event budget, because removing them may have used up the first budget.
    shrinker.reducer.left.events = BUDGET.events / 4;
    shrinker.reducer.try_harder(1);
    shrinker.simplify();
    shrinker.remove();
    (shrinker.reducer.case, shrinker.reducer.runs)
}

fn crashes_after_heal<M: Machine>(outcome: &RunOutcome<M>) -> bool {
    let mut healed =
        outcome.history.records.iter().skip_while(|record| !matches!(record.what, Event::Healed));
    healed.any(|record| {
        matches!(record.what, Event::Down { why: StopReason::Killed | StopReason::PowerLost, .. })
    })
}

fn reseeded<R>(plan: RunPlan<R>, offset: u64) -> RunPlan<R> {
    RunPlan { seed: plan.seed.wrapping_add(offset), ..plan }
}

type RunPlanFn<'a, M> = &'a (dyn Fn(&RunPlan<<M as Machine>::Request>, bool) -> RunOutcome<M> + Sync);

struct Shrinker<'a, M: Machine> {
    reducer: CaseReducer<'a, RunPlan<M::Request>, PlanSize>,
    perform: RunPlanFn<'a, M>,
}

impl<M: Machine> Shrinker<'_, M> {
    /// Removes faults and requests until none can be removed.
    fn remove(&mut self) {
        while !self.reducer.is_over() {
            let before = self.reducer.size;
            self.normalize();
            self.reducer
                .first(&[()], |plan, ()| plan.buggify.then(|| RunPlan { buggify: false, ..plan.clone() }));
            self.reducer.thin(
                |plan| plan.faults.len(),
                |plan, range| {
                    let mut rest = plan.clone();
                    rest.faults.drain(range);
                    rest
                },
            );
            self.reducer.thin(
                |plan| plan.requests.len(),
                |plan, range| {
                    let mut rest = plan.clone();
                    rest.requests.drain(range);
                    rest
                },
            );
            self.shorten_run();
            if self.reducer.size == before {
                return;
            }
        }
    }

    /// Drops planned faults and requests that never happened, and fixes the timing of the others. Then tries
    /// to end all faults right after the last one starts.
    fn normalize(&mut self) {
        let outcome = (self.perform)(&self.reducer.case, true);
        let performed = cuts::as_performed(&self.reducer.case, &outcome);
        let plans = [cuts::pinned(&performed, &outcome), performed];
        self.reducer.first_with(1, &plans, |_, plan| Some(plan.clone()));
        let last_fault =
            cuts::started(&outcome).into_values().map(|(at, _)| at).max().unwrap_or(Instant::ZERO);
        let heals = [last_fault, outcome.end].map(|at| at + HEAL_DELAY);
        self.reducer.first_with(1, &heals, |plan, at| cuts::healed_at(plan, *at));
    }

    /// Tries to end all faults earlier, and to compress all times of the plan by a constant factor.
    fn shorten_run(&mut self) {
        let divisors = [16, 4, 2];
        self.reducer.first_with(1, &divisors, |plan, divisor| {
            cuts::healed_at(plan, Instant::from_nanos(plan.heal_at.as_nanos() / divisor))
        });
        self.reducer.first(&divisors, |plan, divisor| cuts::retimed(plan, |nanos| nanos / divisor));
    }

    /// Makes each fault milder and shorter, and gives it a fixed start time, as long as the run still fails.
    fn simplify(&mut self) {
        for index in 0..self.reducer.case.faults.len() {
            self.replace(index, &cuts::milder(&self.reducer.case.faults[index]));
            self.replace(index, &cuts::shorter(&self.reducer.case.faults[index]));
            if !self.reducer.is_over() {
                let started = cuts::started(&(self.perform)(&self.reducer.case, false));
                self.replace(index, cuts::timed(&self.reducer.case.faults[index], &started).as_slice());
            }
        }
    }

    /// Replaces the fault at `index` with the first of `versions` with which the run still fails.
    fn replace(&mut self, index: usize, versions: &[ScheduledFault]) {
        self.reducer.first(versions, |plan, version| {
            let mut rest = plan.clone();
            rest.faults[index] = version.clone();
            if let FaultTrigger::At(at) = version.trigger {
                rest.heal_at = rest.heal_at.max(at + HEAL_DELAY);
            }
            Some(rest)
        });
    }
}
