//! `chaos compare`.

use super::print::print;
use chaos_scenarios::compare::{self, Chart, Extent, Row};
use chaos_scenarios::deployment::{self, Deployment};
use clap::ArgMatches;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The results, in the format of `--json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Figures {
    Settings(Vec<Row>),
    Deployments(Vec<deployment::Row>),
}

pub(crate) fn run(options: &ArgMatches) -> Result<u8, String> {
    let figures = match options.get_one::<String>("data") {
        Some(file) => read(file)?,
        None if options.contains_id("deployment") => Figures::Deployments(simulate(options)?),
        None => Figures::Settings(measure(options)?),
    };
    let store = |option: &str, text: &dyn Fn() -> Result<String, String>| match options
        .get_one::<String>(option)
    {
        Some(file) => std::fs::write(file, text()?).map_err(|error| format!("cannot write {file}: {error}")),
        None => Ok(()),
    };
    let charts = figures.charts();
    store("json", &|| figures.to_lines())?;
    store("markdown", &|| Ok(compare::markdown(&charts)))?;
    store("html", &|| Ok(compare::page(&charts, &command_line(options))))?;
    store("plot", &|| figures.plot())?;
    let text = compare::table(&charts);
    print(&text)?;
    Ok(0)
}

impl Figures {
    fn charts(&self) -> Vec<Chart> {
        match self {
            Figures::Settings(rows) => compare::charts(rows),
            Figures::Deployments(rows) => deployment::charts(rows),
        }
    }

    fn plot(&self) -> Result<String, String> {
        match self {
            Figures::Settings(_) => Err("--plot needs figures of a --deployment".to_owned()),
            Figures::Deployments(rows) => deployment::plot(rows),
        }
    }

    fn to_lines(&self) -> Result<String, String> {
        match self {
            Figures::Settings(rows) => to_lines(rows),
            Figures::Deployments(rows) => to_lines(rows),
        }
    }
}

fn measure(options: &ArgMatches) -> Result<Vec<Row>, String> {
    let extent = if options.get_flag("quick") { Extent::Quick } else { Extent::Full };
    let settings = compare::settings(extent);
    let seeds = options.get_one::<u64>("seeds").copied().unwrap_or(0);
    let bar = progress(settings.len() as u64 * seeds);
    let rows = compare::compare(&settings, seeds, super::jobs(options)?, || bar.inc(1));
    bar.finish_and_clear();
    Ok(rows)
}

/// Simulates the deployments that files describe.
fn simulate(options: &ArgMatches) -> Result<Vec<deployment::Row>, String> {
    let files = options.get_many::<PathBuf>("deployment").into_iter().flatten();
    let described: Vec<Deployment> = files.map(|file| Deployment::read(file)).collect::<Result<_, _>>()?;
    let sizes: Vec<u64> = options.get_many("clients").into_iter().flatten().copied().collect();
    let deployments = match sizes.is_empty() {
        true => described,
        false => {
            let scaled =
                described.iter().flat_map(|one| sizes.iter().map(|clients| one.with_clients(*clients)));
            scaled.collect::<Result<_, _>>()?
        }
    };
    let names: Vec<&String> = options.get_many("architecture").into_iter().flatten().collect();
    let architectures = deployment::architectures(names.iter().map(|name| name.as_str()))?;
    let seed = options.get_one::<u64>("seed").copied().unwrap_or(0);
    let bar = progress((deployments.len() * architectures.len()) as u64);
    bar.tick();
    let rows = deployment::compare(&deployments, &architectures, seed, super::jobs(options)?, || bar.inc(1));
    bar.finish_and_clear();
    rows
}

fn progress(runs: u64) -> ProgressBar {
    let target =
        if super::is_interactive() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} runs, {eta} left");
    ProgressBar::with_draw_target(Some(runs), target).with_style(style.expect("the template is well formed"))
}

/// The command line that produced the results, without its output options.
fn command_line(options: &ArgMatches) -> String {
    if let Some(file) = options.get_one::<String>("data") {
        return format!("chaos compare --data {file}");
    }
    let mut command = "chaos compare".to_owned();
    let list = |option: &str| options.get_raw(option).into_iter().flatten();
    for option in ["deployment", "clients", "architecture"] {
        for value in list(option) {
            command.push_str(&format!(" --{option} {}", value.to_string_lossy()));
        }
    }
    if options.contains_id("deployment") {
        return format!("{command} --seed {}", options.get_one::<u64>("seed").copied().unwrap_or(0));
    }
    let quick = if options.get_flag("quick") { " --quick" } else { "" };
    format!("{command}{quick} --seeds {}", options.get_one::<u64>("seeds").copied().unwrap_or(0))
}

/// Writes one row per line, so that a diff shows which row changed.
fn to_lines<R: Serialize>(rows: &[R]) -> Result<String, String> {
    let lines: Result<Vec<String>, _> = rows.iter().map(serde_json::to_string).collect();
    let lines = lines.map_err(|error| error.to_string())?;
    Ok(format!("[\n{}\n]\n", lines.join(",\n")))
}

fn read(file: &str) -> Result<Figures, String> {
    let text = std::fs::read_to_string(file).map_err(|error| format!("cannot read {file}: {error}"))?;
    serde_json::from_str(&text)
        .map_err(|error| format!("{file} is not a result file of `chaos compare --json`: {error}"))
}
