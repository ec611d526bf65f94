//! `chaos compare` and `chaos study`.

mod output;
#[cfg(not(madsim))]
mod real;
mod sweep;

pub(crate) use output::{OutputOptions, SweepOutputArgs};

use super::args::JobsArg;
use super::parsers::{one_of, parse_shard};
use super::print::print;
use super::progress::styled_bar;
use crate::study::docs_report::{self, StudyStep};
use crate::study::experiment::ComparedArchitecture;
use clap::{ArgGroup, Args};
use std::path::{Path, PathBuf};

const EXPERIMENT: &str = "Experiments";
const DEPLOYMENT: &str = "Your deployment";

#[derive(Args)]
#[command(group = ArgGroup::new("input").args(["files", "deployment"]))]
#[command(after_help = "Example:\n  chaos compare lab.toml --vary nodes=3,5 --vary delay=0ms,25ms \
                        --csv runs.csv --plot p99")]
pub(crate) struct CompareArgs {
    /// Measure these site files or scenario files; see docs/guide/experiments.md
    #[arg(value_name = "FILE", conflicts_with_all = ["quick", "data"], help_heading = EXPERIMENT)]
    files: Vec<PathBuf>,
    /// Try each value of a key: architecture, nodes, clusters, replicas, shards, delay, loss, election_timeout, or any
    /// key of the file, such as clients.sensor.qos; can be repeated
    #[arg(long, value_name = "KEY=A,B", requires = "input", help_heading = EXPERIMENT)]
    vary: Vec<String>,
    /// Repeat each run on real processes, or on the broker of a `chaos torture` recipe
    #[arg(long, value_name = "process|RECIPE", requires = "input", help_heading = EXPERIMENT)]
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
    #[arg(long, value_name = "I/N", value_parser = parse_shard, requires_all = ["json", "files"], conflicts_with = "deployment", help_heading = EXPERIMENT)]
    shard: Option<(usize, usize)>,
    /// For job schedulers: resume from the --json file, and exit with 0 even if runs failed
    #[arg(long, requires_all = ["json", "input"], help_heading = EXPERIMENT)]
    batch: bool,

    /// Simulate the site in FILE on each architecture, and find its cheapest design; can be repeated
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

    /// Without a file, leave out the largest clusters
    #[arg(long, help_heading = "Size")]
    quick: bool,
    /// Runs of each combination [default: 5; 8 without a file; 1 for a large --deployment]
    #[arg(long, value_name = "N", help_heading = "Size")]
    seeds: Option<u64>,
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

#[derive(Args)]
pub(crate) struct StudyArgs {
    /// Only these parts; accepts a comma-separated list
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = StudyStep::ALL.map(|part| part.name))]
    only: Vec<String>,
    #[command(flatten)]
    jobs: JobsArg,
}

pub(crate) fn run(args: &CompareArgs) -> Result<u8, String> {
    let mut output = OutputOptions::new(&args.output, args.json.as_deref(), args.markdown.as_deref())?;
    output.set_html(args.html.as_deref())?;
    match &args.data {
        Some(_) => output.merge(args.data.as_slice(), true),
        None => sweep::run(args, &output),
    }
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
