//! The tasks, one module each. A task runs in the root of the repository.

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
    /// The task's entry point. It receives the arguments that follow the task's name.
    pub(crate) run: fn(&[String]) -> Result<()>,
}

pub(crate) const ALL: &[Task] = &[
    Task { name: "count", help: count::HELP, run: count::run },
    Task { name: "coverage", help: coverage::HELP, run: coverage::run },
    Task { name: "determinism", help: determinism::HELP, run: determinism::run },
    Task { name: "dist", help: dist::HELP, run: dist::run },
    Task { name: "fixtures", help: fixtures::HELP, run: fixtures::run },
    Task { name: "fuzz", help: fuzz::HELP, run: fuzz::run },
    Task { name: "gallery", help: gallery::HELP, run: gallery::run },
    measure::TASK,
    Task { name: "mistakes", help: mistakes::HELP, run: mistakes::run },
    Task { name: "mistakes-runtime", help: mistakes_runtime::HELP, run: mistakes_runtime::run },
    Task { name: "misuse", help: misuse::HELP, run: misuse::run },
    Task { name: "mutants", help: mutants::HELP, run: mutants::run },
    Task { name: "regressions", help: regressions::HELP, run: regressions::run },
    Task { name: "study", help: study::HELP, run: study::run },
    Task { name: "torture", help: torture::HELP, run: torture::run },
    Task { name: "upgrade", help: upgrade::HELP, run: upgrade::run },
];
