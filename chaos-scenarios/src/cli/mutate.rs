//! `chaos mutate`: tests the checkers with mutated histories.

use super::UNBOUNDED_SEEDS;
use super::args::{JobsArg, family};
use super::file;
use super::print::{note, print};
use super::progress::bar;
use crate::run::engines::Engine;
use crate::run::{campaign, mutation};
use clap::{Args, value_parser};

#[derive(Args)]
pub(crate) struct MutateArgs {
    /// A scenario file in TOML; see docs/reference/scenario-files.md
    #[arg(conflicts_with_all = ["scenario", "cluster"])]
    file: Option<String>,
    /// Only this scenario [default: all single-node scenarios, in rotation]
    #[arg(long)]
    scenario: Option<String>,
    /// All cluster scenarios
    #[arg(long, conflicts_with = "scenario")]
    cluster: bool,
    /// The number of seeds; each run gets one mutant of each kind
    #[arg(long, value_name = "N", default_value_t = 200)]
    #[arg(value_parser = value_parser!(u64).range(1..=UNBOUNDED_SEEDS))]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    #[command(flatten)]
    jobs: JobsArg,
}

pub(crate) fn mutate(args: &MutateArgs) -> Result<u8, String> {
    let family = match &args.file {
        Some(path) => Some(file::family(path, Engine::Des)?),
        None => args.scenario.as_deref().map(family).transpose()?,
    };
    if let Some(family) = family.filter(|family| !family.shortcomings().is_empty()) {
        return Err(format!(
            "{} may violate invariants without a mutation, because its architecture has known limitations; \
             choose a scenario for `centralized` or `ownership`",
            family.name
        ));
    }
    let mut tasks = match args.cluster {
        true => campaign::tasks_of_cluster(args.from, args.seeds),
        false => campaign::tasks(args.from, args.seeds, family),
    };
    tasks.retain(|task| !task.regression);
    let bar = bar(tasks.len() as u64);
    let tally = mutation::run(&tasks, args.jobs.count()?, &|| {
        bar.inc(1);
        if bar.is_hidden() && bar.position().is_multiple_of(args.seeds.div_ceil(10)) {
            note(&format!("{} of {} runs", bar.position(), args.seeds));
        }
    });
    bar.finish_and_clear();
    print(&tally.to_string())?;
    Ok(if tally.has_failed_run() { super::VIOLATED } else { 0 })
}
