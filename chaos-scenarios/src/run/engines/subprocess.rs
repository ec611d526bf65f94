//! Executes each run in a subprocess. Some engines are deterministic only in a fresh process.

use super::Engine;
use super::conformance::promised;
use crate::check::trial::{self, TrialResult};
use crate::generate::families::ScenarioFamily;
use crate::run::campaign::PlannedRun;
use serde::{Deserialize, Serialize};
use sim::RunOutcome;
use sim::scenario::Scenario;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// The `chaos` subcommand that executes one run and prints its [`RunReport`] for the parent process.
pub(crate) const SUBCOMMAND: &str = "perform";
/// The extra argument that requests [`RunReport::lines`].
pub const WITH_LINES: &str = "--lines";

/// The result of a run, as a subprocess reports it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub struct RunReport {
    /// The verdict on the run.
    pub trial: TrialResult,
    /// The client-visible behaviour: see [`promised`].
    pub promised: Vec<String>,
    /// The trace events, if requested.
    pub lines: Option<Vec<String>>,
}

impl RunReport {
    /// Checks the outcome of a run of `family` and builds its report.
    pub(crate) fn of(family: &ScenarioFamily, scenario: &Scenario, outcome: RunOutcome) -> Self {
        RunReport {
            trial: trial::judge(family, scenario, &outcome),
            promised: promised(&outcome.history),
            lines: outcome.events.map(|events| events.iter().map(ToString::to_string).collect()),
        }
    }
}

/// Runs `family` with `seed` in a subprocess of `program`, which must be `chaos`.
///
/// # Errors
/// If the process cannot be started or exits abnormally, which is a bug in the engine.
pub fn run(
    program: &Path,
    engine: Engine,
    family: &ScenarioFamily,
    seed: u64,
    extra_args: &[&OsStr],
) -> Result<RunReport, String> {
    let mut command = Command::new(program);
    command.args([SUBCOMMAND, "--engine", engine.name(), family.name, &seed.to_string()]).args(extra_args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Ctrl-C is meant for the campaign, which then waits for this run to finish.
    command.process_group(0);
    let failed = |why: String| format!("{} {seed} under {}: {why}", family.name, engine.name());
    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    // The OS closes this pipe however the parent exits. The child then terminates its own children.
    let _input = child.stdin.take();
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr))));
    }
    let text = String::from_utf8(output.stdout).map_err(|error| failed(error.to_string()))?;
    // `TrialResult` holds `&'static str`s that borrow from the text, so the text is leaked. That costs a few
    // hundred bytes a run.
    serde_json::from_str(text.leak()).map_err(|error| failed(error.to_string()))
}

/// Executes a run in a subprocess. A failed subprocess yields an aborted trial.
pub fn trial(program: &Path, engine: Engine, task: &PlannedRun, extra_args: &[&OsStr]) -> TrialResult {
    match run(program, engine, task.family, task.seed, extra_args) {
        Ok(report) => report.trial,
        Err(message) => TrialResult::broken_off(task.family, task.seed, message),
    }
}

/// The first event in which the traces of two runs differ; `None` if there is none.
pub fn first_difference(first: &[String], second: &[String]) -> Option<String> {
    let index = (0..first.len().max(second.len())).find(|index| first.get(*index) != second.get(*index))?;
    let event =
        |lines: &[String]| lines.get(index).cloned().unwrap_or_else(|| "the end of the trace".to_owned());
    Some(format!("the two runs first differ at event {index}:\n  {}\n  {}", event(first), event(second)))
}
