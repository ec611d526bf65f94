//! The command line of `quorate serve`.

use clap::Args;
use quorate_common::address::Address;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Arguments of `quorate serve`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServeArgs {
    /// The configuration file.
    pub config: Option<PathBuf>,
    /// The `--listen` values that are IP addresses. If this or `listen_names` is non-empty, the two
    /// replace the configured listen addresses.
    pub listen: Vec<SocketAddr>,
    /// The `--listen` values that have host names.
    pub listen_names: Vec<Address>,
    /// Overrides the configured data directory.
    pub data: Option<PathBuf>,
    /// Whether to shut down at EOF on standard input.
    pub until_stdin_ends: bool,
}

impl ServeArgs {
    pub(crate) fn from_options(options: &Options) -> Self {
        let listen = || options.listen.iter();
        ServeArgs {
            config: options.config.clone(),
            listen: listen().filter_map(Address::socket_addr).collect(),
            listen_names: listen().filter(|address| address.socket_addr().is_none()).cloned().collect(),
            data: options.data.clone(),
            until_stdin_ends: options.until_stdin_ends,
        }
    }
}

/// Serve MQTT, standalone or as a cluster member
#[derive(Args)]
pub(crate) struct Options {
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
