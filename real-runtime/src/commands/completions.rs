//! `quorate completions`: prints a shell completion script.

use crate::commands::args::value;
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use std::io;

/// Defines the subcommand.
pub(super) fn command() -> Command {
    Command::new("completions").about("Print a shell completion script for commands and options").arg(
        Arg::new("shell")
            .value_name("SHELL")
            .required(true)
            .value_parser(value_parser!(Shell))
            .help("Your shell"),
    )
}

/// Prints the completion script for `root`, the definition of the whole command line.
pub(super) fn execute(matches: &ArgMatches, mut root: Command) {
    clap_complete::generate(value::<Shell>(matches, "shell"), &mut root, "quorate", &mut io::stdout());
}
