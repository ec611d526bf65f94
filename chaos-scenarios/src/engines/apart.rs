//! Makes each run in a process of its own. A fresh process knows nothing of earlier runs, and some
//! engines are deterministic only then.

use super::Engine;
use super::conformance::promised;
use crate::campaign::Task;
use crate::families::ScenarioFamily;
use crate::trial::{self, Trial};
use sim::Outcome;
use sim::scenario::Scenario;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// The subcommand of `chaos` that makes one run and prints its account for the process that started
/// it.
pub const SUBCOMMAND: &str = "perform";

/// What a process prints about its run.
#[derive(Clone, Debug)]
pub struct Account {
    /// The verdict on the run.
    pub trial: Trial,
    /// What the clients could rely on: see [`promised`].
    pub promised: Vec<String>,
    /// The events of the trace, if asked for.
    pub lines: Option<Vec<String>>,
}

impl Account {
    /// The account of a run of `story`.
    pub fn of(story: &ScenarioFamily, scenario: &Scenario, outcome: Outcome) -> Self {
        Account {
            trial: trial::judge(story, scenario, &outcome),
            promised: promised(&outcome.history),
            lines: outcome.events.map(|events| events.iter().map(ToString::to_string).collect()),
        }
    }

    /// Formats the account as a line of text.
    ///
    /// # Errors
    /// Never, as far as is known.
    pub fn to_line(&self) -> serde_json::Result<String> {
        serde_json::to_string(&(&self.trial, &self.promised, &self.lines))
    }

    fn parse(text: String) -> serde_json::Result<Self> {
        // The names in the text must live as long as the program's own, so the text is leaked. That
        // costs a few hundred bytes a run.
        let (trial, promised, lines) = serde_json::from_str(text.leak())?;
        Ok(Account { trial, promised, lines })
    }
}

/// Runs `story` with `seed` in a process of `program`, which must be `chaos`. Returns the account
/// of the run.
///
/// # Errors
/// If the process cannot be started, or if it breaks off, which is a bug in the engine.
pub fn run(
    program: &Path,
    engine: Engine,
    story: &ScenarioFamily,
    seed: u64,
    lines: bool,
) -> Result<Account, String> {
    let lines: &[&OsStr] = if lines { &["--lines".as_ref()] } else { &[] };
    run_with(program, engine, story, seed, lines)
}

/// Like [`run`], with `more` on the command line.
///
/// # Errors
/// As for [`run`].
pub fn run_with(
    program: &Path,
    engine: Engine,
    story: &ScenarioFamily,
    seed: u64,
    more: &[&OsStr],
) -> Result<Account, String> {
    let mut command = Command::new(program);
    command.args([SUBCOMMAND, "--engine", engine.name(), story.name, &seed.to_string()]).args(more);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Ctrl-C is meant for the campaign, which then waits for this run to finish.
    command.process_group(0);
    let failed = |why: String| format!("{} {seed} under {}: {why}", story.name, engine.name());
    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    // The system closes this pipe however this process ends. A child that has started processes of
    // its own notices that and ends them.
    let _input = child.stdin.take();
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr))));
    }
    let text = String::from_utf8(output.stdout).map_err(|error| failed(error.to_string()))?;
    Account::parse(text).map_err(|error| failed(error.to_string()))
}

/// Makes a run in a process of its own. Returns a trial even if the run breaks off.
pub fn trial(program: &Path, engine: Engine, task: &Task, more: &[&OsStr]) -> Trial {
    match run_with(program, engine, task.story, task.seed, more) {
        Ok(account) => account.trial,
        Err(words) => Trial::broken_off(task.story, task.seed, words),
    }
}

/// The first event in which the traces of two runs differ; `None` if there is none.
pub fn first_difference(first: &[String], second: &[String]) -> Option<String> {
    let place = (0..first.len().max(second.len())).find(|place| first.get(*place) != second.get(*place))?;
    let event = |lines: &[String]| lines.get(place).cloned().unwrap_or_else(|| "the end".to_owned());
    Some(format!("two runs differ, first in event {place}:\n  {}\n  {}", event(first), event(second)))
}
