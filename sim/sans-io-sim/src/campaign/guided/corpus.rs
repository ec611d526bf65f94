//! The corpus of coverage-guided search: how often runs reach each fault injection site, and which run
//! reached each coverage feature.

use super::observer::{CoverageLog, RunPosition};
use super::site::{combine, hash_text};
use super::workload::{self, RequestPlacement};
use crate::disk::DataLoss;
use crate::fault::InlineLabel;
use crate::host::Node;
use crate::machine::{Event, History, Machine, RequestTime};
use crate::nemesis::{FaultInjection, SiteBudgets, SiteFrequencies};
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// A coverage feature first reached after this percentage of a run is ignored: too little is left to mutate.
const PROGRESS_PERCENT_MAX: u64 = 90;
const TOURNAMENT_SIZE: usize = 6;

/// The inputs of a run, except for its random faults.
#[derive(Clone)]
pub(super) struct RunInput {
    /// The seed for the contents of the requests and for all random choices of the simulator.
    pub(super) seed: u64,
    pub(super) heal_at: Instant,
    /// The client requests of the run, sorted by client.
    pub(super) requests: Vec<RequestPlacement>,
}

impl RunInput {
    pub(super) fn random(
        seed: u64,
        (clients, each): (usize, u32),
        period: Duration,
        nodes: usize,
        rng: &mut Rng,
    ) -> Self {
        let period_us = u64::try_from(period.as_micros()).unwrap_or(u64::MAX).max(16);
        let heal_at = Instant::ZERO + Duration::from_micros(rng.between(period_us / 4, period_us));
        let senders = (0..clients).flat_map(|client| (0..each).map(move |_| client));
        let slot = |(index, client)| RequestPlacement {
            index,
            client,
            when: RequestTime::At(Instant::ZERO),
            node: Node(0),
        };
        let mut requests: Vec<RequestPlacement> = senders.enumerate().map(slot).collect();
        workload::redraw(&mut requests.iter_mut().collect::<Vec<_>>(), Instant::ZERO, heal_at, nodes, rng);
        RunInput { seed, heal_at, requests }
    }
}

/// A run in the corpus. A mutated run replays it up to some fault injection point, and then diverges.
struct CorpusEntry {
    input: RunInput,
    injections: Vec<(u64, FaultInjection)>,
    /// The time and the client of each request that was sent.
    sent: Vec<(Instant, usize)>,
}

/// The coverage that one run reached, with the inputs that are needed to mutate that run.
pub(crate) struct RunCoverage {
    run: CorpusEntry,
    sites: SiteBudgets,
    features: BTreeMap<u64, RunPosition>,
}

impl RunCoverage {
    pub(super) fn new<M: Machine>(
        input: RunInput,
        (log, sites): (CoverageLog, SiteBudgets),
        history: &History<M>,
    ) -> Self {
        let CoverageLog { injections, mut features, starts } = log;
        let mut sent = Vec::new();
        for record in &history.records {
            match &record.what {
                Event::Asked { client, .. } => sent.push((record.at, *client)),
                Event::DataLost { node, loss } => {
                    let restart = starts.iter().find(|(of, start)| of == node && start.at > record.at);
                    if let Some((_, position)) = restart {
                        features.entry(loss_feature(loss)).or_insert(*position);
                    }
                }
                _ => {}
            }
        }
        RunCoverage { run: CorpusEntry { input, injections, sent }, sites, features }
    }
}

fn loss_feature(loss: &DataLoss) -> u64 {
    let (kind, file) = match loss {
        DataLoss::Write { file, sectors_torn, len_before, len_after, .. } => {
            (u64::from(*sectors_torn > 0) + 2 * u64::from(len_before == len_after), file)
        }
        DataLoss::Create { file } => (4, file),
        DataLoss::Rename { to, .. } => (5, to),
        DataLoss::Remove { file } => (6, file),
    };
    combine(kind, hash_text(InlineLabel::of_file(file).as_str()))
}

/// An injection point in a run of the corpus. A mutation replays the run up to there, and then diverges.
#[derive(Clone)]
pub(super) struct BranchPoint {
    parent: Arc<CorpusEntry>,
    pub(super) position: RunPosition,
}

impl BranchPoint {
    /// The faults that the original run injected before the point at which the mutation diverges.
    pub(super) fn injections(&self) -> impl Iterator<Item = (u64, FaultInjection)> {
        self.parent.injections.iter().take_while(|(index, _)| *index < self.position.index).cloned()
    }

    /// The input of the mutated run: a copy of the original run's input, in which requests sent after the two
    /// runs diverge may get new times, destinations and order.
    pub(super) fn input(&self, nodes: usize, rng: &mut Rng) -> RunInput {
        let mut input = self.parent.input.clone();
        let mut later = Vec::new();
        for of_client in input.requests.chunk_by_mut(|a, b| a.client == b.client) {
            let client = of_client[0].client;
            let sent = self.parent.sent.iter().filter(|(at, by)| *by == client && *at <= self.position.at);
            later.extend(of_client.iter_mut().skip(sent.count()));
        }
        if rng.chance(3, 4) {
            // Keep the time of each client's next request, because it may already be in the event queue.
            let next: Vec<RequestTime> =
                later.chunk_by(|a, b| a.client == b.client).map(|slots| slots[0].when).collect();
            workload::redraw(&mut later, self.position.at, input.heal_at, nodes, rng);
            for (slots, when) in later.chunk_by_mut(|a, b| a.client == b.client).zip(next) {
                slots[0].when = when;
            }
        }
        input
    }

    /// How far the run has progressed at `position`, in percent: the share of requests sent or the share of
    /// the fault injection period elapsed, whichever is higher.
    fn progress(parent: &CorpusEntry, position: RunPosition) -> u64 {
        let sent = parent.sent.partition_point(|(at, _)| *at <= position.at);
        let requests = 100 * sent / parent.input.requests.len().max(1);
        (requests as u64).max(position.at.as_micros() * 100 / parent.input.heal_at.as_micros().max(1))
    }
}

/// The coverage of earlier runs, from which guided search picks runs to mutate. It is reset periodically.
#[derive(Default)]
pub(crate) struct CoverageCorpus {
    frequencies: Arc<SiteFrequencies>,
    /// Maps the hash of each coverage feature to its index in `features`.
    indexes: BTreeMap<u64, usize>,
    features: Vec<CoverageFeature>,
}

struct CoverageFeature {
    /// The number of runs that reached this coverage feature, including mutated runs that only replayed it.
    runs: u64,
    /// The run and point to mutate from: the run that reached this coverage feature with the most requests
    /// and time left.
    branch: BranchPoint,
    progress: u64,
}

impl CoverageCorpus {
    pub(crate) fn add(&mut self, coverage: RunCoverage) {
        Arc::make_mut(&mut self.frequencies).add(&coverage.sites);
        let parent = Arc::new(coverage.run);
        for (feature, position) in coverage.features {
            let progress = BranchPoint::progress(&parent, position);
            let branch = || BranchPoint { parent: parent.clone(), position };
            match self.indexes.entry(feature) {
                Entry::Vacant(_) if progress > PROGRESS_PERCENT_MAX => {}
                Entry::Vacant(entry) => {
                    entry.insert(self.features.len());
                    self.features.push(CoverageFeature { runs: 1, branch: branch(), progress });
                }
                Entry::Occupied(entry) => {
                    let known = &mut self.features[*entry.get()];
                    known.runs += 1;
                    if progress < known.progress {
                        (known.branch, known.progress) = (branch(), progress);
                    }
                }
            }
        }
    }

    /// Picks a run and a point to mutate from, by a tournament that favours rare coverage features.
    pub(super) fn pick(&self, rng: &mut Rng) -> Option<BranchPoint> {
        let entrants = if self.features.is_empty() { 0 } else { TOURNAMENT_SIZE };
        let winner = (0..entrants).map(|_| rng.pick(&self.features)).min_by_key(|feature| feature.runs)?;
        Some(winner.branch.clone())
    }

    pub(super) fn frequencies(&self) -> Arc<SiteFrequencies> {
        self.frequencies.clone()
    }
}
