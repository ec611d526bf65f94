//! Arguments and value parsers that several subcommands share.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use quorate_common::config::ArchitectureOption;

/// The `--architecture` option.
#[derive(Args)]
pub(super) struct ArchitectureArg {
    /// The cluster architecture; docs/report/architectures.md compares them [default: ownership]
    #[arg(long, value_name = "NAME", value_parser = one_of(ArchitectureOption::all()))]
    architecture: Option<ArchitectureOption>,
}

impl ArchitectureArg {
    pub(super) fn or_default(&self) -> ArchitectureOption {
        self.architecture.unwrap_or_default()
    }
}

/// The `--replicas` option.
#[derive(Args)]
pub(crate) struct ReplicasArg {
    /// How many nodes hold each shard [default: 3, or 5 with five or more nodes]
    #[arg(
        long = "replicas",
        value_name = "N",
        allow_negative_numbers = true,
        value_parser = value_parser!(u8).range(1..)
    )]
    pub(crate) count: Option<u8>,
}

/// Parses one of the names in `choices` into its value. Unlike `ValueEnum`, this suits the types of other
/// crates.
pub(super) fn one_of<T: Copy + Send + Sync + 'static>(
    choices: impl IntoIterator<Item = (&'static str, T)>,
) -> impl TypedValueParser<Value = T> {
    let choices: Vec<_> = choices.into_iter().collect();
    PossibleValuesParser::new(choices.iter().map(|(name, _)| *name)).map(move |given| {
        choices.iter().find(|(name, _)| *name == given).expect("the parser admits only these names").1
    })
}
