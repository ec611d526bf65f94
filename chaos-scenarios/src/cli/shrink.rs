//! `chaos shrink`: minimizes a failing run, and writes it with a report and a timeline.

use super::args::{CaseArgs, JobsArg, SeededBugArg, StrictArg};
use super::interrupt;
use super::print::{note, print};
use crate::check::case::{SimCase, commit};
use crate::check::trial::{self, TrialOutcome};
use crate::explain::report::FailureReport;
use crate::explain::shrink::{self, RunSize, ShrinkResult};
use crate::explain::violation_trace::ViolationTrace;
use crate::generate::scenario_file::{shell_argument, to_toml};
use clap::Args;
use indicatif::ProgressBar;
use sim::RunOptions;
use sim::scenario::Scenario;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The limit on simulator events when a livelocked run is repeated for its report and timeline.
const EVENTS_DRAWN: u64 = 50_000;
/// Keeps the default folder's name within the 255 bytes that file systems allow.
const FOLDER_NAME_CHARS_MAX: usize = 50;

#[derive(Args)]
pub(crate) struct ShrinkArgs {
    #[command(flatten)]
    pub(crate) case: CaseArgs,
    #[command(flatten)]
    seeded: SeededBugArg,
    #[command(flatten)]
    strict: StrictArg,
    #[command(flatten)]
    jobs: JobsArg,
    /// The folder for run.toml, run.json, report.txt and timeline.html
    /// [default: target/findings/SCENARIO-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn shrink(args: &ShrinkArgs) -> Result<u8, String> {
    let case = args.strict.apply(args.case.load(args.seeded.bug)?);
    let folder = args.out.clone().unwrap_or_else(|| default_folder(&case.scenario));
    interrupt::install_handlers()?;
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(Duration::from_millis(200));
    let show_progress = |size: RunSize, runs: usize| {
        let RunSize { faults, clients, published, .. } = size;
        bar.set_message(format!(
            "{faults} faults, {clients} clients, {published} messages after {runs} runs"
        ));
    };
    let shrunk = shrink::shrink(&case, args.jobs.count()?, &show_progress, &interrupt::goes_on);
    let is_stopped = !interrupt::goes_on();
    bar.finish_and_clear();
    let shrunk = shrunk.ok_or(match case.family.shortcomings() {
        [] => "this run passes, so there is nothing to shrink",
        _ => "this run passes, so there is nothing to shrink; add --strict to shrink an exempt violation",
    })?;
    std::fs::create_dir_all(&folder)
        .map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    let mut reduced = shrunk.to_string();
    if reduced.is_empty() {
        reduced.push_str("nothing");
    }
    if is_stopped {
        reduced.push_str("\nstopped early: this is the smallest run found so far");
    }
    let (seed, original_seed) = (shrunk.case.scenario.seed, case.scenario.seed);
    if seed != original_seed {
        reduced.push_str(&format!(
            "\nseed {seed} replaces seed {original_seed}, because it reproduces the failure with a smaller \
             run"
        ));
    }
    let (text, ending) = write(&shrunk, &reduced, &folder, &args.strict)?;
    let timeline_line = format!("timeline: {}\n", folder.join("timeline.html").display());
    print(&(text + &timeline_line))?;
    Ok(super::status(ending))
}

/// Writes the reduced run and its explanation to `folder`. Returns the explanation as text, and how
/// the run ended.
fn write(
    shrunk: &ShrinkResult,
    reduced: &str,
    folder: &Path,
    strict: &StrictArg,
) -> Result<(String, TrialOutcome), String> {
    let ShrinkResult { case, .. } = shrunk;
    let file = store(case, folder)?;
    let perform = |events_max| {
        let outcome = case.perform(RunOptions { events: true, events_max, ..RunOptions::default() });
        let trial = trial::judge(case.family, &case.scenario, &outcome);
        (outcome, trial)
    };
    // Reaching the event limit counts as a livelock, so lower the limit only for a run that crashes anyway.
    let events_max =
        if shrunk.cause.invariant.is_none() { EVENTS_DRAWN } else { RunOptions::default().events_max };
    let (mut outcome, mut trial) = perform(events_max);
    if trial.cause().as_ref() != Some(&shrunk.cause) {
        (outcome, trial) = perform(RunOptions::default().events_max);
    }
    let account = ViolationTrace::attach(&mut trial, &case.scenario, &outcome, &case.seeded_bug);
    let replay = format!("{} replay{} {}", crate::program::name(), strict.option(), shell_argument(&file));
    let commit = commit();
    let report = FailureReport {
        scenario: &case.scenario,
        outcome: &outcome,
        trial: &trial,
        reduced: Some(reduced),
        replay: &replay,
        commit: commit.as_deref(),
    };
    let text = report.text(account.as_ref(), &[]);
    write_file(&folder.join("report.txt"), &text)?;
    write_file(&folder.join("timeline.html"), &report.page(account.as_ref()))?;
    Ok((text, trial.ending()))
}

/// Writes the case as `run.json` and `run.toml`, and returns the file that the report refers to.
fn store(case: &SimCase, folder: &Path) -> Result<PathBuf, String> {
    let (json, toml) = (folder.join("run.json"), folder.join("run.toml"));
    case.store(&json)?;
    match to_toml(&case.scenario, case.seeded_bug) {
        Ok(text) => write_file(&toml, &text).map(|()| toml),
        Err(cause) => {
            note(&format!("chaos: writing only run.json, because run.toml would be invalid: {cause}"));
            // A file from an earlier invocation would describe another run.
            if toml.exists() {
                std::fs::remove_file(&toml)
                    .map_err(|error| format!("cannot remove {}: {error}", toml.display()))?;
            }
            Ok(json)
        }
    }
}

fn write_file(path: &Path, content: &str) -> Result<(), String> {
    std::fs::write(path, content).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// `target/findings/NAME-SEED`. The name may come from a file, so it must not select another folder.
fn default_folder(scenario: &Scenario) -> PathBuf {
    let safe =
        |character: char| if character.is_alphanumeric() || character == '_' { character } else { '-' };
    let name: String = scenario.name.chars().map(safe).take(FOLDER_NAME_CHARS_MAX).collect();
    Path::new("target/findings").join(format!("{name}-{}", scenario.seed))
}
