//! Replicated users, which override the entries of the same name in a node's password file.

use super::stored::{decode, encode};
use super::{FileUsersAndRules, SettingUpdate};
use crate::auth::Passwords;
use broker_core::internal::admin::Settings;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const PREFIX: &str = "user/";
/// Marks a removed user whose sessions may still exist.
pub(super) const PURGE_PREFIX: &str = "purge/";
/// Set with the first replicated user and never removed, so that removing the last user does not
/// turn authentication off.
pub(super) const PASSWORDS_REQUIRED: &str = "passwords-required";

/// Maximum number of user names that one warning or note lists.
const NAMES_SHOWN_MAX: usize = 10;

/// The stored state of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoredUser {
    /// The password hash, in a format of the password file.
    Hash(String),
    /// A tombstone, which hides the user's entry in every member's password file.
    Removed,
}

impl StoredUser {
    /// The password hash. `None` for a tombstone.
    pub fn hash(&self) -> Option<&str> {
        match self {
            StoredUser::Hash(hash) => Some(hash),
            StoredUser::Removed => None,
        }
    }
}

pub(super) fn key(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// The replicated state of the user `name`.
pub fn get(settings: &Settings, name: &str) -> Option<StoredUser> {
    let key = key(name);
    Some(decode(&key, settings.get(&key)?).unwrap_or(StoredUser::Removed))
}

/// All replicated users and tombstones.
pub fn all(settings: &Settings) -> impl Iterator<Item = (&str, StoredUser)> {
    settings
        .with_prefix(PREFIX)
        .map(|(key, value)| (&key[PREFIX.len()..], decode(key, value).unwrap_or(StoredUser::Removed)))
}

/// Whether `name` can log in with a password at a node with these `files`.
pub fn exists(files: &FileUsersAndRules, settings: &Settings, name: &str) -> bool {
    get(settings, name).map_or_else(|| files.hash_of(name).is_some(), |user| user != StoredUser::Removed)
}

/// Whether a node with these `files` checks passwords.
pub fn are_required(files: &FileUsersAndRules, settings: &Settings) -> bool {
    files.passwords.is_some() || settings.get(PASSWORDS_REQUIRED).is_some()
}

/// The password file overlaid by the replicated users. `None` if passwords are not checked.
pub(crate) fn effective(files: &FileUsersAndRules, settings: &Settings) -> Option<Arc<Passwords>> {
    if !are_required(files, settings) {
        return None;
    }
    let file = files.passwords.clone().unwrap_or_default();
    if settings.with_prefix(PREFIX).next().is_none() {
        return Some(file);
    }
    Some(Arc::new(file.overlaid(all(settings).map(|(name, user)| match user {
        StoredUser::Hash(hash) => (name, Some(hash)),
        StoredUser::Removed => (name, None),
    }))))
}

/// The hash of `name` at a node with these `files`.
pub(crate) fn hash_of(files: &FileUsersAndRules, settings: &Settings, name: &str) -> Option<String> {
    match get(settings, name) {
        Some(StoredUser::Hash(hash)) => Some(hash),
        Some(StoredUser::Removed) => None,
        None => files.hash_of(name).map(str::to_owned),
    }
}

/// Updates an `earlier` result of [`effective`] for the users in `names`, who have changed since.
pub(crate) fn updated(
    earlier: &Passwords,
    files: &FileUsersAndRules,
    settings: &Settings,
    names: &[&str],
) -> Arc<Passwords> {
    Arc::new(earlier.overlaid(names.iter().map(|name| (*name, hash_of(files, settings, name)))))
}

/// A warning if replicated users override entries that differ between `files` and the `new` password file.
pub fn override_warning(files: &FileUsersAndRules, settings: &Settings, new: &Passwords) -> Option<String> {
    let overridden = all(settings).filter(|(name, user)| {
        let hash = new.hash_of(name);
        hash != files.hash_of(name) && hash != user.hash()
    });
    let names: Vec<String> = overridden.map(|(name, _)| name.to_owned()).collect();
    let text = "the replicated settings override these changed users of the password file (see `quorate users list`)";
    name_list(text, &names)
}

/// `text` followed by the first `names`. `None` if there are no names.
pub(super) fn name_list(text: &str, names: &[String]) -> Option<String> {
    counted_name_list(text, names.iter().map(String::as_str), names.len())
}

/// Like [`name_list`], for `count` names of which only the first are read.
pub(super) fn counted_name_list<'n>(
    text: &str,
    names: impl Iterator<Item = &'n str>,
    count: usize,
) -> Option<String> {
    let shown: Vec<&str> = names.take(NAMES_SHOWN_MAX).collect();
    let more = if count > shown.len() { format!(" and {} more", count - shown.len()) } else { String::new() };
    (!shown.is_empty()).then(|| format!("{text}: {}{more}", shown.join(", ")))
}

/// The entries that add a user or change a password.
pub fn set(name: &str, hash: &str) -> Vec<SettingUpdate> {
    vec![
        (key(name), Some(encode(&StoredUser::Hash(hash.to_owned())))),
        (PASSWORDS_REQUIRED.to_owned(), Some(encode(&true))),
        end_purge(name),
    ]
}

/// The entries that remove a user, and record that the user's sessions must be deleted.
pub fn remove(settings: &Settings, name: &str) -> Vec<SettingUpdate> {
    vec![(key(name), Some(encode(&StoredUser::Removed))), claim_purge(settings, name)]
}

/// The entries that remove the override of `name`, so that the password files apply.
pub fn unset(name: &str) -> Vec<SettingUpdate> {
    vec![(key(name), None), end_purge(name)]
}

/// The removed users whose sessions may still exist, each with the settings revision at which their deletion
/// was last claimed ([`claim_purge`]).
pub fn purges(settings: &Settings) -> impl Iterator<Item = (&str, u64)> {
    settings
        .with_prefix(PURGE_PREFIX)
        .filter_map(|(key, value)| Some((&key[PURGE_PREFIX.len()..], decode(key, value)?)))
}

/// The entry with which a node announces that it is deleting the sessions of `name`.
pub fn claim_purge(settings: &Settings, name: &str) -> SettingUpdate {
    (format!("{PURGE_PREFIX}{name}"), Some(encode(&settings.revision())))
}

/// The entry that records that the sessions of `name` are deleted.
pub fn end_purge(name: &str) -> SettingUpdate {
    (format!("{PURGE_PREFIX}{name}"), None)
}
