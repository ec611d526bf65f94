//! Exports the access settings into a backup, and imports them from one.

use super::rules::{self, RuleList};
use super::stored::{decode, encode};
use super::users::{self, StoredUser, counted_name_list, name_list};
use super::{FileUsersAndRules, SettingUpdate, archive, bans, definitions, limits, revocations};
use crate::auth::Passwords;
use broker_core::internal::admin::Settings;
use broker_core::internal::archive::ArchivePolicy;
use broker_core::internal::base::ids::ARCHIVE_STOPPED_PREFIX;
use bytes::Bytes;
use quorate_common::config::AclRule;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The key under which a backup names its source. It is not a replicated setting, so a restore skips it.
const ORIGIN_KEY: &str = "origin";

/// The entry that marks a backup as one of the cluster or standalone node with the random `id`.
pub fn origin_entry(id: u64) -> (String, Bytes) {
    (ORIGIN_KEY.to_owned(), encode(&format!("{id:016x}")))
}

/// The ID of the cluster or standalone node that the exported `entries` come from.
pub fn origin_in(entries: &[(String, Bytes)]) -> Option<String> {
    decode(ORIGIN_KEY, &entries.iter().rfind(|(key, _)| key == ORIGIN_KEY)?.1)
}

/// The number of exported settings of each kind.
#[derive(Debug, Serialize)]
pub struct AccessCounts {
    pub users: usize,
    pub rules: usize,
    pub bans: usize,
    pub revocations: usize,
    pub limits: usize,
}

/// Counts the exported `entries`.
pub fn count(entries: &[(String, Bytes)]) -> AccessCounts {
    let with = |prefix| entries.iter().filter(|(key, _)| key.starts_with(prefix)).count();
    AccessCounts {
        users: users_in(entries).len(),
        rules: rules_in(entries).len(),
        bans: with(bans::PREFIX),
        revocations: with(revocations::PREFIX),
        limits: with(limits::PREFIX),
    }
}

/// The names and password hashes among the exported `entries`.
pub fn users_in(entries: &[(String, Bytes)]) -> Vec<(&str, String)> {
    let users = entries.iter().filter_map(|(key, value)| {
        Some((key.strip_prefix(users::PREFIX)?, decode::<StoredUser>(key, value)?.hash()?.to_owned()))
    });
    users.collect()
}

/// The rules among the exported `entries`.
pub fn rules_in(entries: &[(String, Bytes)]) -> Vec<AclRule> {
    let lists = entries.iter().filter(|(key, _)| key == rules::KEY);
    lists.flat_map(|(_, value)| RuleList::decode(value).rules).map(|stored| stored.rule).collect()
}

/// All replicated settings, plus the users and rules of `files` in the form of settings.
pub fn export(files: &FileUsersAndRules, settings: &Settings) -> Vec<(String, Bytes)> {
    let mut entries = BTreeMap::new();
    if let Some(passwords) = &files.passwords {
        entries.insert(users::PASSWORDS_REQUIRED.to_owned(), encode(&true));
        let entry =
            |(name, hash): (&str, &str)| (users::key(name), encode(&StoredUser::Hash(hash.to_owned())));
        entries.extend(passwords.entries().map(entry));
    }
    // Omit the purge markers of removed users, or a restore would delete sessions while still loading them.
    let replicated = settings.iter().filter(|(key, _)| !key.starts_with(users::PURGE_PREFIX));
    // The target of a restore has other disks.
    let replicated = replicated.filter(|(key, _)| !key.starts_with(ARCHIVE_STOPPED_PREFIX));
    entries.extend(replicated.map(|(key, value)| (key.to_owned(), value.clone())));
    if !files.acl.is_empty() {
        let mut list = RuleList::read(settings).unwrap_or_default();
        for rule in files.acl.iter() {
            list.insert(list.rules.len(), rule.clone());
        }
        entries.insert(rules::KEY.to_owned(), encode(&list));
    }
    entries.into_iter().collect()
}

/// Computes the settings change that imports a backup's `entries` at a node with these `files` and
/// `settings`, and notes for the operator. A second import of the same entries changes nothing.
///
/// The target cluster keeps its other users, rules, bans, revocations and limits. If a user is in both the
/// backup and the target, the backup's password wins, because the restored sessions belong to that user. A
/// user who was removed at the target stays removed. `own` holds the target's users, for the notes.
pub fn import(
    files: &FileUsersAndRules,
    settings: &Settings,
    own: &Passwords,
    entries: Vec<(String, Bytes)>,
) -> (Vec<SettingUpdate>, Vec<String>) {
    let (mut changed, mut notes): (Vec<SettingUpdate>, _) = (Vec::new(), Vec::new());
    let (mut overridden, mut removed) = (Vec::new(), Vec::new());
    let mut replaced = BTreeSet::new();
    for (key, value) in entries.into_iter().filter(|(key, _)| key != ORIGIN_KEY) {
        if key == rules::KEY {
            changed.extend(import_rules(files, settings, &RuleList::decode(&value), &mut notes));
            continue;
        }
        if key == ArchivePolicy::KEY {
            changed.extend(archive::restored(settings, &value));
            continue;
        }
        if let Some(name) = key.strip_prefix(users::PREFIX) {
            let user = decode::<StoredUser>(&key, &value).unwrap_or(StoredUser::Removed);
            // Keep a user who exists in the target cluster, although the backup marks the user as removed.
            if user == StoredUser::Removed && matches!(users::get(settings, name), Some(StoredUser::Hash(_)))
            {
                continue;
            }
            if own.contains_user(name) {
                replaced.insert(name.to_owned());
            }
            if own.hash_of(name).is_some_and(|hash| Some(hash) != user.hash()) {
                overridden.push(name.to_owned());
            }
            changed.push(users::end_purge(name));
            if user != StoredUser::Removed && users::get(settings, name) == Some(StoredUser::Removed) {
                removed.push(name.to_owned());
                continue;
            }
            if user.hash().is_some() && user.hash() == files.hash_of(name) {
                changed.push((key, None));
                continue;
            }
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
    let kept = own.entries().map(|(name, _)| name).filter(|name| !replaced.contains(*name));
    notes.extend(name_list("the backup has replaced or removed these users of the target", &overridden));
    notes.extend(counted_name_list(
        "the target keeps these users, which the backup does not have",
        kept,
        own.users() - replaced.len(),
    ));
    notes.extend(name_list(
        "these users stay removed at the target, but their sessions are restored",
        &removed,
    ));
    changed.retain(|(key, value)| settings.get(key) != value.as_ref());
    for (prefix, note) in [
        (definitions::BRIDGE_PREFIX, "the target starts these bridges of the backup, if it can run them"),
        (definitions::DESTINATION_PREFIX, "the target now has these alert destinations of the backup"),
    ] {
        let names: Vec<String> =
            changed.iter().filter_map(|(key, _)| key.strip_prefix(prefix)).map(str::to_owned).collect();
        notes.extend(name_list(note, &names));
    }
    (changed, notes)
}

/// Puts the rules of `backup` before the other replicated rules.
fn import_rules(
    files: &FileUsersAndRules,
    settings: &Settings,
    backup: &RuleList,
    notes: &mut Vec<String>,
) -> Option<SettingUpdate> {
    let all: Vec<AclRule> = backup.rules.iter().map(|stored| stored.rule.clone()).collect();
    // Skip backup rules that this node's file already has. The file's rules are evaluated last, so only a
    // suffix can be skipped without reordering.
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
    if list.rules.len() > wanted.len() {
        notes.push("the target keeps its replicated rules, which apply after the backup's".to_owned());
    }
    Some(list.entry())
}
