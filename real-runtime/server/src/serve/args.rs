//! The arguments of `quorate serve`.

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
