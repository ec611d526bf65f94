//! `chaos compare` and `chaos study`.

use super::args::JobsArg;
use super::parsers::{Defaulted, DefaultedParser, one_of};
use super::print::{print, store};
use crate::study::compare::{self, Estimated, Extent, Row, Table, Variant};
use crate::study::deployment::{self, Comparison, Request, SiteModel};
use crate::study::docs_report::{self, Part};
use clap::{Args, value_parser};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_common::text_file;
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// The limit of `--seeds`. More seeds would take very long, and barely narrow the confidence intervals.
const SEEDS_MAX: u64 = 100_000;
/// Maximum size of a result file.
const FILE_BYTES_MAX: u64 = 256 << 20;

const DEPLOYMENT: &str = "Your deployment";

#[derive(Args)]
pub(crate) struct CompareArgs {
    /// Simulate the site in FILE, and find its cheapest design; can be repeated
    #[arg(long, value_name = "FILE", conflicts_with_all = ["quick", "data"], help_heading = DEPLOYMENT)]
    deployment: Vec<PathBuf>,
    /// Scale the deployment to N clients; accepts a comma-separated list
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "deployment", help_heading = DEPLOYMENT)]
    clients: Vec<u64>,
    /// Only this architecture; can be repeated
    #[arg(long, value_name = "NAME", requires = "deployment", help_heading = DEPLOYMENT)]
    #[arg(value_parser = one_of(Variant::all(), Variant::name))]
    architecture: Vec<Variant>,
    /// The random seed [default: 0]
    #[arg(long, requires = "deployment", help_heading = DEPLOYMENT)]
    seed: Option<u64>,

    /// Run only the main settings
    #[arg(long, help_heading = "Size")]
    quick: bool,
    /// Runs of each combination; a deployment defaults to 5, or to 1 if it is large
    #[arg(long, value_name = "N", default_value = "8", help_heading = "Size")]
    #[arg(value_parser = DefaultedParser(value_parser!(u64)))]
    seeds: Defaulted<u64>,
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
    /// Also plot the results against --clients to FILE, as SVG
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    plot: Option<String>,
}

#[derive(Args)]
pub(crate) struct StudyArgs {
    /// Only these parts; accepts a comma-separated list
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = Part::ALL.map(|part| part.name))]
    only: Vec<String>,
    #[command(flatten)]
    jobs: JobsArg,
}

/// The results, in the format of `--json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Figures {
    Settings(Vec<Estimated<Row>>),
    Deployments(Comparison),
}

pub(crate) fn run(args: &CompareArgs) -> Result<u8, String> {
    if args.seeds.explicit().is_some_and(|seeds| seeds > SEEDS_MAX) {
        return Err(format!("--seeds must be at most {SEEDS_MAX}"));
    }
    let figures = match &args.data {
        Some(file) => read(file)?,
        None if !args.deployment.is_empty() => Figures::Deployments(simulate(args)?),
        None => Figures::Settings(measure(args)?),
    };
    let command = command_line(args);
    let (text, markdown, html) = match &figures {
        Figures::Settings(rows) => {
            let tables = compare::tables(rows);
            let legend =
                "A figure with ± or a range is a mean over seeds, with its 95 % confidence interval.\n\n";
            (Table::text(&tables) + legend, Table::markdown(&tables), Table::html(&tables, "", &command))
        }
        Figures::Deployments(comparison) => {
            (comparison.text(), comparison.markdown(), comparison.html(&command))
        }
    };
    store(args.json.as_deref(), || figures.to_lines())?;
    store(args.markdown.as_deref(), || Ok(markdown))?;
    store(args.html.as_deref(), || Ok(html))?;
    store(args.plot.as_deref(), || figures.plot())?;
    print(&text)?;
    Ok(0)
}

pub(crate) fn study(args: &StudyArgs) -> Result<u8, String> {
    let is_wanted = |part: &&Part| args.only.is_empty() || args.only.iter().any(|name| name == part.name);
    for part in Part::ALL.iter().filter(is_wanted) {
        let (bar, started) = (progress(0), std::time::Instant::now());
        bar.set_style(
            ProgressStyle::with_template("{spinner} {msg}: {pos} runs").expect("the template is well formed"),
        );
        bar.set_message(part.name);
        let result = docs_report::run(part, Path::new("."), args.jobs.count()?, &mut || bar.inc(1));
        let runs = bar.position();
        bar.finish_and_clear();
        result?;
        print(&format!("{}: {runs} runs in {} s\n", part.name, started.elapsed().as_secs()))?;
    }
    Ok(0)
}

impl Figures {
    fn plot(&self) -> Result<String, String> {
        match self {
            Figures::Settings(_) => Err("--plot needs figures of a --deployment".to_owned()),
            Figures::Deployments(comparison) => deployment::plot(&comparison.rows()),
        }
    }

    fn to_lines(&self) -> Result<String, String> {
        match self {
            Figures::Settings(rows) => compare::json_lines(rows),
            Figures::Deployments(comparison) => comparison.to_json(),
        }
    }
}

fn measure(args: &CompareArgs) -> Result<Vec<Estimated<Row>>, String> {
    let extent = if args.quick { Extent::Quick } else { Extent::Full };
    let settings = compare::settings_with_bridges(extent);
    let seeds = args.seeds.value;
    let bar = progress(settings.len() as u64 * seeds);
    let rows = compare::estimate(&settings, None, seeds, args.jobs.count()?, &mut || bar.inc(1));
    bar.finish_and_clear();
    rows
}

/// Simulates the deployments that files describe.
fn simulate(args: &CompareArgs) -> Result<Comparison, String> {
    let files = args.deployment.iter();
    let described: Vec<SiteModel> = files.map(|file| SiteModel::read(file)).collect::<Result<_, _>>()?;
    let sizes = &args.clients;
    let deployments = match sizes.is_empty() {
        true => described,
        false => {
            let scaled =
                described.iter().flat_map(|one| sizes.iter().map(|clients| one.with_clients(*clients)));
            scaled.collect::<Result<_, _>>()?
        }
    };
    let request = Request {
        deployments,
        variants: args.architecture.clone(),
        first_seed: args.seed.unwrap_or(0),
        seeds: args.seeds.explicit(),
        costs_us: None,
        jobs: args.jobs.count()?,
    };
    let bar = progress(0);
    let comparison = request.run(&mut |completed, steps| {
        bar.set_length(steps);
        bar.set_position(completed);
    });
    bar.finish_and_clear();
    comparison
}

fn progress(runs: u64) -> ProgressBar {
    let target =
        if super::is_interactive() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} runs, {eta} left");
    ProgressBar::with_draw_target(Some(runs), target).with_style(style.expect("the template is well formed"))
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
    if !args.deployment.is_empty() {
        command.extend(args.seeds.explicit().map(|seeds| format!(" --seeds {seeds}")));
        return format!("{command} --seed {}", args.seed.unwrap_or(0));
    }
    let quick = if args.quick { " --quick" } else { "" };
    format!("{command}{quick} --seeds {}", args.seeds.value)
}

fn read(file: &str) -> Result<Figures, String> {
    let text = text_file::read(Path::new(file), FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read {file}: {error}"))?;
    serde_json::from_str(&text)
        .map_err(|error| format!("{file} is not a result file of `chaos compare --json`: {error}"))
}
