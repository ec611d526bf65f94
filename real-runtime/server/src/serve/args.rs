//! The arguments of `quorate serve`. The doc comments are the help texts.

use quorate_common::address::Address;
use std::path::PathBuf;

/// Serve MQTT, standalone or as a cluster member
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct ServeArgs {
    /// The configuration file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Listen on this address instead of the configured ones; can be repeated
    #[arg(long, value_name = "ADDR:PORT")]
    pub listen: Vec<Address>,
    /// Use this data directory instead of the configured one
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Stop at EOF on standard input, so that this process does not outlive its parent
    #[arg(long)]
    pub until_stdin_ends: bool,
}
