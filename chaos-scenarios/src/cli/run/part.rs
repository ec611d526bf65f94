//! The share of a campaign that one `chaos run --shard I/N` executes: its number, manifest and checkpoints.

use super::args::RunArgs;
use crate::check::trial::TrialResult;
use crate::cli::args::EngineArgs;
use crate::cli::print::note;
use crate::run::campaign::checkpoints::{CheckpointStore, PIECE_RUNS};
use crate::run::campaign::manifest::{
    CampaignManifest, CampaignPart, SEEDED_BUG_KEY, ScenarioFileHash, hash_file,
};
use crate::run::campaign::result_file::Provenance;
use crate::run::campaign::{PlannedRun, Summary};
use crate::run::engines::Engine;
#[cfg(not(madsim))]
use crate::run::engines::process::AbortConditions;
use indicatif::ProgressBar;
use std::path::Path;

/// Records the build, parameters and part number of this command's runs, for result files and checkpoints.
pub(super) struct ProvenanceRecorder<'a> {
    args: &'a RunArgs,
    /// `None` if no file needs it, because hashing the executable takes time.
    manifest: Option<CampaignManifest>,
}

impl<'a> ProvenanceRecorder<'a> {
    /// `uses_seeds` is false if a time limit or a plateau replaces the default of `--seeds`.
    pub(super) fn new(args: &'a RunArgs, uses_seeds: bool) -> Result<Self, String> {
        let is_needed = args.output.json.is_some() || args.pieces.is_some();
        let manifest = is_needed.then(|| manifest(args, uses_seeds)).transpose();
        Ok(ProvenanceRecorder { args, manifest: manifest.map_err(|error| error.to_string())? })
    }

    /// Executes the runs that have no checkpoint in `directory`.
    pub(super) fn run_with_checkpoints(
        &self,
        directory: &str,
        tasks: &[PlannedRun],
        perform: impl Fn(&PlannedRun) -> TrialResult + Sync,
        on_trial: impl FnMut(&TrialResult),
        bar: &ProgressBar,
    ) -> Result<Summary, String> {
        let size = self.args.piece_size;
        // Add `--shard` to the manifest: result files may come from different parts, but checkpoints may not.
        let mut manifest = self.manifest.clone().expect("--pieces needs a manifest");
        let shard = self.args.shard.map(|(index, count)| ("shard".to_owned(), format!("{index}/{count}")));
        manifest.options.extend(shard);
        let checkpoints = CheckpointStore {
            directory: Path::new(directory),
            piece_runs: size.map_or(PIECE_RUNS, |size| usize::try_from(size).unwrap_or(usize::MAX)),
            manifest: &manifest,
        };
        let mut resumed_runs = 0;
        let on_resumed = |runs: usize| {
            bar.inc(runs as u64);
            resumed_runs += runs;
        };
        let summary = checkpoints
            .run(
                tasks,
                self.args.jobs.count()?,
                perform,
                crate::cli::interrupt::goes_on,
                on_trial,
                on_resumed,
            )
            .map_err(|error| format!("cannot use the checkpoints in {directory}: {error}"))?;
        if resumed_runs > 0 {
            bar.suspend(|| note(&format!("resumed {resumed_runs} of {} runs from {directory}", tasks.len())));
        }
        Ok(summary)
    }

    /// The provenance for the result file.
    pub(super) fn finish(self, interrupted: bool) -> Option<Provenance> {
        let (index, count) = self.args.shard.unwrap_or((1, 1));
        let pieces = self.args.pieces.clone().map(|folder| ["--pieces".to_owned(), folder]);
        let size = self.args.piece_size.map(|size| ["--piece-size".to_owned(), size.to_string()]);
        let resume_options = pieces.into_iter().chain(size).flatten().filter(|_| interrupted).collect();
        let part = CampaignPart { index, count, interrupted, resume_options };
        Some(Provenance { manifest: self.manifest?, parts: vec![part] })
    }
}

/// The build, and the options that all parts of the campaign must share. Defaults are left out.
fn manifest(args: &RunArgs, uses_seeds: bool) -> std::io::Result<CampaignManifest> {
    // The pattern is exhaustive, so that a new option cannot be forgotten. Those with `_` may differ.
    let RunArgs {
        file,
        scenario,
        cluster,
        architecture,
        runner: EngineArgs { engine, quorate: _ },
        seeded,
        strict,
        seeds,
        minutes,
        from,
        until_failure,
        until_plateau,
        jobs: _,
        shard: _,
        output: _,
        pieces: _,
        piece_size: _,
        batch: _,
    } = args;
    let options = [
        ("scenario", scenario.clone()),
        ("cluster", cluster.then(String::new)),
        ("architecture", architecture.clone()),
        ("engine", (*engine != Engine::Des).then(|| engine.name().to_owned())),
        (SEEDED_BUG_KEY, seeded.bug.map(|bug| bug.name().to_owned())),
        ("strict", strict.then(String::new)),
        ("seeds", uses_seeds.then(|| seeds.value.to_string())),
        ("minutes", minutes.map(|minutes| minutes.to_string())),
        ("from", (*from != 0).then(|| from.to_string())),
        ("until-failure", until_failure.then(String::new)),
        ("until-plateau", until_plateau.map(|runs| runs.to_string())),
    ];
    let mut manifest = CampaignManifest::of_this_build()?;
    manifest.options.extend(options.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
    if let Some(path) = file {
        manifest.scenario_file =
            Some(ScenarioFileHash { hash: hash_file(Path::new(path))?, path: path.clone() });
    }
    #[cfg(not(madsim))]
    if *engine == Engine::Process {
        let process_options =
            args.runner.process_options(AbortConditions::Nothing).map_err(std::io::Error::other)?;
        manifest.broker_build = Some(hash_file(&process_options.quorate)?);
    }
    Ok(manifest)
}
