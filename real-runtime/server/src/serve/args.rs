//! The arguments of `quorate serve`.

use quorate_common::address::Address;
use std::path::PathBuf;

/// Arguments of `quorate serve`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServeArgs {
    /// The configuration file.
    pub config: Option<PathBuf>,
    /// If not empty, replaces the configured listen addresses.
    pub listen: Vec<Address>,
    /// Overrides the configured data directory.
    pub data: Option<PathBuf>,
    /// Whether to shut down at EOF on standard input.
    pub until_stdin_ends: bool,
}
