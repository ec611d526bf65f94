//! `quorate completions`: prints a shell completion script.

use clap::{Args, Command};
use clap_complete::Shell;
use std::io;

/// Print a shell completion script for commands and options
#[derive(Args)]
pub(crate) struct CompletionsOptions {
    /// Your shell
    shell: Shell,
}

/// Prints the completion script for `root`, the definition of the whole command line.
pub(super) fn execute(options: &CompletionsOptions, mut root: Command) {
    clap_complete::generate(options.shell, &mut root, "quorate", &mut io::stdout());
}
