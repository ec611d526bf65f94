//! The subcommands of `chaos`. The documentation comment of a subcommand or argument is its help text.

use super::print::print;
use super::{check, compare, failover, fit, list, merge, mutate, replay, run, shrink, why, worker};
#[cfg(not(madsim))]
use super::{client, demo, record, torture};
use crate::run::engines::{Engine, subprocess};
use clap::{CommandFactory as _, Parser};
use clap_complete::Shell;

/// The width of help texts in characters, however wide the terminal is.
const HELP_WIDTH: usize = 100;

const AFTER_HELP: &str = "\
Examples:
  chaos run --seeds 2000                run 2,000 single-node seeds
  chaos run --cluster --seeds 1000      run 1,000 cluster seeds
  chaos run plant.toml --seeds 1000     run your own scenario file
  chaos replay qos2-replay 5            replay one run
  chaos shrink qos2-replay 5            minimize a failing run and explain it

Exit status: 0 all invariants hold, 1 an invariant is violated, 2 usage error, 3 no progress after all \
faults have healed, 4 the broker panicked, 5 a run was not deterministic.";

/// Injects faults into the broker and checks its invariants. The same seed gives the same run
#[derive(Parser)]
#[command(name = "chaos", version)]
#[command(max_term_width = HELP_WIDTH, after_help = AFTER_HELP)]
pub(crate) enum Command {
    /// Lists the scenarios, invariants, exemptions, faults, markers or seeded bugs
    List(list::ListArgs),
    /// Runs many seeds and checks the invariants of each run
    Run(run::RunArgs),
    /// Verifies and combines the parts of a campaign or an experiment (`--shard I/N --json FILE`)
    Merge(merge::MergeArgs),
    /// Replays one run, verifies that it is deterministic, and reports the verdict
    Replay(replay::ReplayArgs),
    /// Minimizes a failing run and explains it
    Shrink(shrink::ShrinkArgs),
    /// Finds the moment that decides a failure, by reseeding the run at different times
    Why(why::WhyArgs),
    /// Checks fault-free runs against a model of MQTT or a single node, or for superlinear cost
    Check(check::CheckArgs),
    /// Tests the checkers: edits the histories of passing runs, and counts the edits that they detect
    Mutate(mutate::MutateArgs),
    /// Compares architectures under the same clients and faults, or varies any key of a file
    Compare(compare::CompareArgs),
    /// Records a running broker's traffic as a file for `chaos compare --deployment`
    #[cfg(not(madsim))]
    Record(record::RecordArgs),
    /// Tests your own MQTT client, a program or a device, behind a fault proxy
    #[cfg(not(madsim))]
    Client(client::ClientArgs),
    /// Fits the cost model of `chaos compare` to this host; needs root for CPU quotas
    Fit(fit::FitArgs),
    /// Regenerates the data, charts and slides in docs/report; run it in the repository
    Study(compare::StudyArgs),
    /// Kills shard leaders and measures the failover time, in simulated time
    Failover(failover::FailoverArgs),
    /// Runs two architectures side by side as real processes, with a web page that injects faults
    #[cfg(not(madsim))]
    Demo(demo::DemoArgs),
    /// Injects faults into any MQTT broker or a running cluster, and checks its clients' history
    #[cfg(not(madsim))]
    Torture(torture::TortureArgs),
    /// Executes one run and prints its result for the parent process
    #[command(name = subprocess::SUBCOMMAND, hide = true)]
    Worker(worker::WorkerArgs),
    /// Prints a shell completion script
    Completions {
        /// Your shell
        shell: Shell,
    },
}

impl Command {
    /// Runs the subcommand, and returns its exit status.
    pub(crate) fn run(&self) -> Result<u8, String> {
        match self {
            Command::List(args) => list::list(args),
            Command::Run(args) => run::run(args),
            Command::Merge(args) => merge::merge(args),
            Command::Replay(args) => check::replay(&args.case).unwrap_or_else(|| replay::replay(args)),
            Command::Shrink(args) => check::replay(&args.case).unwrap_or_else(|| shrink::shrink(args)),
            Command::Why(args) => why::why(args),
            Command::Check(args) => check::check(args),
            Command::Mutate(args) => mutate::mutate(args),
            Command::Compare(args) => compare::run(args),
            #[cfg(not(madsim))]
            Command::Record(args) => record::record(args),
            #[cfg(not(madsim))]
            Command::Client(args) => client::client(args),
            Command::Fit(args) => fit::fit(args),
            Command::Study(args) => compare::study(args),
            Command::Failover(args) => failover::failover(args),
            #[cfg(not(madsim))]
            Command::Demo(args) => demo::demo(args),
            #[cfg(not(madsim))]
            Command::Torture(args) => torture::torture(args),
            Command::Worker(args) => worker::run(args),
            Command::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut Command::command(), "chaos", &mut script);
                print(&String::from_utf8_lossy(&script)).map(|()| 0)
            }
        }
    }

    /// The value of `--engine`, if the subcommand has that option.
    pub(crate) fn engine(&self) -> Option<Engine> {
        match self {
            Command::Run(args) => Some(args.runner.engine),
            Command::Merge(args) => Some(args.engine.value),
            Command::Replay(args) => Some(args.runner.engine),
            Command::Worker(args) => Some(args.runner.engine),
            _ => None,
        }
    }
}
