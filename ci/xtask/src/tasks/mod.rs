//! The tasks, one module each. A task runs in the root of the repository.

mod count;
mod coverage;
mod determinism;
mod dist;
mod fixtures;
mod fuzz;
mod gallery;
mod measure;
mod misuse;
mod mutants;
mod regressions;
mod seeded_bugs;
mod seeded_bugs_runtime;
mod study;
mod torture;
mod upgrade;

use crate::error::Result;

/// A subcommand of `cargo xtask`.
pub(crate) struct Subcommand {
    pub(crate) name: &'static str,
    /// The text of `--help`. Its first line is the summary in the list of tasks.
    pub(crate) help: &'static str,
    /// The task's entry point. It receives the arguments that follow the task's name.
    pub(crate) run: fn(&[String]) -> Result<()>,
}

pub(crate) const ALL: &[Subcommand] = &[
    Subcommand { name: "count", help: count::HELP, run: count::run },
    Subcommand { name: "coverage", help: coverage::HELP, run: coverage::run },
    Subcommand { name: "determinism", help: determinism::HELP, run: determinism::run },
    Subcommand { name: "dist", help: dist::HELP, run: dist::run },
    Subcommand { name: "fixtures", help: fixtures::HELP, run: fixtures::run },
    Subcommand { name: "fuzz", help: fuzz::HELP, run: fuzz::run },
    Subcommand { name: "gallery", help: gallery::HELP, run: gallery::run },
    measure::TASK,
    Subcommand { name: "seeded-bugs", help: seeded_bugs::HELP, run: seeded_bugs::run },
    Subcommand {
        name: "seeded-bugs-runtime",
        help: seeded_bugs_runtime::HELP,
        run: seeded_bugs_runtime::run,
    },
    Subcommand { name: "misuse", help: misuse::HELP, run: misuse::run },
    Subcommand { name: "mutants", help: mutants::HELP, run: mutants::run },
    Subcommand { name: "regressions", help: regressions::HELP, run: regressions::run },
    Subcommand { name: "study", help: study::HELP, run: study::run },
    Subcommand { name: "torture", help: torture::HELP, run: torture::run },
    Subcommand { name: "upgrade", help: upgrade::HELP, run: upgrade::run },
];
