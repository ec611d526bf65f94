//! `chaos compare` and `chaos study`.

mod output;
#[cfg(not(madsim))]
mod real;
mod sweep;

pub(crate) use output::{OutputOptions, SweepOutputArgs};

use super::args::JobsArg;
use super::parsers::{MaybeDefault, MaybeDefaultParser, one_of, parse_shard};
use super::print::{print, store};
use super::progress::{runs_bar, styled_bar};
use crate::study::compare::{
    self, ComparedArchitecture, ComparisonRow, ComparisonScope, EstimatedRow, Table,
};
use crate::study::deployment::{self, ComparisonOptions, ComparisonResults, Deployment};
use crate::study::docs_report::{self, StudyStep};
use crate::study::experiment::{CpuCosts, calibrated_costs, read_costs};
use crate::study::sweep::SweepResults;
use clap::{ArgGroup, Args, value_parser};
use quorate_common::text_file;
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// The limit of `--seeds`. More seeds would take very long, and barely narrow the confidence intervals.
const SEEDS_MAX: u64 = 100_000;
/// Maximum size of a result file.
const FILE_BYTES_MAX: u64 = 256 << 20;

const EXPERIMENT: &str = "Experiments";
const DEPLOYMENT: &str = "Your deployment";

#[derive(Args)]
#[command(group = ArgGroup::new("input").args(["files", "deployment"]))]
#[command(after_help = "Example:\n  chaos compare lab.toml --vary nodes=3,5 --vary delay=0ms,25ms \
                        --csv runs.csv --plot p99")]
pub(crate) struct CompareArgs {
    /// Measure these site files or scenario files; see docs/guide/experiments.md
    #[arg(value_name = "FILE", conflicts_with_all = ["quick", "data", "html"], help_heading = EXPERIMENT)]
    files: Vec<PathBuf>,
    /// Try each value of a key: architecture, nodes, replicas, shards, delay, loss, election_timeout, or any
    /// key of the file, such as clients.sensor.qos; can be repeated
    #[arg(long, value_name = "KEY=A,B", help_heading = EXPERIMENT)]
    vary: Vec<String>,
    /// Repeat each run on real processes, or on the broker of a `chaos torture` recipe
    #[arg(long, value_name = "process|RECIPE", help_heading = EXPERIMENT)]
    on: Option<String>,
    /// The broker executable for --on [default: `quorate` next to `chaos`]
    #[arg(long, value_name = "PATH", requires = "on", help_heading = EXPERIMENT)]
    quorate: Option<PathBuf>,
    /// With --on, inject faults into a running cluster without asking
    #[arg(long, requires = "on", help_heading = EXPERIMENT)]
    yes: bool,
    /// Also saturate each cluster, with a tenth of a core for each node
    #[arg(long, requires = "files", conflicts_with_all = ["deployment", "quick", "data"], help_heading = EXPERIMENT)]
    capacity: bool,
    /// Simulate the hardware in FILE, which `chaos fit` wrote
    #[arg(long, value_name = "FILE", requires = "input", help_heading = EXPERIMENT)]
    costs: Option<PathBuf>,
    /// Run one of N equal parts; `chaos merge` combines their --json files
    #[arg(long, value_name = "I/N", value_parser = parse_shard, requires = "json", help_heading = EXPERIMENT)]
    shard: Option<(usize, usize)>,
    /// For job schedulers: resume from the --json file, and exit with 0 even if runs failed
    #[arg(long, requires = "json", help_heading = EXPERIMENT)]
    batch: bool,

    /// Simulate the site in FILE, and find its cheapest design; can be repeated
    #[arg(long, value_name = "FILE", conflicts_with_all = ["quick", "data"], help_heading = DEPLOYMENT)]
    deployment: Vec<PathBuf>,
    /// Scale the deployment to N clients; accepts a comma-separated list
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "input", help_heading = DEPLOYMENT)]
    clients: Vec<u64>,
    /// Only this architecture; can be repeated
    #[arg(long, value_name = "NAME", requires = "input", help_heading = DEPLOYMENT)]
    #[arg(value_parser = one_of(ComparedArchitecture::all(), ComparedArchitecture::name))]
    architecture: Vec<ComparedArchitecture>,
    /// The first seed [default: 0]
    #[arg(long, requires = "input", help_heading = DEPLOYMENT)]
    seed: Option<u64>,

    /// Run only the main settings
    #[arg(long, help_heading = "Size")]
    quick: bool,
    /// Runs of each combination; a file defaults to 5, and a large deployment to 1
    #[arg(long, value_name = "N", default_value = "8", help_heading = "Size")]
    #[arg(value_parser = MaybeDefaultParser(value_parser!(u64)))]
    seeds: MaybeDefault<u64>,
    #[command(flatten, next_help_heading = "Size")]
    jobs: JobsArg,

    /// Read the results from FILE, written by --json, instead of measuring
    #[arg(long, value_name = "FILE", conflicts_with_all = ["quick", "json"], help_heading = "Results")]
    data: Option<String>,
    /// Also write the figures to FILE
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    json: Option<String>,
    /// Also write the tables to FILE, as Markdown
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    markdown: Option<String>,
    /// Also write an HTML page with charts to FILE
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    html: Option<String>,
    #[command(flatten, next_help_heading = "Results")]
    output: SweepOutputArgs,
}

impl CompareArgs {
    fn read_costs(&self) -> Result<CpuCosts, String> {
        self.costs.as_deref().map_or_else(|| Ok(calibrated_costs()), read_costs)
    }
}

#[derive(Args)]
pub(crate) struct StudyArgs {
    /// Only these parts; accepts a comma-separated list
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = StudyStep::ALL.map(|part| part.name))]
    only: Vec<String>,
    #[command(flatten)]
    jobs: JobsArg,
}

/// The results, in the format of `--json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum ComparisonJson {
    Settings(Vec<EstimatedRow<ComparisonRow>>),
    Deployments(ComparisonResults),
}

pub(crate) fn run(args: &CompareArgs) -> Result<u8, String> {
    if args.seeds.explicit().is_some_and(|seeds| seeds > SEEDS_MAX) {
        return Err(format!("--seeds must be at most {SEEDS_MAX}"));
    }
    if !args.files.is_empty() {
        return sweep::run(args);
    }
    if !args.vary.is_empty() || args.on.is_some() || args.shard.is_some() || args.batch {
        return Err("--vary, --on, --shard and --batch need an experiment: `chaos compare FILE`".to_owned());
    }
    if args.data.as_deref().is_some_and(SweepResults::is_stored_in) {
        if args.html.is_some() {
            return Err("an experiment has no HTML page; use --plot or --markdown".to_owned());
        }
        return OutputOptions::new(&args.output, None, args.markdown.as_deref())?
            .merge(args.data.as_slice(), true);
    }
    if args.output.needs_sweep(1) {
        return Err(
            "--csv, --links, --map, --metric, --log and a second --plot need `chaos compare FILE`".to_owned()
        );
    }
    let plot = args.output.plot.first().map(String::as_str);
    if plot.is_some() && args.data.is_none() && args.deployment.is_empty() {
        return Err("--plot needs a FILE or a --deployment".to_owned());
    }
    let files = [args.json.as_deref(), args.markdown.as_deref(), args.html.as_deref(), plot];
    files.into_iter().flatten().try_for_each(output::check_writable)?;
    let figures = match &args.data {
        Some(file) => read(file)?,
        None if !args.deployment.is_empty() => ComparisonJson::Deployments(simulate(args)?),
        None => ComparisonJson::Settings(measure(args)?),
    };
    let command = command_line(args);
    let (text, markdown, html) = match &figures {
        ComparisonJson::Settings(rows) => {
            let tables = compare::tables(rows);
            let legend =
                "A figure with ± or a range is a mean over seeds, with its 95 % confidence interval.\n\n";
            (Table::text(&tables) + legend, Table::markdown(&tables), Table::html(&tables, "", &command))
        }
        ComparisonJson::Deployments(comparison) => {
            (comparison.text(), comparison.markdown(), comparison.html(&command))
        }
    };
    store(args.json.as_deref(), || figures.to_lines())?;
    store(args.markdown.as_deref(), || Ok(markdown))?;
    store(args.html.as_deref(), || Ok(html))?;
    store(plot, || figures.plot())?;
    print(&text)?;
    Ok(0)
}

pub(crate) fn study(args: &StudyArgs) -> Result<u8, String> {
    let is_wanted =
        |part: &&StudyStep| args.only.is_empty() || args.only.iter().any(|name| name == part.name);
    for part in StudyStep::ALL.iter().filter(is_wanted) {
        let (bar, started) = (styled_bar(0, "{spinner} {msg}: {pos} runs"), std::time::Instant::now());
        bar.set_message(part.name);
        let result = docs_report::run(part, Path::new("."), args.jobs.count()?, &mut || bar.inc(1));
        let runs = bar.position();
        bar.finish_and_clear();
        result?;
        print(&format!("{}: {runs} runs in {} s\n", part.name, started.elapsed().as_secs()))?;
    }
    Ok(0)
}

impl ComparisonJson {
    fn plot(&self) -> Result<String, String> {
        match self {
            ComparisonJson::Settings(_) => Err("--plot needs figures of a --deployment".to_owned()),
            ComparisonJson::Deployments(comparison) => comparison.plot(),
        }
    }

    fn to_lines(&self) -> Result<String, String> {
        match self {
            ComparisonJson::Settings(rows) => compare::json_lines(rows),
            ComparisonJson::Deployments(comparison) => comparison.to_json(),
        }
    }
}

fn measure(args: &CompareArgs) -> Result<Vec<EstimatedRow<ComparisonRow>>, String> {
    let extent = if args.quick { ComparisonScope::Quick } else { ComparisonScope::Full };
    let settings = compare::settings(extent);
    let seeds = args.seeds.value;
    let bar = runs_bar(settings.len() as u64 * seeds);
    let rows = compare::estimate(&settings, None, seeds, args.jobs.count()?, &mut || bar.inc(1));
    bar.finish_and_clear();
    rows
}

/// Simulates the deployments that files describe.
fn simulate(args: &CompareArgs) -> Result<ComparisonResults, String> {
    let files = args.deployment.iter();
    let described: Vec<Deployment> = files.map(|file| Deployment::read(file)).collect::<Result<_, _>>()?;
    let sizes = &args.clients;
    let deployments: Vec<Deployment> = match sizes.is_empty() {
        true => described,
        false => {
            let scaled =
                described.iter().flat_map(|one| sizes.iter().map(|clients| one.with_clients(*clients)));
            scaled.collect::<Result<_, _>>()?
        }
    };
    if !args.output.plot.is_empty() {
        deployment::plotted_sizes(deployments.iter().map(|it| (&*it.name, it.size())))?;
    }
    let request = ComparisonOptions {
        deployments,
        variants: args.architecture.clone(),
        first_seed: args.seed.unwrap_or(0),
        seeds: args.seeds.explicit(),
        costs_us: Some(args.read_costs()?),
        jobs: args.jobs.count()?,
    };
    let bar = runs_bar(0);
    let comparison = request.run(&mut |completed, steps| {
        bar.set_length(steps);
        bar.set_position(completed);
    });
    bar.finish_and_clear();
    comparison
}

/// The command line that produced the results, without its output options.
fn command_line(args: &CompareArgs) -> String {
    if let Some(file) = &args.data {
        return format!("chaos compare --data {file}");
    }
    let mut command = "chaos compare".to_owned();
    command.extend(args.deployment.iter().map(|file| format!(" --deployment {}", file.display())));
    command.extend(args.clients.iter().map(|clients| format!(" --clients {clients}")));
    command.extend(args.architecture.iter().map(|variant| format!(" --architecture {}", variant.name())));
    command.extend(args.costs.iter().map(|file| format!(" --costs {}", file.display())));
    if !args.deployment.is_empty() {
        command.extend(args.seeds.explicit().map(|seeds| format!(" --seeds {seeds}")));
        return format!("{command} --seed {}", args.seed.unwrap_or(0));
    }
    let quick = if args.quick { " --quick" } else { "" };
    format!("{command}{quick} --seeds {}", args.seeds.value)
}

fn read(file: &str) -> Result<ComparisonJson, String> {
    let text = text_file::read(Path::new(file), FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read {file}: {error}"))?;
    serde_json::from_str(&text)
        .map_err(|error| format!("{file} is not a result file of `chaos compare --json`: {error}"))
}
