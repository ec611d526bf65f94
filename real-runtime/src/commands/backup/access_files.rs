//! The users and access rules of a backup: reads them from a stopped node's files, and writes them
//! out as files.

use broker_core::internal::backup::SettingsEntries;
use quorate_common::config::{AclRule, ConfigSource};
use quorate_common::error::Failure;
use quorate_node::access::{FileUsersAndRules, transfer};
use quorate_node::auth::Passwords;
use serde::Serialize;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;

#[derive(Serialize)]
struct ExportedAcl {
    acl: Vec<AclRule>,
}

/// Reads the password file and access rules of the configuration at `path`, if there is one.
pub(super) fn read(path: Option<&Path>) -> Result<FileUsersAndRules, Failure> {
    let Some(path) = path else { return Ok(FileUsersAndRules::default()) };
    let config = ConfigSource::read(path)?.for_admin_command().parse()?;
    let passwords = config.password_file.as_deref().map(Passwords::read).transpose();
    let passwords = passwords.map_err(|error| Failure::run(error.to_string()))?;
    Ok(FileUsersAndRules { passwords: passwords.map(Arc::new), acl: config.acl.into() })
}

/// Writes the users and rules of `settings` to the new directory `dir`, readable only by the owner.
pub(super) fn extract(settings: &SettingsEntries, dir: &Path) -> Result<(), Failure> {
    let users = transfer::users_in(settings);
    let passwords: String = users.iter().flat_map(|(name, hash)| [*name, ":", hash, "\n"]).collect();
    let acl = transfer::rules_in(settings);
    let rules = match acl.is_empty() {
        true => String::new(),
        false => toml::to_string(&ExportedAcl { acl }).expect("rules are representable as TOML"),
    };
    let files = [("passwords", passwords), ("acl.toml", rules)];
    let writing = || -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(dir)?;
        files.iter().filter(|(_, text)| !text.is_empty()).try_for_each(|(name, text)| {
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(dir.join(name))?;
            file.write_all(text.as_bytes())
        })
    };
    writing().map_err(|error| {
        Failure::run(format!("cannot create {}: {error}; choose a new directory", dir.display()))
    })
}
