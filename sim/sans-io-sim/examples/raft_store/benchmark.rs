//! Measures how soon the search finds each bug. No failure is shrunk.

use crate::campaign::{Bug, campaign};
use rustix::time::{ClockId, clock_gettime};
use sans_io_sim::Strategy;

/// The distance between the first seeds of two trials. The guided search resets its corpus after each block
/// of seeds, so a multiple of the block size starts each trial with an empty corpus.
const SEED_STEP: u64 = 1 << 20;
const TRIALS: usize = 10;

/// The cost of one search for a bug. A trial that does not find the bug sorts last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SearchCost {
    missed: bool,
    runs: u64,
    cpu_us: u64,
}

/// Prints the number of runs from seed 0 to the first failure of each bug.
pub(crate) fn print_first_failures(runs_max: u64) {
    for (bug, name, _) in Bug::ALL {
        match campaign(Some(bug)).first_failing_seed(0..runs_max) {
            Some(seed) => println!("{name} {}", seed + 1),
            None => println!("{name} not found in {runs_max} runs"),
        }
    }
}

/// Prints a Markdown table that compares the strategies. Each trial ends after `runs_max` runs.
pub(crate) fn print_table(runs_max: u64) {
    println!("| bug | blind: found | runs | CPU ms | guided: found | runs | CPU ms | most runs |");
    println!("|---|---:|---:|---:|---:|---:|---:|---:|");
    for (bug, name, _) in Bug::ALL {
        let [blind, guided] =
            [Strategy::Blind, Strategy::Guided].map(|strategy| trials(bug, strategy, runs_max));
        let worst = guided.iter().max().expect("there are trials");
        let most = format!("{}{}", if worst.missed { ">" } else { "" }, worst.runs);
        println!("| {name} | {} | {} | {most} |", cells(&blind), cells(&guided));
    }
}

fn trials(bug: Bug, strategy: Strategy, runs_max: u64) -> [SearchCost; TRIALS] {
    let campaign = campaign(Some(bug)).strategy(strategy).threads(1);
    std::array::from_fn(|trial| {
        let (first, start_us) = (trial as u64 * SEED_STEP, process_cpu_us());
        let seed = campaign.first_failing_seed(first..first.saturating_add(runs_max));
        let runs = seed.map_or(runs_max, |seed| seed - first + 1);
        SearchCost { missed: seed.is_none(), runs, cpu_us: process_cpu_us() - start_us }
    })
}

/// The number of successful trials, the median runs and the median CPU time.
fn cells(trials: &[SearchCost; TRIALS]) -> String {
    let median = |cost: fn(&SearchCost) -> u64, unit: u64| {
        let mut costs = trials.map(|trial| (trial.missed, cost(&trial)));
        costs.sort_unstable();
        let [(_, low), (missed, high)] = [costs[TRIALS / 2 - 1], costs[TRIALS / 2]];
        format!("{}{}", if missed { ">" } else { "" }, (low + high).div_ceil(2 * unit))
    };
    let found = trials.iter().filter(|trial| !trial.missed).count();
    format!("{found} | {} | {}", median(|trial| trial.runs, 1), median(|trial| trial.cpu_us, 1_000))
}

fn process_cpu_us() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    (time.tv_sec * 1_000_000 + time.tv_nsec / 1_000).unsigned_abs()
}
