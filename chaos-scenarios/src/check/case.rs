//! One run as data: a scenario, a seeded bug, and the family that decides which invariants apply.
//!
//! `run.json` stores the complete scenario, so the run stays reproducible when its family or a default
//! changes. [`crate::generate::scenario_file`] is the short format for people.

use crate::check::trial::{self, TrialResult};
use crate::generate::families::{self, ScenarioFamily};
use crate::generate::scenario_file::ScenarioFile;
use crate::generate::seeded_bugs::SeededBug;
use crate::input_file;
use serde::{Deserialize, Serialize};
use sim::scenario::Scenario;
use sim::{RunOptions, RunOutcome};
use std::path::Path;
use std::process::Command;

/// The family name in the `run.json` of a run that came from a scenario file. The scenario itself then
/// decides which invariants apply.
const FAMILY_FROM_FILE: &str = "scenario-file";

/// A run of the simulator.
#[derive(Clone, Debug)]
pub struct SimCase {
    /// The scenario family whose rules judge the run.
    pub family: &'static ScenarioFamily,
    /// The nodes, clients, faults and seed.
    pub scenario: Scenario,
    /// The seeded bug that is enabled in every node, if any.
    pub seeded_bug: SeededBug,
}

/// The contents of `run.json`.
#[derive(Serialize, Deserialize)]
struct RunJson<T> {
    #[serde(rename = "story")]
    family: String,
    /// The git commit of the build on which the run failed.
    commit: Option<String>,
    #[serde(rename = "mistake")]
    seeded_bug: SeededBug,
    scenario: T,
}

impl SimCase {
    /// The run of `family` with `seed`.
    pub fn of(family: &'static ScenarioFamily, seed: u64, seeded_bug: SeededBug) -> Self {
        SimCase { family, scenario: family.scenario_with(seed, seeded_bug), seeded_bug }
    }

    /// Reads a case from a `run.json`.
    ///
    /// # Errors
    /// If the file is unreadable or invalid, or names a family that this program lacks.
    pub(crate) fn load(path: &Path) -> Result<Self, String> {
        let failed = |why: String| format!("cannot read a run from {}: {why}", path.display());
        let text = input_file::read(path).map_err(|error| failed(error.to_string()))?;
        let written: RunJson<Scenario> =
            serde_json::from_str(&text).map_err(|error| failed(error.to_string()))?;
        written.scenario.check().map_err(failed)?;
        let family = match written.family.as_str() {
            FAMILY_FROM_FILE => {
                ScenarioFile::from_scenario(path, written.scenario.clone(), written.seeded_bug).into_family()
            }
            name => families::find(&families::former_names::current(name))
                .ok_or_else(|| failed(format!("unknown scenario '{name}'")))?,
        };
        Ok(SimCase { family, scenario: written.scenario, seeded_bug: written.seeded_bug })
    }

    /// Converts the case that was loaded from `path` into a scenario file, which runs with any seed.
    pub(crate) fn into_scenario_file(self, path: &Path) -> ScenarioFile {
        ScenarioFile::from_scenario(path, self.scenario, self.seeded_bug)
    }

    /// Writes the case in the format of `run.json`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn store(&self, path: &Path) -> Result<(), String> {
        let SimCase { family, scenario, seeded_bug } = self;
        let family = if family.is_from_file() { FAMILY_FROM_FILE } else { family.name };
        let written =
            RunJson { family: family.to_owned(), commit: commit(), seeded_bug: *seeded_bug, scenario };
        let text = serde_json::to_string_pretty(&written).map_err(|error| error.to_string());
        text.and_then(|text| std::fs::write(path, text + "\n").map_err(|error| error.to_string()))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    /// Runs the case.
    pub fn perform(&self, options: RunOptions) -> RunOutcome {
        sim::run(&self.scenario, &self.seeded_bug, options)
    }

    /// Runs the case and judges the run.
    pub fn trial(&self) -> TrialResult {
        trial::judge_observed(self.family, &self.scenario, &self.perform(RunOptions::default()))
    }
}

/// The commit of the sources in the current folder, if git knows it. A seed reproduces a run only at
/// the same commit.
pub fn commit() -> Option<String> {
    let output = Command::new("git").args(["describe", "--always", "--dirty=, changed"]).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned()).filter(|text| output.status.success() && !text.is_empty())
}
