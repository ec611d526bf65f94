//! `quorate man`: writes man pages.

use clap::{Args, Command};
use quorate_common::error::Failure;
use std::fs;
use std::path::PathBuf;

/// Write man pages for all commands to a directory
#[derive(Args)]
pub(crate) struct ManOptions {
    /// The output directory; created if it does not exist
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Writes a man page for `root` and for each of its subcommands: `quorate.1`, `quorate-serve.1`,
/// and so on.
pub(super) fn execute(options: &ManOptions, root: Command) -> Result<(), Failure> {
    let dir = &options.folder;
    fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(root, dir)).map_err(|error| {
        Failure::run(format!(
            "cannot write man pages to {}: {error}; choose another directory",
            dir.display()
        ))
    })
}
