//! Runs the seeds of a campaign with the chosen search strategy.

use super::classify::FailureCause;
use super::determinism::{DeterminismBaseline, RunDifference};
use super::guided::{self, CoverageCorpus, ExploredRun, RunCoverage};
use super::{Campaign, Summary};
use crate::machine::{Machine, RunOptions, RunPlan};
use crate::panics;
use crate::search::{SearchTarget, SeedRunner, SeedSchedule};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::atomic::{AtomicBool, Ordering};

/// One of this many runs is repeated to detect nondeterminism. So are the runs 1, 2, 4, 8, 16 and 32, for the
/// sake of short campaigns.
const RUNS_PER_REPETITION: u64 = 64;
/// The number of runs whose results are held in memory at once during unguided search.
const BLIND_BATCH: u64 = 4_096;

/// The way in which a campaign chooses the faults of its runs. With both strategies, a run depends
/// only on its seed and on the campaign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strategy {
    /// Each run has up to six faults at random times, and is independent of all other runs.
    Blind,
    /// Coverage-guided search: events of the run trigger the faults, and runs that reach rare events are
    /// mutated. Replaying one seed first runs up to 2,047 earlier seeds to rebuild the corpus.
    #[default]
    Guided,
}

/// A run that violates an invariant, or that differs when it is repeated.
pub(super) struct FailedRun<R> {
    pub(super) seed: u64,
    pub(super) plan: RunPlan<R>,
    /// The difference from its repetition, if the run was repeated.
    pub(super) difference: Option<RunDifference>,
    /// If the campaign groups failures, the cause of the violation, and the plan without more severe faults.
    pub(super) classified: Option<(FailureCause, RunPlan<R>)>,
}

/// A run without a failure.
struct PassedRun<R> {
    summary: Summary,
    /// For an early run that was repeated, the data to repeat it again.
    baseline: Option<Box<(RunPlan<R>, DeterminismBaseline)>>,
}

struct CampaignRuns<'a, M: Machine> {
    campaign: &'a Campaign<M>,
    strategy: Strategy,
    first_seed: u64,
    keep_going: bool,
}

impl<M: Machine> Campaign<M> {
    /// Runs `seeds` up to the first failure.
    pub(super) fn search(
        &self,
        seeds: RangeInclusive<u64>,
        strategy: Strategy,
    ) -> Result<Summary, Box<FailedRun<M::Request>>> {
        let mut first = None;
        let summary = self.run_seeds(seeds, strategy, false, &mut |failed| {
            first = Some(Box::new(failed));
            ControlFlow::Break(())
        });
        first.map_or(Ok(summary), Err)
    }

    /// Runs `seeds`, and passes the failing runs to `on_failure` in seed order until it breaks. With
    /// `keep_going`, they have a cause. Returns the summary of the other runs.
    pub(super) fn run_seeds(
        &self,
        seeds: RangeInclusive<u64>,
        strategy: Strategy,
        keep_going: bool,
        on_failure: &mut dyn FnMut(FailedRun<M::Request>) -> ControlFlow<()>,
    ) -> Summary {
        assert!(self.setup.nodes > 0, "a campaign needs a node");
        if let Some(node) = self.failure_domains.iter().flatten().find(|node| node.0 >= self.setup.nodes) {
            panic!(
                "a failure domain names node {node}, but the campaign has only {} nodes, numbered from 0",
                self.setup.nodes
            );
        }
        if let Some(backend) = &self.setup.backend {
            backend.validate(&self.setup, &self.fault_classes, &self.plan(*seeds.start()));
        }
        panics::listen();
        let runs = CampaignRuns { campaign: self, strategy, first_seed: *seeds.start(), keep_going };
        let (mut summary, is_stopped) = (Summary::default(), AtomicBool::new(false));
        // The longest early run. It is repeated after the last run, to notice a clock that ticks rarely.
        let mut longest: Option<(u64, Summary, Box<(_, DeterminismBaseline)>)> = None;
        let collect = |seed, report: Result<PassedRun<_>, Box<_>>| match report {
            _ if is_stopped.load(Ordering::Relaxed) => {}
            Ok(PassedRun { summary: run, baseline: Some(new) })
                if longest.as_ref().is_none_or(|(.., known)| known.1.steps() < new.1.steps()) =>
            {
                longest.replace((seed, run, new)).inspect(|(_, shorter, _)| summary.add(shorter));
            }
            Ok(run) => summary.add(&run.summary),
            Err(run) => is_stopped.store(on_failure(*run).is_break(), Ordering::Relaxed),
        };
        let is_cancelled = &|| is_stopped.load(Ordering::Relaxed);
        SeedRunner { threads: self.threads, stop_at_failure: !keep_going, is_cancelled }
            .run(&runs, seeds, collect);
        if let Some((seed, run, early)) = longest {
            let (plan, baseline) = *early;
            match (!is_stopped.into_inner()).then(|| self.repeat(&plan, &baseline)).flatten() {
                None => summary.add(&run),
                difference => drop(on_failure(FailedRun { seed, plan, difference, classified: None })),
            }
        }
        summary
    }
}

impl<M: Machine> CampaignRuns<'_, M> {
    fn explore(&self, seed: u64, corpus: &CoverageCorpus, options: RunOptions) -> ExploredRun<M> {
        match self.strategy {
            Strategy::Blind => self.campaign.run_blind(seed, options),
            Strategy::Guided => self.campaign.run_guided(seed, corpus, options),
        }
    }
}

impl<M: Machine> SearchTarget for CampaignRuns<'_, M> {
    type Report = Result<PassedRun<M::Request>, Box<FailedRun<M::Request>>>;
    type Coverage = Option<RunCoverage>;
    type Corpus = CoverageCorpus;

    fn run(&self, seed: u64, corpus: &CoverageCorpus) -> (Self::Report, Self::Coverage) {
        let (campaign, index) = (self.campaign, seed - self.first_seed);
        let is_repeated = index.is_power_of_two() || index.is_multiple_of(RUNS_PER_REPETITION);
        let options = if is_repeated { campaign.comparable() } else { RunOptions::default() };
        let ExploredRun { plan, mut outcome, coverage } = self.explore(seed, corpus, options);
        let baseline = is_repeated.then(|| DeterminismBaseline::take(&mut outcome));
        let difference = baseline.as_ref().and_then(|baseline| campaign.repeat(&plan, baseline));
        let report = match (campaign.evaluate(&outcome), difference) {
            (Ok(decision), None) => {
                let baseline = baseline.filter(|_| index < RUNS_PER_REPETITION);
                let baseline = baseline.map(|baseline| Box::new((plan, baseline)));
                Ok(PassedRun { summary: Summary::of(&outcome, decision), baseline })
            }
            (Err(finding), None) if self.keep_going => {
                let classified = Some(campaign.classify(plan.clone(), &finding, &outcome));
                Err(FailedRun { seed, plan, difference: None, classified })
            }
            (_, difference) => Err(FailedRun { seed, plan, difference, classified: None }),
        };
        (report.map_err(Box::new), coverage)
    }

    fn is_failure(&self, report: &Self::Report) -> bool {
        report.is_err()
    }

    fn schedule(&self) -> SeedSchedule {
        match self.strategy {
            Strategy::Blind => SeedSchedule::independent(BLIND_BATCH),
            Strategy::Guided => guided::SCHEDULE,
        }
    }

    fn update(&self, corpus: &mut CoverageCorpus, coverage: Self::Coverage) {
        if let Some(coverage) = coverage {
            corpus.add(coverage);
        }
    }

    fn coverage(&self, seed: u64, corpus: &CoverageCorpus) -> Self::Coverage {
        self.explore(seed, corpus, RunOptions::default()).coverage
    }
}
