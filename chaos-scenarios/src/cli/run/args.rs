//! The arguments of `chaos run`.

use crate::check::architectures;
use crate::cli::args::{EngineArgs, JobsArg, SeededBugArg};
use crate::cli::output::OutputArgs;
use crate::cli::parsers::{MaybeDefault, MaybeDefaultParser, parse_shard};
use clap::{Args, value_parser};

#[derive(Args)]
pub(crate) struct RunArgs {
    /// A scenario file in TOML; see docs/reference/scenario-files.md
    #[arg(conflicts_with_all = ["scenario", "cluster", "architecture"], help_heading = "Scenarios")]
    pub(super) file: Option<String>,
    /// Only this scenario [default: all single-node scenarios, in rotation]
    #[arg(long, help_heading = "Scenarios")]
    pub(super) scenario: Option<String>,
    /// All cluster scenarios
    #[arg(long, conflicts_with = "scenario", help_heading = "Scenarios")]
    pub(super) cluster: bool,
    /// All scenarios of this architecture
    #[arg(long, value_name = "NAME", conflicts_with_all = ["scenario", "cluster"])]
    #[arg(value_parser = architectures::all().iter().map(|it| it.name).collect::<Vec<_>>())]
    #[arg(help_heading = "Scenarios")]
    pub(super) architecture: Option<String>,
    #[command(flatten, next_help_heading = "Scenarios")]
    pub(crate) runner: EngineArgs,
    #[command(flatten, next_help_heading = "Scenarios")]
    pub(super) seeded: SeededBugArg,
    /// Check all invariants, even those that the architecture does not guarantee
    #[arg(long, help_heading = "Scenarios")]
    pub(super) strict: bool,

    /// The number of seeds
    #[arg(long, value_name = "N", default_value = "2000", help_heading = "Size")]
    #[arg(value_parser = MaybeDefaultParser(value_parser!(u64)))]
    pub(super) seeds: MaybeDefault<u64>,
    /// Start new runs for M minutes; needs an engine other than `des` [default of `process`: 5]
    #[arg(long, value_name = "M", conflicts_with = "seeds", help_heading = "Size")]
    pub(super) minutes: Option<u64>,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0, help_heading = "Size")]
    pub(super) from: u64,
    #[command(flatten, next_help_heading = "Size")]
    pub(super) jobs: JobsArg,
    /// Stop at the first failing seed; known regression seeds are skipped
    #[arg(long, help_heading = "Size")]
    pub(super) until_failure: bool,
    /// Continue until N more runs reach no new coverage point, packet or fault phase
    #[arg(long, value_name = "N", conflicts_with = "pieces", help_heading = "Size")]
    pub(super) until_plateau: Option<u64>,
    /// Run one of N equal parts; `chaos merge` combines their --json files
    #[arg(long, value_name = "I/N", value_parser = parse_shard, help_heading = "Size")]
    pub(super) shard: Option<(usize, usize)>,

    #[command(flatten, next_help_heading = "Results")]
    pub(super) output: OutputArgs,
    /// Save checkpoints in DIR, and resume from them after an interruption
    #[arg(long, value_name = "DIR", conflicts_with = "until_failure", help_heading = "Results")]
    pub(super) pieces: Option<String>,
    /// Runs in each checkpoint [default: 1000]
    #[arg(long, value_name = "N", requires = "pieces", help_heading = "Results")]
    #[arg(value_parser = value_parser!(u64).range(1..))]
    pub(super) piece_size: Option<u64>,
    /// For job schedulers: exit with 0 if the part is complete, even if runs failed, and with 75 if it was
    /// interrupted
    #[arg(long, requires = "json", help_heading = "Results")]
    pub(super) batch: bool,
}

impl RunArgs {
    /// The options that a replay of a failed run needs, each with a leading space.
    pub(super) fn replay_options(&self) -> String {
        self.seeded.option() + if self.strict { " --strict" } else { "" }
    }
}
