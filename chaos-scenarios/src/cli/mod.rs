//! The `chaos` command: runs scenario families under the checkers, and replays runs exactly.

mod args;
mod check;
#[cfg(not(madsim))]
mod client;
mod command;
mod compare;
#[cfg(not(madsim))]
mod consent;
#[cfg(not(madsim))]
mod demo;
mod failover;
mod file;
mod fit;
mod inspect;
mod interrupt;
mod list;
mod merge;
mod mutate;
mod output;
mod parsers;
mod print;
mod progress;
#[cfg(not(madsim))]
mod record;
mod replay;
mod run;
mod shrink;
#[cfg(not(madsim))]
mod torture;
mod why;
mod worker;

use crate::check::trial::TrialOutcome;
use crate::run::engines::Engine;
use clap::FromArgMatches as _;
use command::ChaosCommand;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;

/// Exit status: an invariant is violated.
const VIOLATED: u8 = 1;
/// Exit status: usage error.
const USAGE_ERROR: u8 = 2;
/// Exit status: no progress after all faults have healed.
const LIVENESS: u8 = 3;
/// Exit status: the program under test panicked.
const CRASHED: u8 = 4;
/// Exit status: the same scenario gave two different runs.
const NOT_DETERMINISTIC: u8 = 5;
/// Exit status with `--batch`: the part was interrupted. This is `EX_TEMPFAIL` of sysexits.h.
const INTERRUPTED: u8 = 75;

/// The seed count of a campaign that ends by a time limit or a coverage plateau instead.
const UNBOUNDED_SEEDS: u64 = 10_000_000;

/// The cargo configuration of the build for the engine madsim.
const MADSIM: &str = "ci/madsim.toml";

/// The text of `--version`.
static VERSION: OnceLock<&str> = OnceLock::new();

/// Runs the `chaos` command with the arguments of this process, and returns its exit status.
/// A [`Registry`](crate::check::Registry) that was installed earlier adds architectures and invariants.
pub fn main() -> ExitCode {
    crate::program::use_invoked_name();
    main_with_version(env!("CARGO_PKG_VERSION"))
}

/// Like [`main`], with the text for `--version`. The binary supplies the commit, so that a new commit does
/// not recompile this library.
pub fn main_with_version(version: &'static str) -> ExitCode {
    sim::panics::listen();
    let matches = ChaosCommand::definition().version(*VERSION.get_or_init(|| version)).try_get_matches();
    let command = match matches.and_then(|mut matches| ChaosCommand::from_arg_matches_mut(&mut matches)) {
        Ok(command) => command,
        Err(error) => {
            let wrong = error.use_stderr();
            // Nothing can be done if the terminal is closed.
            let _ = error.print();
            return ExitCode::from(if wrong { USAGE_ERROR } else { 0 });
        }
    };
    match delegate_to_madsim_build(&command).unwrap_or_else(|| command.run()) {
        Ok(status) => ExitCode::from(status),
        Err(message) => {
            print::note(&format!("chaos: {message}"));
            ExitCode::from(USAGE_ERROR)
        }
    }
}

/// Runs the same command in the madsim build if it asks for the engine madsim, which needs a build
/// of its own. Cargo makes that build if necessary. Returns `None` for all other commands.
fn delegate_to_madsim_build(command: &ChaosCommand) -> Option<Result<u8, String>> {
    if command.engine() != Some(Engine::Madsim) || Engine::Madsim.is_here() {
        return None;
    }
    if !Path::new(MADSIM).is_file() {
        return Some(Err(format!(
            "the engine madsim needs a separate build: run this command in the root of a Quorate checkout, \
             which contains {MADSIM}"
        )));
    }
    print::note(
        "chaos: updating the separate build for the engine madsim. The first time takes minutes, because \
         cargo recompiles the broker and its dependencies with madsim in place of tokio",
    );
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = std::process::Command::new(cargo);
    // With this program's own profile, a seed that failed in `cargo madsim` replays without another build.
    let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
    command.args(["run", "--profile", profile, "--config", MADSIM]);
    command.args(["-p", "chaos-scenarios", "--bin", "chaos", "--"]);
    let status = command.args(std::env::args_os().skip(1)).status();
    let run = status.map_err(|error| format!("cannot run cargo to build the engine madsim: {error}"));
    Some(run.map(|status| status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(CRASHED)))
}

/// The path of this executable, for starting subprocesses.
fn program() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(|error| format!("cannot determine the path of this executable: {error}"))
}

fn status(ending: TrialOutcome) -> u8 {
    match ending {
        TrialOutcome::Holds => 0,
        TrialOutcome::Violation => VIOLATED,
        TrialOutcome::Liveness => LIVENESS,
        TrialOutcome::Crash => CRASHED,
    }
}
