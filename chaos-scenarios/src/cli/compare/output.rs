//! The table and the files that `chaos compare` and `chaos merge` make from the results of a sweep.

use crate::cli::print::{note, print, store};
use crate::run::campaign::result_file::Provenance;
use crate::study::experiment::plot::AxisScale;
use crate::study::experiment::{Breakdown, Metric};
use crate::study::sweep::{SweepResults, metric_named};
use clap::Args;
use quorate_common::escape::shell_word;
use std::collections::BTreeSet;
use std::path::Path;

/// The panels of a plot that names no metric, and those of `timeline`.
const OVERVIEW: [Metric; 4] =
    [Metric::PeakPacketsPerS, Metric::P99Ms, Metric::FrameKbPerS, Metric::UndeliveredPercent];
const TIMELINE: [Metric; 2] = [Metric::DeliveredPerS, Metric::MissingReadings];

#[derive(Args)]
pub(crate) struct SweepOutputArgs {
    /// Also write each run of an experiment to FILE, as CSV
    #[arg(long, value_name = "FILE")]
    csv: Option<String>,
    /// Also write the traffic of each link between sites to FILE, as CSV
    #[arg(long, value_name = "FILE")]
    links: Option<String>,
    /// Also draw the sites and the load of their links to FILE, as SVG
    #[arg(long, value_name = "FILE")]
    map: Option<String>,
    /// Also plot METRIC, the `distribution` of the latency or the `timeline` of the run, to METRIC.svg or FILE; can be
    /// repeated. With only FILE.svg, plot the load, the latency and the loss
    #[arg(long, value_name = "METRIC[=FILE]")]
    plot: Vec<String>,
    /// Give an experiment's plots a logarithmic y axis
    #[arg(long, requires = "plot")]
    log: bool,
    /// The metrics in an experiment's table; accepts a comma-separated list
    #[arg(long, value_name = "METRIC", value_delimiter = ',', value_parser = metric_named)]
    metric: Vec<Metric>,
    /// Divide the table, the CSV file and the plots of metrics into parts
    #[arg(long, value_name = "PART")]
    by: Option<Breakdown>,
}

impl SweepOutputArgs {
    /// Whether an option is set that needs a sweep.
    pub(crate) fn needs_sweep(&self) -> bool {
        self.csv.is_some()
            || self.by.is_some()
            || !self.metric.is_empty()
            || !self.plot.is_empty()
            || self.needs_links()
    }

    /// Whether the runs must keep the load of each link.
    pub(super) fn needs_links(&self) -> bool {
        self.links.is_some() || self.map.is_some()
    }
}

/// Validated output options.
pub(crate) struct OutputOptions<'a> {
    args: &'a SweepOutputArgs,
    json: Option<&'a str>,
    markdown: Option<&'a str>,
    html: Option<&'a str>,
    plots: Vec<PlotRequest>,
}

struct PlotRequest {
    metrics: Vec<Metric>,
    by: Option<Breakdown>,
    file: String,
}

impl PlotRequest {
    fn parse(text: &str, by: Option<Breakdown>) -> Result<Self, String> {
        let (name, file) = match text.split_once('=') {
            Some((name, file)) => (name, file.to_owned()),
            None if text.contains(['.', '/']) => ("", text.to_owned()),
            None => (text, format!("{text}.svg")),
        };
        check_svg("--plot", &file)?;
        let (metrics, by) = match name {
            "" => (OVERVIEW.to_vec(), by),
            "distribution" => (vec![Metric::LatencyMs], Some(Breakdown::Percentile)),
            "timeline" => (TIMELINE.to_vec(), Some(Breakdown::Second)),
            _ => (vec![metric_named(name).map_err(|error| format!("--plot METRIC[=FILE]: {error}"))?], by),
        };
        Ok(PlotRequest { metrics, by, file })
    }
}

impl<'a> OutputOptions<'a> {
    pub(crate) fn new(
        args: &'a SweepOutputArgs,
        json: Option<&'a str>,
        markdown: Option<&'a str>,
    ) -> Result<Self, String> {
        let plots =
            args.plot.iter().map(|text| PlotRequest::parse(text, args.by)).collect::<Result<_, _>>()?;
        args.map.iter().try_for_each(|file| check_svg("--map", file))?;
        let output = OutputOptions { args, json, markdown, html: None, plots };
        output.check_files()?;
        Ok(output)
    }

    pub(super) fn set_html(&mut self, file: Option<&'a str>) -> Result<(), String> {
        self.html = file;
        self.check_files()
    }

    fn check_files(&self) -> Result<(), String> {
        for (index, file) in self.files().enumerate() {
            check_writable(file)?;
            if self.files().take(index).any(|earlier| earlier == file) {
                return Err(format!("two options write {file}; give each its own file"));
            }
        }
        Ok(())
    }

    /// Whether the table or a plot is asked to show `metric`.
    pub(super) fn shows(&self, metric: Metric) -> bool {
        self.args.metric.contains(&metric) || self.plots.iter().any(|plot| plot.metrics.contains(&metric))
    }

    /// The breakdowns that the runs must keep.
    pub(super) fn breakdowns(&self) -> Vec<Breakdown> {
        Vec::from_iter(BTreeSet::from_iter(self.plots.iter().filter_map(|plot| plot.by).chain(self.args.by)))
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        let plots = self.plots.iter().map(|plot| plot.file.as_str());
        let SweepOutputArgs { csv, links, map, .. } = self.args;
        [self.json, self.markdown, self.html, csv.as_deref(), links.as_deref(), map.as_deref()]
            .into_iter()
            .flatten()
            .chain(plots)
    }

    /// Verifies and reports the result files of a sweep's parts.
    pub(crate) fn merge(&self, files: &[String], partial: bool) -> Result<u8, String> {
        let (results, origin) = SweepResults::merge(files, partial)?;
        self.report(&results, origin.provenance.as_ref(), &origin.notes)
    }

    /// Prints the table and writes all files, even if one of them fails. Returns the exit status.
    pub(super) fn report(
        &self,
        results: &SweepResults,
        provenance: Option<&Provenance>,
        notes: &[String],
    ) -> Result<u8, String> {
        let mut outcomes = vec![provenance.map_or(Ok(()), |provenance| self.save(results, provenance))];
        let split = |by: Option<Breakdown>| by.map_or_else(|| Ok(results.clone()), |by| results.split(by));
        // The runs are reported even if they have no parts.
        let shown = split(self.args.by).inspect_err(|error| outcomes.push(Err(error.clone())));
        let (shown, chosen) = (shown.as_ref().unwrap_or(results), &self.args.metric);
        let notes = String::from_iter(notes.iter().map(|note| format!("{note}\n")));
        let command = Vec::from_iter(std::env::args().skip(1).map(|word| shell_word(&word))).join(" ");
        outcomes.extend([
            store(self.args.csv.as_deref(), || shown.csv()),
            store(self.args.links.as_deref(), || results.links_csv()),
            store(self.args.map.as_deref(), || results.map()),
            store(self.markdown, || Ok(shown.markdown(chosen) + &notes)),
            store(self.html, || Ok(shown.html(chosen, &format!("chaos {command}")))),
            print(&(shown.text(chosen) + &notes)),
        ]);
        let scale = if self.args.log { AxisScale::Logarithmic } else { AxisScale::Linear };
        outcomes.extend(
            self.plots.iter().map(|it| store(Some(&it.file), || split(it.by)?.plot(&it.metrics, scale))),
        );
        let errors: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
        if !errors.is_empty() {
            return Err(errors.join("\n"));
        }
        if self.files().next().is_some() {
            note(&format!("wrote {}", self.files().collect::<Vec<_>>().join(", ")));
        }
        Ok(if results.failures() > 0 { crate::cli::CRASHED } else { 0 })
    }

    /// Writes the `--json` file. A regular file is replaced atomically, because `--batch` resumes from it.
    pub(super) fn save(&self, results: &SweepResults, provenance: &Provenance) -> Result<(), String> {
        let Some(file) = self.json else { return Ok(()) };
        if std::fs::symlink_metadata(file).is_ok_and(|metadata| !metadata.is_file()) {
            return store(self.json, || results.to_json(provenance));
        }
        let temporary = format!("{file}.tmp");
        store(Some(&temporary), || results.to_json(provenance))?;
        let synced = std::fs::File::open(&temporary).and_then(|written| written.sync_all());
        synced
            .and_then(|()| std::fs::rename(&temporary, file))
            .map_err(|error| format!("cannot write {file}: {error}"))
    }
}

fn check_svg(option: &str, file: &str) -> Result<(), String> {
    match Path::new(file).extension().is_some_and(|extension| !extension.eq_ignore_ascii_case("svg")) {
        true => Err(format!("{option} writes SVG, so {file} must end in .svg")),
        false => Ok(()),
    }
}

/// Fails if `file` could not be written after the runs. Changes nothing.
fn check_writable(file: &str) -> Result<(), String> {
    let path = Path::new(".").join(file);
    if path.is_dir() {
        return Err(format!("cannot write '{file}': it is a directory"));
    }
    let existing = path.parent().filter(|_| !path.exists()).unwrap_or(&path);
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK)
        .map_err(|error| format!("cannot write {file}: {error}"))
}
