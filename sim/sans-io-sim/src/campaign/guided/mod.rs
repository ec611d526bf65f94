//! Guided search. `SEARCH.md` describes the design and its measurements.
//!
//! The [nemesis](crate::nemesis) observes the injection points of a run, and injects faults.
//! The engine records each injection as a triggered fault, so the resulting plan replays without the
//! nemesis. A mutation repeats a run of the corpus up to a rare feature, and continues with a new policy.

mod corpus;
mod injector;
mod observer;
mod site;
mod workload;

pub(super) use corpus::{CoverageCorpus, RunCoverage};

use super::Campaign;
use crate::machine::{self, Machine, RunOptions, RunOutcome, RunPlan};
use crate::rng::Rng;
use crate::search::SeedSchedule;
use corpus::RunInput;
use injector::GuidedInjector;
use std::cell::RefCell;
use std::rc::Rc;

/// The corpus is updated after every 32 seeds, and emptied after every 2,048.
pub(super) const SCHEDULE: SeedSchedule = SeedSchedule::generations(32, 64);
/// The percentage of unguided runs. Their few random faults leave the system mostly undisturbed.
const BLIND_PERCENT: u64 = 6;
/// The share of the guided runs that mutate a run of the corpus.
const MUTATION_PERCENT: u64 = 20;

/// A run, with the plan that replays it.
pub(super) struct ExploredRun<M: Machine> {
    pub(super) plan: RunPlan<M::Request>,
    pub(super) outcome: RunOutcome<M>,
    pub(super) coverage: Option<RunCoverage>,
}

impl<M: Machine> Campaign<M> {
    /// Runs `seed` with random faults and no coverage feedback.
    pub(super) fn run_blind(&self, seed: u64, options: RunOptions) -> ExploredRun<M> {
        let plan = self.plan(seed);
        ExploredRun { outcome: machine::run(&self.setup, &plan, options), plan, coverage: None }
    }

    /// Runs `seed` under coverage-guided search, which may mutate an earlier run from `corpus`.
    pub(super) fn run_guided(
        &self,
        seed: u64,
        corpus: &CoverageCorpus,
        options: RunOptions,
    ) -> ExploredRun<M> {
        let mut rng = Rng::from_seed(seed).fork("guided");
        if rng.chance(BLIND_PERCENT, 100) {
            return self.run_blind(seed, options);
        }
        let branch = rng.chance(MUTATION_PERCENT, 100).then(|| corpus.pick(&mut rng)).flatten();
        let input = match &branch {
            Some(branch) => branch.input(self.setup.nodes, &mut rng),
            None => RunInput::random(
                seed,
                (self.clients, self.requests),
                self.fault_period,
                self.setup.nodes,
                &mut rng,
            ),
        };
        let mut plan = self.plan_of(&input);
        let injector = GuidedInjector::new(self, plan.heal_at, corpus, branch.as_ref(), rng);
        let injector = Rc::new(RefCell::new(injector));
        let (outcome, injected) = machine::run_with_injector(&self.setup, &plan, options, injector.clone());
        plan.faults.extend(injected);
        let coverage = RunCoverage::new(input, injector.borrow_mut().take_log(), &outcome.history);
        ExploredRun { plan, outcome, coverage: Some(coverage) }
    }

    /// Builds the run's plan from `input`, without random faults: the nemesis adds those during the run.
    fn plan_of(&self, input: &RunInput) -> RunPlan<M::Request> {
        let drawn = self.plan(input.seed);
        let requests = input.requests.iter().map(|slot| {
            let mut planned = drawn.requests[slot.index].clone();
            (planned.client, planned.when) = (slot.client, slot.when);
            planned.request = planned.request.map(|(_, request)| (slot.node, request));
            planned
        });
        let mut faults = Vec::new();
        self.add_fixed_faults(&mut faults, input.seed, input.heal_at);
        RunPlan { requests: requests.collect(), faults, heal_at: input.heal_at, ..drawn }
    }
}
