//! The arguments that several subcommands share.

use super::file;
use super::parsers::{self, one_of};
use crate::check::case::SimCase;
use crate::generate::families::{self, ScenarioFamily, former_names};
use crate::generate::seeded_bugs::SeededBug;
use crate::run::engines::Engine;
use crate::run::engines::conformance::SCRIPTS;
use crate::run::engines::operations;
#[cfg(not(madsim))]
use crate::run::engines::process::{self, AbortConditions, ProcessOptions};
use clap::Args;
use sim::RunOutcome;
use sim::scenario::Scenario;
use std::path::PathBuf;

#[derive(Args)]
pub(crate) struct CaseArgs {
    /// A name from `chaos list`, a scenario file in TOML, or a run.json from `chaos shrink`
    #[arg(value_name = "SCENARIO|FILE")]
    pub(crate) scenario: String,
    /// The seed [default for a file: its own]
    pub(crate) seed: Option<u64>,
}

impl CaseArgs {
    /// The run that the arguments name: a seed of a scenario, or a file. `bug` overrides a file's seeded bug.
    pub(crate) fn load(&self, bug: Option<SeededBug>) -> Result<SimCase, String> {
        operations::check_engine(&self.scenario, Engine::Des)?;
        let mut case = match self.file() {
            Some(path) => file::case(path, self.seed)?,
            None => {
                let family = family(&self.scenario)?;
                let seed = self.seed.ok_or_else(|| format!("a seed is required after {}", self.scenario))?;
                SimCase::of(family, seed, bug.unwrap_or(SeededBug::None))
            }
        };
        if let Some(bug) = bug {
            case.seeded_bug = bug;
        }
        Ok(case)
    }

    /// The path of the file. `None` for a built-in scenario.
    pub(crate) fn file(&self) -> Option<&str> {
        file::is_path(&self.scenario).then_some(&self.scenario)
    }
}

/// The built-in scenario family with this name.
pub(crate) fn family(name: &str) -> Result<&'static ScenarioFamily, String> {
    let found = families::find(name).or_else(|| SCRIPTS.iter().find(|script| script.name == name));
    found.or((name == operations::FAMILY.name).then_some(&operations::FAMILY)).ok_or_else(|| {
        match families::find(&former_names::current(name)) {
            Some(family) => format!("the scenario '{name}' has been renamed; use '{}'", family.name),
            None => format!("unknown scenario '{name}'; `chaos list` lists the scenarios"),
        }
    })
}

#[derive(Args)]
pub(crate) struct EngineArgs {
    /// The engine: the simulator, the production runtime on a simulated network, or real processes
    #[arg(long, default_value = Engine::Des.name(), value_parser = parsers::engine())]
    pub(crate) engine: Engine,
    /// The broker executable for the engine `process` [default: `quorate` next to `chaos`]
    #[arg(long, value_name = "PATH")]
    pub(crate) quorate: Option<PathBuf>,
}

impl EngineArgs {
    /// The engine, if this build contains it.
    pub(crate) fn available_engine(&self) -> Result<Engine, String> {
        match self.engine.is_here() {
            true => Ok(self.engine),
            false => Err(format!("this build does not contain the engine {}", self.engine.name())),
        }
    }

    /// The options of the `process` engine.
    #[cfg(not(madsim))]
    pub(crate) fn process_options(&self, abort_on: AbortConditions) -> Result<ProcessOptions, String> {
        ProcessOptions::find(self.quorate.as_deref(), abort_on)
    }

    /// Runs a scenario that was adapted to the engine.
    #[cfg_attr(madsim, expect(unused_variables, reason = "the madsim build has no real processes"))]
    pub(crate) fn perform(
        &self,
        scenario: &Scenario,
        events: bool,
        by_parent: bool,
    ) -> Result<RunOutcome, String> {
        #[cfg(not(madsim))]
        if self.engine == Engine::Process {
            let abort_on =
                if by_parent { AbortConditions::SignalsAndInput } else { AbortConditions::Signals };
            return Ok(process::perform(scenario, events, &self.process_options(abort_on)?));
        }
        Ok(self.engine.perform(scenario, events))
    }
}

#[derive(Args)]
pub(crate) struct SeededBugArg {
    /// Enable this seeded bug in every node; `none` disables the one that a file names
    #[arg(long = "seeded-bug", value_parser = one_of(SeededBug::ALL, SeededBug::name))]
    pub(crate) bug: Option<SeededBug>,
}

impl SeededBugArg {
    /// The option for printed replay commands, with a leading space. Empty if it was not given.
    pub(crate) fn option(&self) -> String {
        self.bug.map(|bug| format!(" --seeded-bug {}", bug.name())).unwrap_or_default()
    }
}

#[derive(Args)]
pub(crate) struct JobsArg {
    /// Concurrent runs [default: one for each core; 4 with the engine `process`]
    #[arg(long, value_name = "J")]
    jobs: Option<u64>,
}

impl JobsArg {
    /// The number of concurrent runs. The default is one for each core.
    pub(crate) fn count(&self) -> Result<usize, String> {
        self.count_or(std::thread::available_parallelism().map_or(1, usize::from))
    }

    pub(crate) fn count_or(&self, default: usize) -> Result<usize, String> {
        match self.jobs {
            Some(0) => Err("--jobs must be at least 1".to_owned()),
            Some(jobs) => usize::try_from(jobs).map_err(|error| error.to_string()),
            None => Ok(default),
        }
    }
}

#[derive(Args)]
pub(crate) struct StrictArg {
    /// Check all invariants, even those that the architecture does not guarantee
    #[arg(long)]
    strict: bool,
}

impl StrictArg {
    /// Removes the exemptions of the case's architecture, if the flag is set.
    pub(crate) fn apply(&self, case: SimCase) -> SimCase {
        match self.strict {
            true => SimCase { family: Box::leak(Box::new(case.family.without_excuses())), ..case },
            false => case,
        }
    }

    /// The flag with a leading space, or nothing if it is not set.
    pub(crate) fn option(&self) -> &'static str {
        if self.strict { " --strict" } else { "" }
    }
}
