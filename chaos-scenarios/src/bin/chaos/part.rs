//! The share of a campaign that one `chaos run --shard I/N` executes: its number, manifest and checkpoints.

use super::print::note;
use chaos_scenarios::check::trial::Trial;
use chaos_scenarios::run::campaign::checkpoints::{Checkpoints, PIECE_RUNS, Resumed};
use chaos_scenarios::run::campaign::manifest::{Manifest, Part, SEEDED_BUG_KEY, ScenarioFile, hash_file};
use chaos_scenarios::run::campaign::result_file::Provenance;
use chaos_scenarios::run::campaign::{Summary, Task};
use clap::ArgMatches;
use indicatif::ProgressBar;
use std::path::Path;

/// The options of `chaos run` that may differ between the parts of a campaign. Every other option
/// is a parameter of the campaign.
const LOCAL_OPTIONS: [&str; 11] = [
    "batch",
    "coverage",
    "jobs",
    "json",
    "junit",
    "markdown",
    "piece-size",
    "pieces",
    "quorate",
    "shard",
    "verbose",
];

/// Parses a part number such as `2/8`.
pub(crate) fn parse_shard(text: &str) -> Result<(usize, usize), String> {
    let numbers =
        text.split_once('/').and_then(|(index, count)| Some((index.parse().ok()?, count.parse().ok()?)));
    let numbers = numbers.filter(|(index, count)| (1..=*count).contains(index));
    numbers.ok_or_else(|| "write 1/8 to 8/8 for the eight parts of a campaign".to_owned())
}

/// Records the build, parameters and part number of this command's runs, for result files and checkpoints.
pub(crate) struct Recorder<'a> {
    options: &'a ArgMatches,
    /// `None` if no file needs it, because hashing the executable takes time.
    manifest: Option<Manifest>,
    unverified_runs: usize,
}

impl<'a> Recorder<'a> {
    /// `uses_seeds` is false if a time limit or a plateau replaces the default of `--seeds`.
    pub(crate) fn new(options: &'a ArgMatches, uses_seeds: bool) -> Result<Self, String> {
        let is_needed = options.contains_id("json") || options.contains_id("pieces");
        let manifest = is_needed.then(|| manifest(options, uses_seeds)).transpose();
        Ok(Recorder { options, manifest: manifest.map_err(|error| error.to_string())?, unverified_runs: 0 })
    }

    /// Executes the runs that have no checkpoint in `directory`.
    pub(crate) fn run_with_checkpoints(
        &mut self,
        directory: &str,
        tasks: &[Task],
        perform: impl Fn(&Task) -> Trial + Sync,
        on_trial: impl FnMut(&Trial),
        bar: &ProgressBar,
    ) -> Result<Summary, String> {
        let size = self.options.get_one::<u64>("piece-size");
        // Add `--shard` to the manifest: result files may come from different parts, but checkpoints may not.
        let mut manifest = self.manifest.clone().expect("--pieces needs a manifest");
        manifest.options.extend(value(self.options, "shard").map(|part| ("shard".to_owned(), part)));
        let checkpoints = Checkpoints {
            directory: Path::new(directory),
            piece_runs: size.map_or(PIECE_RUNS, |size| usize::try_from(*size).unwrap_or(usize::MAX)),
            manifest: &manifest,
            saves_failures: true,
        };
        let mut resumed_runs = 0;
        let on_resumed = |piece: Resumed| {
            bar.inc(piece.runs as u64);
            resumed_runs += piece.runs;
            self.unverified_runs += if piece.is_verified { 0 } else { piece.runs };
        };
        let summary = checkpoints
            .run(tasks, super::jobs(self.options)?, perform, super::interrupt::goes_on, on_trial, on_resumed)
            .map_err(|error| format!("cannot use the checkpoints in {directory}: {error}"))?;
        if resumed_runs > 0 {
            bar.suspend(|| note(&format!("resumed {resumed_runs} of {} runs from {directory}", tasks.len())));
        }
        Ok(summary)
    }

    /// Notes on what could not be verified, to print with the results.
    pub(crate) fn notes(&self) -> Vec<String> {
        (self.unverified_runs > 0).then(|| unverified_note(self.unverified_runs)).into_iter().collect()
    }

    /// The provenance for the result file.
    pub(crate) fn finish(self, interrupted: bool) -> Option<Provenance> {
        let (index, count) = self.options.get_one("shard").copied().unwrap_or((1, 1));
        let resume_options = ["pieces", "piece-size"].into_iter().filter(|_| interrupted);
        let resume_options = resume_options
            .filter_map(|name| Some([format!("--{name}"), value(self.options, name)?]))
            .flatten()
            .collect();
        let part = Part { index, count, interrupted, resume_options, unverified_runs: self.unverified_runs };
        Some(Provenance { manifest: self.manifest?, parts: vec![part] })
    }
}

pub(crate) fn unverified_note(runs: usize) -> String {
    format!(
        "not verified: build and seeds of {runs} runs from the checkpoints of an older version of chaos; \
         only the first run of each checkpoint was repeated"
    )
}

fn manifest(options: &ArgMatches, uses_seeds: bool) -> std::io::Result<Manifest> {
    let mut manifest = Manifest::of_this_build()?;
    let command = super::command::command();
    for argument in command.find_subcommand("run").expect("`chaos run` exists").get_arguments() {
        let name = argument.get_id().as_str();
        let Some(value) = value(options, name).filter(|_| !LOCAL_OPTIONS.contains(&name)) else { continue };
        if argument.is_positional() {
            manifest.scenario_file = Some(ScenarioFile { hash: hash_file(Path::new(&value))?, path: value });
            continue;
        }
        let is_default = argument.get_default_values().iter().any(|default| *default == *value);
        if if name == "seeds" { uses_seeds } else { !is_default } {
            let key = if name == "seeded-bug" { SEEDED_BUG_KEY } else { argument.get_long().unwrap_or(name) };
            manifest.options.insert(key.to_owned(), value);
        }
    }
    #[cfg(not(madsim))]
    if manifest.option("engine") == Some(chaos_scenarios::run::engines::Engine::Process.name()) {
        let process_options =
            super::process_options(options, chaos_scenarios::run::engines::process::AbortOn::Nothing);
        manifest.broker_build = Some(hash_file(&process_options.map_err(std::io::Error::other)?.quorate)?);
    }
    Ok(manifest)
}

/// The value of an argument in canonical form. A flag that is set has an empty value.
fn value(options: &ArgMatches, name: &str) -> Option<String> {
    if let Ok(Some(is_set)) = options.try_get_one::<bool>(name) {
        return is_set.then(String::new);
    }
    if let Ok(Some(number)) = options.try_get_one::<u64>(name) {
        return Some(number.to_string());
    }
    Some(options.get_raw(name)?.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(","))
}
