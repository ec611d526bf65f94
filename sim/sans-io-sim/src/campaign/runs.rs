//! Runs the seeds of a campaign with the chosen search strategy.

use super::guided::{self, Corpus, Coverage, Explored};
use super::{Campaign, Summary};
use crate::machine::{Machine, Plan};
use crate::panics;
use crate::search::{Runner, Schedule, Target};
use std::ops::RangeInclusive;

/// One of this many runs is repeated to detect nondeterminism.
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
    pub(super) plan: Plan<R>,
}

struct Runs<'a, M: Machine> {
    campaign: &'a Campaign<M>,
    strategy: Strategy,
    first_seed: u64,
}

impl<M: Machine> Campaign<M> {
    /// Runs `seeds` up to the first failure.
    pub(super) fn search(
        &self,
        seeds: RangeInclusive<u64>,
        strategy: Strategy,
    ) -> Result<Summary, Box<FailedRun<M::Request>>> {
        assert!(self.setup.nodes > 0, "a campaign needs a node");
        if let Some(node) = self.failure_domains.iter().flatten().find(|node| node.0 >= self.setup.nodes) {
            panic!(
                "a failure domain names node {node}, but the campaign has only {} nodes, numbered from 0",
                self.setup.nodes
            );
        }
        panics::listen();
        let runs = Runs { campaign: self, strategy, first_seed: *seeds.start() };
        let (mut summary, mut failed) = (Summary::default(), None);
        Runner::new(self.threads).stop_at_failure(true).run_inclusive(
            &runs,
            seeds,
            |_, report| match report {
                Ok(run) => summary.add(&run),
                Err(run) => failed = Some(run),
            },
        );
        failed.map_or(Ok(summary), Err)
    }
}

impl<M: Machine> Runs<'_, M> {
    fn explore(&self, seed: u64, corpus: &Corpus) -> Explored<M> {
        match self.strategy {
            Strategy::Blind => self.campaign.run_blind(seed),
            Strategy::Guided => self.campaign.run_guided(seed, corpus),
        }
    }
}

impl<M: Machine> Target for Runs<'_, M> {
    type Report = Result<Summary, Box<FailedRun<M::Request>>>;
    type Coverage = Option<Coverage>;
    type Corpus = Corpus;

    fn run(&self, seed: u64, corpus: &Corpus) -> (Self::Report, Self::Coverage) {
        let Explored { plan, outcome, coverage } = self.explore(seed, corpus);
        let is_repeated = (seed - self.first_seed).is_multiple_of(RUNS_PER_REPETITION);
        let is_reproducible = || !is_repeated || self.campaign.perform(&plan, false).hash == outcome.hash;
        let report = match self.campaign.evaluate(&outcome) {
            Ok(decision) if is_reproducible() => Ok(Summary::of(&outcome, decision)),
            _ => Err(Box::new(FailedRun { seed, plan })),
        };
        (report, coverage)
    }

    fn is_failure(&self, report: &Self::Report) -> bool {
        report.is_err()
    }

    fn schedule(&self) -> Schedule {
        match self.strategy {
            Strategy::Blind => Schedule::independent(BLIND_BATCH),
            Strategy::Guided => guided::SCHEDULE,
        }
    }

    fn update(&self, corpus: &mut Corpus, coverage: Self::Coverage) {
        if let Some(coverage) = coverage {
            corpus.add(coverage);
        }
    }

    fn coverage(&self, seed: u64, corpus: &Corpus) -> Self::Coverage {
        self.explore(seed, corpus).coverage
    }
}
