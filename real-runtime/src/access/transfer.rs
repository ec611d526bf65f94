//! Exports the access settings into a backup, and imports them from one.

use super::rules::{self, RuleList};
use super::stored::{decode, encode};
use super::users::{self, User};
use super::{Entry, FileAccess};
use crate::auth::{PasswordFileError, Passwords};
use crate::config::{AclRule, Config};
use broker_core::internal::admin::{Settings, SettingsChange};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Like [`export`], for a node that is not running. Reads the password file of `config`.
///
/// # Errors
/// If the password file cannot be used.
pub(crate) fn export_offline(
    config: &Config,
    settings: &Settings,
) -> Result<Vec<(String, Bytes)>, PasswordFileError> {
    let passwords = config.password_file.as_deref().map(Passwords::read).transpose()?.map(Arc::new);
    Ok(export(&FileAccess { passwords, acl: config.acl.as_slice().into() }, settings))
}

/// All replicated settings, plus the users and rules of `files` in the form of settings.
pub(crate) fn export(files: &FileAccess, settings: &Settings) -> Vec<(String, Bytes)> {
    let mut entries = BTreeMap::new();
    if let Some(passwords) = &files.passwords {
        entries.insert(users::PASSWORDS_REQUIRED.to_owned(), encode(&true));
        let entry = |(name, hash): (&str, &str)| (users::key(name), encode(&User::Hash(hash.to_owned())));
        entries.extend(passwords.entries().map(entry));
    }
    entries.extend(settings.iter().map(|(key, value)| (key.to_owned(), value.clone())));
    if !files.acl.is_empty() {
        let mut list = RuleList::read(settings).unwrap_or_default();
        for rule in files.acl.iter() {
            list.insert(list.rules.len(), rule.clone());
        }
        entries.insert(rules::KEY.to_owned(), encode(&list));
    }
    entries.into_iter().collect()
}

/// The change that makes the exported `entries` effective at a node with these `files` and
/// `settings`, and remarks for the operator. A second import of the same entries changes nothing.
pub(crate) fn import(
    files: &FileAccess,
    settings: &Settings,
    entries: Vec<(String, Bytes)>,
) -> (SettingsChange, Vec<String>) {
    let (mut changed, mut notes): (Vec<Entry>, _) = (Vec::new(), Vec::new());
    let (mut imported, mut in_file, mut overridden) = (0, 0, 0);
    for (key, value) in entries {
        if key == rules::KEY {
            changed.extend(import_rules(files, settings, &RuleList::decode(&value), &mut notes));
            continue;
        }
        if let Some(name) = key.strip_prefix(users::PREFIX) {
            let (user, file_hash) = (decode::<User>(&key, &value), files.hash_of(name));
            if file_hash.is_some_and(|hash| user == Some(User::Hash(hash.to_owned()))) {
                in_file += 1;
                changed.push((key, None));
                continue;
            }
            imported += usize::from(matches!(user, Some(User::Hash(_))));
            overridden += usize::from(file_hash.is_some());
        }
        if key == users::PASSWORDS_REQUIRED && !users::are_required(files, settings) {
            notes.push(
                "passwords are now checked, as in the backup; clients without a user name need \
                 `allow_anonymous = true`"
                    .to_owned(),
            );
        }
        changed.push((key, Some(value)));
    }
    let counts = [
        (imported, "users stored in the replicated settings"),
        (in_file, "users that the password file already has with the same password"),
        (overridden, "entries of the password file that the backup overrides (see `quorate users list`)"),
    ];
    notes.extend(
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, text)| format!("{text}: {count}")),
    );
    changed.retain(|(key, value)| settings.get(key) != value.as_ref());
    (SettingsChange { expected_revision: Some(settings.revision()), entries: changed }, notes)
}

/// Puts the rules of `backup` before the other replicated rules.
fn import_rules(
    files: &FileAccess,
    settings: &Settings,
    backup: &RuleList,
    notes: &mut Vec<String>,
) -> Option<Entry> {
    let all: Vec<AclRule> = backup.rules.iter().map(|stored| stored.rule.clone()).collect();
    // The file's rules are evaluated last, so only a suffix can be left out without reordering.
    let wanted = all.strip_suffix(&*files.acl).unwrap_or_else(|| {
        notes
            .push("the [[acl]] rules of this node differ from the backup's, and apply after them".to_owned());
        &all
    });
    if wanted.is_empty() && !files.acl.is_empty() {
        return None;
    }
    let mut list = RuleList::read(settings).unwrap_or_default();
    if !list.rules.iter().map(|stored| &stored.rule).take(wanted.len()).eq(wanted) {
        list.rules.retain(|stored| !wanted.contains(&stored.rule));
        for (index, rule) in wanted.iter().enumerate() {
            list.insert(index, rule.clone());
        }
    }
    notes.push(format!("access rules stored in the replicated settings: {}", wanted.len()));
    Some(list.entry())
}
