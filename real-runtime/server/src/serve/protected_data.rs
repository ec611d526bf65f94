//! Keeps a node without `--config` from serving data that a configuration protects.
//!
//! Passwords, access rules and certificates are named in the configuration file, so the defaults would give the
//! data to any client. An empty file in the data directory records that its last configuration had such options.
//! A member needs no such file, because its data never opens without its `[cluster]` section.

use quorate_common::config::{Config, ConfigSource, Listeners};
use quorate_common::error::Failure;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

const MARKER: &str = "needs-config";
/// The configuration file that an operator most probably meant to pass.
const USUAL_FILE: &str = "quorate.toml";

/// Checks that a node may open `data` without a configuration file.
///
/// # Errors
/// If the last configuration has restricted the access to the data, or `./quorate.toml` does.
pub(super) fn check_unconfigured(data: &Path) -> Result<(), Failure> {
    // The marker is missing if an earlier version has written the data.
    let file = match ConfigSource::read(Path::new(USUAL_FILE)).and_then(|source| source.parse()) {
        Ok(config) if restricts_access(&config) && is_same_directory(&config.data, data) => USUAL_FILE,
        _ if data.join(MARKER).exists() => "FILE",
        _ => return Ok(()),
    };
    Err(Failure::run(format!(
        "the data in {} is protected by the passwords, access rules or certificates of a configuration file; start \
         with --config {file}, or choose another directory with --data. To serve this data without protection, pass \
         a file without those options",
        data.display()
    )))
}

/// Records whether the data of the node that runs with `config` `is_protected`.
///
/// # Errors
/// If the directory is not writable.
pub(super) fn record(config: &Config, is_protected: bool) -> Result<(), Failure> {
    let (marker, is_needed) = (config.data.join(MARKER), is_protected && config.cluster.is_none());
    let change = || -> io::Result<()> {
        match (is_needed, marker.try_exists()?) {
            (true, false) => drop(OpenOptions::new().append(true).create(true).mode(0o600).open(&marker)?),
            (false, true) => fs::remove_file(&marker)?,
            _ => return Ok(()),
        }
        File::open(&config.data)?.sync_all()
    };
    change()
        .map_err(|error| Failure::run(format!("cannot update {}: {error}; check the disk", marker.display())))
}

/// Whether `config` keeps some clients from some topics.
pub(super) fn restricts_access(config: &Config) -> bool {
    config.password_file.is_some()
        || !config.acl.is_empty()
        || Listeners::new(config).iter().any(|listener| listener.login.requires_certificate)
}

fn is_same_directory(first: &Path, second: &Path) -> bool {
    first.canonicalize().is_ok_and(|first| second.canonicalize().is_ok_and(|second| first == second))
}
