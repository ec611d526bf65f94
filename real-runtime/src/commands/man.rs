//! `quorate man`: writes man pages.

use crate::commands::args::value;
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::error::Failure;
use std::fs;
use std::path::PathBuf;

/// Defines the subcommand.
pub(super) fn command() -> Command {
    Command::new("man").about("Write man pages for all commands to a directory").arg(
        Arg::new("folder")
            .value_name("DIR")
            .required(true)
            .value_parser(value_parser!(PathBuf))
            .help("The output directory; created if it does not exist"),
    )
}

/// Writes a man page for `root` and for each of its subcommands: `quorate.1`, `quorate-serve.1`,
/// and so on.
pub(super) fn execute(matches: &ArgMatches, root: Command) -> Result<(), Failure> {
    let dir: PathBuf = value(matches, "folder");
    fs::create_dir_all(&dir).and_then(|()| clap_mangen::generate_to(root, &dir)).map_err(|error| {
        Failure::run(format!(
            "cannot write man pages to {}: {error}; choose another directory",
            dir.display()
        ))
    })
}
