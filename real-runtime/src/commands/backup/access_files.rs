//! Copies a node's password file and access rules into a backup, and out of it.

use crate::config::{AclRule, Source};
use crate::error::Failure;
use broker_core::internal::backup::SettingsEntries;
use bytes::Bytes;
use serde::Serialize;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

const PASSWORDS: &str = "passwords";
const RULES: &str = "acl.toml";
/// The prefix of a file's key among the settings of a backup.
const PREFIX: &str = "file/";

#[derive(Serialize)]
struct Rules {
    acl: Vec<AclRule>,
}

/// Reads the password file and access rules of the configuration at `path`, if there is one.
pub(super) fn read(path: Option<&Path>) -> Result<SettingsEntries, Failure> {
    let Some(path) = path else { return Ok(Vec::new()) };
    let (config, _) = Source::read(path)?.parse_all()?;
    let mut entries = Vec::new();
    if let Some(file) = &config.password_file {
        let bytes = fs::read(file).map_err(|error| {
            Failure::run(format!(
                "cannot read {}: {error}; run this command as the node's user",
                file.display()
            ))
        })?;
        entries.push((format!("{PREFIX}{PASSWORDS}"), bytes.into()));
    }
    if !config.acl.is_empty() {
        let text = toml::to_string(&Rules { acl: config.acl }).expect("the rules were read from TOML");
        entries.push((format!("{PREFIX}{RULES}"), text.into()));
    }
    Ok(entries)
}

/// The files among `settings`. Their names are fixed, so a backup cannot name another path.
pub(super) fn files(settings: &SettingsEntries) -> impl Iterator<Item = (&'static str, &Bytes)> {
    [PASSWORDS, RULES].into_iter().filter_map(|name| {
        settings
            .iter()
            .find(|(key, _)| key.strip_prefix(PREFIX) == Some(name))
            .map(|(_, bytes)| (name, bytes))
    })
}

/// Writes the files among `settings` to the new directory `dir`, readable only by the owner.
pub(super) fn extract(settings: &SettingsEntries, dir: &Path) -> Result<(), Failure> {
    let writing = || -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(dir)?;
        files(settings).try_for_each(|(name, bytes)| {
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(dir.join(name))?.write_all(bytes)
        })
    };
    writing().map_err(|error| {
        Failure::run(format!("cannot create {}: {error}; choose a new directory", dir.display()))
    })
}
