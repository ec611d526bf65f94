//! The subcommands of `chaos`. The documentation comment of a subcommand or argument is its help text.

use super::print::print;
use super::{check, compare, failover, fit, list, merge, mutate, replay, run, shrink, why, worker};
#[cfg(not(madsim))]
use super::{client, demo, record, torture};
use crate::run::engines::{Engine, subprocess};
use clap::{CommandFactory as _, Parser};
use clap_complete::Shell;
use quorate_common::help;

/// The headings in `--help`, each with its first subcommand.
const HEADINGS: [(&str, &str); 5] = [
    ("Find and explain failures", "run"),
    ("Compare architectures", "compare"),
    ("Test your own software", "client"),
    ("Develop Quorate", "check"),
    ("Tools", "completions"),
];

const AFTER_HELP: &str = "\
Examples:
  chaos list scenarios                                               show the built-in scenarios
  chaos run --scenario queued-at-crash --seeds 20                    run 20 seeds of one of them
  chaos replay queued-at-crash 5                                     replay a run that passes
  chaos replay queued-at-crash 5 --seeded-bug early-acknowledgement  see it fail with a bug
  chaos shrink queued-at-crash 5 --seeded-bug early-acknowledgement  minimize that failure

Exit status: 0 all invariants hold, 1 an invariant is violated, 2 usage error, 3 no progress after all \
faults have healed, 4 the broker panicked, 5 a run was not deterministic.";

/// Injects faults into the broker and checks its invariants. The same seed gives the same run
#[derive(Parser)]
#[command(name = "chaos", version)]
#[command(max_term_width = help::WIDTH, after_help = AFTER_HELP)]
pub(crate) enum ChaosCommand {
    /// Runs many seeds and checks the invariants of each run
    Run(run::RunArgs),
    /// Replays one run, verifies that it is deterministic, and reports the verdict
    Replay(replay::ReplayArgs),
    /// Minimizes a failing run and explains it
    Shrink(shrink::ShrinkArgs),
    /// Finds the moment that decides a failure, by reseeding the run at different times
    Why(why::WhyArgs),
    /// Lists the scenarios, invariants, exemptions, faults, markers or seeded bugs
    List(list::ListArgs),
    /// Verifies and combines the parts of a campaign or an experiment (`--shard I/N --json FILE`)
    Merge(merge::MergeArgs),
    /// Compares architectures under the same clients and faults, or varies any key of a file
    Compare(compare::CompareArgs),
    /// Runs two architectures side by side as real processes, with a web page that injects faults
    #[cfg(not(madsim))]
    Demo(demo::DemoArgs),
    /// Records a running broker's traffic as a file for `chaos compare --deployment`
    #[cfg(not(madsim))]
    Record(record::RecordArgs),
    /// Fits the cost model of `chaos compare` to this host; needs root for CPU quotas
    Fit(fit::FitArgs),
    /// Kills shard leaders and measures the failover time, in simulated time
    Failover(failover::FailoverArgs),
    /// Tests your own MQTT client, a program or a device, behind a fault proxy
    #[cfg(not(madsim))]
    Client(client::ClientArgs),
    /// Injects faults into any MQTT broker or a running cluster, and checks its clients' history
    #[cfg(not(madsim))]
    Torture(torture::TortureArgs),
    /// Checks fault-free runs against a model of MQTT or a single node, or for superlinear cost
    Check(check::CheckArgs),
    /// Tests the checkers: edits the histories of passing runs, and counts the edits that they detect
    Mutate(mutate::MutateArgs),
    /// Regenerates the data, charts and slides in docs/report; run it in the repository
    Study(compare::StudyArgs),
    /// Executes one run and prints its result for the parent process
    #[command(name = subprocess::SUBCOMMAND, hide = true)]
    Worker(worker::WorkerArgs),
    /// Prints a shell completion script
    Completions {
        /// Your shell
        shell: Shell,
    },
}

impl ChaosCommand {
    /// Defines the whole command line. The help lists the subcommands in the order of their variants.
    pub(crate) fn definition() -> clap::Command {
        let root = ChaosCommand::command();
        let commands: Vec<(&str, String)> = (root.get_subcommands().filter(|it| !it.is_hide_set()))
            .map(|it| (it.get_name(), it.get_about().map(ToString::to_string).unwrap_or_default()))
            .collect();
        let template = help::template(&commands, &HEADINGS);
        root.help_template(template)
    }

    /// Runs the subcommand, and returns its exit status.
    pub(crate) fn run(&self) -> Result<u8, String> {
        match self {
            ChaosCommand::List(args) => list::list(args),
            ChaosCommand::Run(args) => run::run(args),
            ChaosCommand::Merge(args) => merge::merge(args),
            ChaosCommand::Replay(args) => check::replay(&args.case).unwrap_or_else(|| replay::replay(args)),
            ChaosCommand::Shrink(args) => check::replay(&args.case).unwrap_or_else(|| shrink::shrink(args)),
            ChaosCommand::Why(args) => why::why(args),
            ChaosCommand::Check(args) => check::check(args),
            ChaosCommand::Mutate(args) => mutate::mutate(args),
            ChaosCommand::Compare(args) => compare::run(args),
            #[cfg(not(madsim))]
            ChaosCommand::Record(args) => record::record(args),
            #[cfg(not(madsim))]
            ChaosCommand::Client(args) => client::client(args),
            ChaosCommand::Fit(args) => fit::fit(args),
            ChaosCommand::Study(args) => compare::study(args),
            ChaosCommand::Failover(args) => failover::failover(args),
            #[cfg(not(madsim))]
            ChaosCommand::Demo(args) => demo::demo(args),
            #[cfg(not(madsim))]
            ChaosCommand::Torture(args) => torture::torture(args),
            ChaosCommand::Worker(args) => worker::run(args),
            ChaosCommand::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut ChaosCommand::command(), "chaos", &mut script);
                print(&String::from_utf8_lossy(&script)).map(|()| 0)
            }
        }
    }

    /// The value of `--engine`, if the subcommand has that option.
    pub(crate) fn engine(&self) -> Option<Engine> {
        match self {
            ChaosCommand::Run(args) => Some(args.runner.engine),
            ChaosCommand::Replay(args) => Some(args.runner.engine),
            ChaosCommand::Worker(args) => Some(args.runner.engine),
            _ => None,
        }
    }
}
