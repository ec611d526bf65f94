//! The tasks, one module each. A task runs in the root of the repository.

mod api;
mod count;
mod coverage;
mod determinism;
mod dist;
mod fixtures;
mod fuzz;
mod gallery;
mod measure;
mod mistakes;
mod mistakes_runtime;
mod misuse;
mod mutants;
mod regressions;
mod study;
mod torture;
mod upgrade;

use crate::error::Result;

/// A subcommand of `cargo xtask`.
pub(crate) struct Task {
    pub(crate) name: &'static str,
    /// The text of `--help`. Its first line is the summary in the list of tasks.
    pub(crate) help: &'static str,
    /// Takes the arguments that follow the task's name.
    pub(crate) run: fn(&[String]) -> Result<()>,
}

pub(crate) const ALL: &[Task] = &[
    api::TASK,
    count::TASK,
    coverage::TASK,
    determinism::TASK,
    dist::TASK,
    fixtures::TASK,
    fuzz::TASK,
    gallery::TASK,
    measure::TASK,
    mistakes::TASK,
    mistakes_runtime::TASK,
    misuse::TASK,
    mutants::TASK,
    regressions::TASK,
    study::TASK,
    torture::TASK,
    upgrade::TASK,
];
