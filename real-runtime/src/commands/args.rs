//! Argument definitions and accessors that several subcommands share.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, ArgMatches, value_parser};
use quorate_common::config::ArchitectureOption;

/// A `--name` switch without a value.
pub(super) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// The value of an argument that is required or has a default.
pub(super) fn value<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> T {
    matches.get_one::<T>(name).cloned().expect("the argument is required or has a default")
}

/// The `--architecture NAME` option.
pub(super) fn architecture_option() -> Arg {
    Arg::new("architecture")
        .long("architecture")
        .value_name("NAME")
        .value_parser(PossibleValuesParser::new(ArchitectureOption::ALL.map(|(name, _)| name)))
        .help("The cluster architecture; docs/report/architectures.md compares them [default: ownership]")
}

/// The value of [`architecture_option`].
pub(super) fn architecture(matches: &ArgMatches) -> ArchitectureOption {
    let requested = matches.get_one::<String>("architecture").map(String::as_str);
    let found = ArchitectureOption::ALL.into_iter().find(|(name, _)| Some(*name) == requested);
    found.map(|(_, architecture)| architecture).unwrap_or_default()
}

/// The command-line argument for a replica count.
pub(super) fn replicas_argument() -> Arg {
    Arg::new("replicas")
        .value_name("N")
        .allow_negative_numbers(true)
        .value_parser(value_parser!(u8).range(1..))
}

/// The `--replicas N` option.
pub(super) fn replicas_option() -> Arg {
    replicas_argument()
        .long("replicas")
        .help("How many nodes hold each shard [default: 3, or 5 with five or more nodes]")
}
