//! The table and the files that `chaos compare` and `chaos merge` make from the results of a sweep.

use crate::cli::print::{note, print, store};
use crate::run::campaign::result_file::Provenance;
use crate::study::experiment::Metric;
use crate::study::experiment::plot::AxisScale;
use crate::study::sweep::{SweepResults, metric_named};
use clap::Args;
use std::path::Path;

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
    /// Also plot METRIC to METRIC.svg or FILE; can be repeated. With `compare --deployment`, give only FILE
    #[arg(long, value_name = "METRIC[=FILE]")]
    pub(super) plot: Vec<String>,
    /// Give an experiment's plots a logarithmic y axis
    #[arg(long, requires = "plot")]
    log: bool,
    /// The metrics in an experiment's table; accepts a comma-separated list
    #[arg(long, value_name = "METRIC", value_delimiter = ',', value_parser = metric_named)]
    metric: Vec<Metric>,
}

impl SweepOutputArgs {
    /// Whether an option is set that needs a sweep, given that other results allow `plots_max` plots.
    pub(crate) fn needs_sweep(&self, plots_max: usize) -> bool {
        self.csv.is_some()
            || self.log
            || !self.metric.is_empty()
            || self.plot.len() > plots_max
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
    plots: Vec<(Metric, String)>,
}

impl<'a> OutputOptions<'a> {
    pub(crate) fn new(
        args: &'a SweepOutputArgs,
        json: Option<&'a str>,
        markdown: Option<&'a str>,
    ) -> Result<Self, String> {
        let mut plots = Vec::new();
        for plot in &args.plot {
            let default = format!("{plot}.svg");
            let (metric, file) = plot.split_once('=').unwrap_or((plot, &default));
            let metric = metric_named(metric).map_err(|error| format!("--plot METRIC[=FILE]: {error}"))?;
            check_svg("--plot", file)?;
            plots.push((metric, file.to_owned()));
        }
        args.map.iter().try_for_each(|file| check_svg("--map", file))?;
        let output = OutputOptions { args, json, markdown, plots };
        for (index, file) in output.files().enumerate() {
            check_writable(file)?;
            if output.files().take(index).any(|earlier| earlier == file) {
                return Err(format!("two options write {file}; give each its own file"));
            }
        }
        Ok(output)
    }

    /// Whether the table or a plot is asked to show `metric`.
    pub(super) fn shows(&self, metric: Metric) -> bool {
        self.args.metric.contains(&metric) || self.plots.iter().any(|(plotted, _)| *plotted == metric)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        let plots = self.plots.iter().map(|(_, file)| file.as_str());
        let SweepOutputArgs { csv, links, map, .. } = self.args;
        [self.json, self.markdown, csv.as_deref(), links.as_deref(), map.as_deref()]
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
        let table = results.table(&self.args.metric);
        let legend = notes.iter().fold(results.legend(&self.args.metric), |text, note| text + note + "\n");
        let mut outcomes = vec![
            provenance.map_or(Ok(()), |provenance| self.save(results, provenance)),
            store(self.args.csv.as_deref(), || results.csv()),
            store(self.args.links.as_deref(), || results.links_csv()),
            store(self.args.map.as_deref(), || results.map()),
            store(self.markdown, || Ok(format!("{}\n{legend}", table.markdown()))),
            print(&format!("{}\n{legend}", table.text())),
        ];
        let scale = if self.args.log { AxisScale::Logarithmic } else { AxisScale::Linear };
        outcomes.extend(
            self.plots.iter().map(|(metric, file)| store(Some(file), || results.plot(*metric, scale))),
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
pub(super) fn check_writable(file: &str) -> Result<(), String> {
    let path = Path::new(".").join(file);
    if path.is_dir() {
        return Err(format!("cannot write '{file}': it is a directory"));
    }
    let existing = path.parent().filter(|_| !path.exists()).unwrap_or(&path);
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK)
        .map_err(|error| format!("cannot write {file}: {error}"))
}
