//! The command line of `quorate serve`. The crate `quorate-server` runs the node.

use clap::Args;
use quorate_common::address::Address;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_server::serve::{ServeArgs, run};
use std::path::{Path, PathBuf};

/// Serve MQTT, standalone or as a cluster member
#[derive(Args)]
pub(crate) struct ServeOptions {
    /// The configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Listen on this address instead of the configured ones; can be repeated
    #[arg(long, value_name = "ADDR:PORT")]
    listen: Vec<Address>,
    /// Use this data directory instead of the configured one
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Stop at EOF on standard input, so that this process does not outlive its parent
    #[arg(long)]
    until_stdin_ends: bool,
}

impl ServeOptions {
    pub(crate) fn to_args(&self) -> ServeArgs {
        ServeArgs {
            config: self.config.clone(),
            listen: self.listen.clone(),
            data: self.data.clone(),
            until_stdin_ends: self.until_stdin_ends,
        }
    }
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &ServeOptions) -> Result<(), Failure> {
    if options.config.is_none() && Path::new("quorate.toml").is_file() {
        write_stderr(
            "warning: ./quorate.toml is ignored, and the defaults apply; to use it, add --config quorate.toml\n",
        );
    }
    run(&options.to_args())
}
