//! `chaos torture`.

mod attach;

use super::args::family;
use super::file;
use super::print::{print, store};
use super::progress::runs_bar;
use crate::check::trial::TrialOutcome;
use crate::generate::families::ScenarioFamily;
use crate::run::engines::Engine;
use crate::run::engines::torture::attach::Cluster;
use crate::run::engines::torture::report::{self, BrokerUnderTest, ReportedRun, plain_lines};
use crate::run::engines::torture::{Recipe, torture as attempt, turn};
use clap::Args;
use sans_io_sim::search::in_order;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The default number of concurrent runs, which are mostly idle.
const JOBS: usize = 6;

#[derive(Args)]
pub(crate) struct TortureArgs {
    /// A built-in recipe (mosquitto, mosquitto-careful, nats-cluster, quorate-cluster, rabbitmq-cluster,
    /// rmqtt, rmqtt-cluster, rmqtt-cluster-store, rumqttd), or a recipe file
    recipe: String,
    /// Only this scenario or file [default: all that apply to the broker, in rotation]
    #[arg(long, value_name = "SCENARIO|FILE")]
    scenario: Option<String>,
    /// The number of seeds; each runs with and without its faults. On a running cluster, only failed seeds
    /// run without
    #[arg(long, value_name = "N", default_value_t = 16)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    /// Concurrent runs [default: 6; always 1 on a running cluster]
    #[arg(long, value_name = "J")]
    jobs: Option<u64>,
    /// Inject faults into a running cluster without asking
    #[arg(long)]
    yes: bool,
    /// Also write the report to FILE
    #[arg(long, value_name = "FILE")]
    markdown: Option<String>,
    /// Also write the history of each run to a file in DIR
    #[arg(long, value_name = "DIR")]
    histories: Option<String>,
}

pub(crate) fn torture(args: &TortureArgs) -> Result<u8, String> {
    let file = &args.recipe;
    let (from, seeds) = (args.from, args.seeds);
    let jobs = args.jobs.map_or(JOBS, |jobs| usize::try_from(jobs).unwrap_or(JOBS)).max(1);
    let family = match &args.scenario {
        // The recipe decides which parts of the file can run.
        Some(path) if file::is_path(path) => Some(file::family(path, Engine::Des)?),
        Some(name) => Some(family(name)?),
        None => None,
    };
    if let Some(cluster) = Cluster::load(Path::new(file)).map_err(|error| plain_lines(&error))? {
        let seeds = from..from.saturating_add(seeds);
        return attach::torture(args, file, &cluster, family, seeds).map_err(|error| plain_lines(&error));
    }
    let recipe = Recipe::load(Path::new(file))?;
    // Each seed twice: with its faults, and without any.
    let runs: Vec<(&'static ScenarioFamily, u64, bool)> = (from..from.saturating_add(seeds))
        .flat_map(|seed| {
            [true, false].map(|faults| (family.unwrap_or_else(|| turn(&recipe, seed)), seed, faults))
        })
        .collect();
    let bar = runs_bar(runs.len() as u64);
    // An error stops all runs: it would occur in each of them, or a signal has interrupted the command.
    let has_error = AtomicBool::new(false);
    let perform = |&(family, seed, faults): &(&'static ScenarioFamily, u64, bool)| {
        let trial = attempt(&recipe, family, seed, faults);
        has_error.fetch_or(trial.is_err(), Ordering::Relaxed);
        (seed, faults, trial)
    };
    let goes_on = || !has_error.load(Ordering::Relaxed);
    let trials =
        Vec::from_iter(in_order(&runs, jobs, perform, goes_on, |_| false, |_| bar.inc(1)).into_values());
    bar.finish_and_clear();
    let (name, about, version) = (&recipe.name, &recipe.about, recipe.version());
    finish(args, &BrokerUnderTest { file, name, about, version, has_all_baselines: true }, &trials)
}

/// Writes the histories and the report, and returns the exit status.
fn finish(args: &TortureArgs, subject: &BrokerUnderTest<'_>, trials: &[ReportedRun]) -> Result<u8, String> {
    // One output that fails must not cost the others, because the runs cannot be repeated exactly.
    let stored = args.histories.as_ref().map_or(Ok(()), |folder| {
        report::store_histories(Path::new(folder), trials)
            .map_err(|error| format!("cannot write to {folder}: {error}"))
    });
    let text = plain_lines(&report::markdown(subject, trials)?);
    let written = store(args.markdown.as_deref(), || Ok(text.clone()));
    stored.and(written).and(print(&text))?;
    let worst = trials.iter().filter(|(_, faults, _)| *faults).filter_map(|(.., trial)| trial.as_ref().ok());
    Ok(super::status(worst.map(|attempt| attempt.trial.ending()).min().unwrap_or(TrialOutcome::Holds)))
}
