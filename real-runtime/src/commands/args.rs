//! Argument definitions and accessors that several subcommands share.

use clap::{Arg, ArgAction, ArgMatches, value_parser};

/// A `--name` switch without a value.
pub(super) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// The value of an argument that is required or has a default.
pub(super) fn value<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> T {
    matches.get_one::<T>(name).cloned().expect("the argument is required or has a default")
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
