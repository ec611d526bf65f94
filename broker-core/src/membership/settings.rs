//! Replicated settings: a small key-value map that the driver interprets, for example as users and
//! access rules.
//!
//! A cluster keeps the map in its [`Directory`](super::Directory), so that every member has a copy.
//! A standalone node keeps it in its shard state.

use crate::base::ids::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

/// The maximum total size of all keys and values. Each change sends the whole map to every member.
pub const SETTINGS_BYTES_MAX: usize = 4 << 20;

/// The number of applied changes that are remembered for deduplication.
const RECENT_CHANGES_MAX: usize = 64;

/// The replicated settings. Clones share the map.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    revision: u64,
    entries: Arc<BTreeMap<String, Bytes>>,
    /// The latest applied changes, oldest first. A change that is resent to a new leader must not
    /// apply twice.
    recent: Vec<ChangeId>,
}

/// An atomic update of the [`Settings`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsChange {
    /// If set, the change applies only to this revision.
    pub expected_revision: Option<u64>,
    /// The new value of each key. `None` removes the key.
    pub entries: Vec<(String, Option<Bytes>)>,
}

/// Identifies a change within a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeId {
    pub(crate) node: NodeId,
    pub(crate) boot_epoch: u64,
    pub(crate) request: u64,
}

/// Why a [`SettingsChange`] was refused. The settings are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingsRefusal {
    /// The revision differs from the expected one.
    Conflict,
    /// The result would exceed [`SETTINGS_BYTES_MAX`].
    Full,
}

impl Settings {
    /// The number of changes applied so far.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The value of `key`.
    pub fn get(&self, key: &str) -> Option<&Bytes> {
        self.entries.get(key)
    }

    /// All entries, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.entries.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// The entries whose keys start with `prefix`, ordered by key. The keys include the prefix.
    pub fn with_prefix<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = (&'s str, &'s Bytes)> {
        let from = self.entries.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(key, value)| (key.as_str(), value)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Applies `change`, and returns the new revision. A change without entries only checks the revision.
    ///
    /// # Errors
    /// If the change is refused.
    pub fn apply(&mut self, change: &SettingsChange) -> Result<u64, SettingsRefusal> {
        if change.expected_revision.is_some_and(|expected| expected != self.revision) {
            return Err(SettingsRefusal::Conflict);
        }
        if change.entries.is_empty() {
            return Ok(self.revision);
        }
        let mut entries = BTreeMap::clone(&self.entries);
        for (key, value) in &change.entries {
            match value {
                Some(value) => entries.insert(key.clone(), value.clone()),
                None => entries.remove(key),
            };
        }
        if entries.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > SETTINGS_BYTES_MAX {
            return Err(SettingsRefusal::Full);
        }
        self.entries = Arc::new(entries);
        self.revision = self.revision.saturating_add(1);
        Ok(self.revision)
    }

    /// Like [`Settings::apply`], but a repetition of a recent change succeeds without effect.
    pub(crate) fn apply_once(
        &mut self,
        id: ChangeId,
        change: &SettingsChange,
    ) -> Result<u64, SettingsRefusal> {
        if self.recent.contains(&id) {
            return Ok(self.revision);
        }
        let revision = self.apply(change)?;
        if change.entries.is_empty() {
            return Ok(revision);
        }
        if self.recent.len() >= RECENT_CHANGES_MAX {
            self.recent.remove(0);
        }
        self.recent.push(id);
        Ok(revision)
    }
}

impl SettingsChange {
    /// The total size of the keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

/// Omits the values, which include password hashes.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// Omits the values, which include password hashes.
impl fmt::Debug for SettingsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<&String> = self.entries.iter().map(|(key, _)| key).collect();
        f.debug_struct("SettingsChange")
            .field("expected_revision", &self.expected_revision)
            .field("keys", &keys)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, ChangeId, NodeId, SETTINGS_BYTES_MAX, Settings, SettingsChange, SettingsRefusal};

    fn set(key: &str, value: impl Into<Bytes>) -> SettingsChange {
        SettingsChange { expected_revision: None, entries: vec![(key.to_owned(), Some(value.into()))] }
    }

    #[test]
    fn refused_change_leaves_the_settings_unchanged() {
        let mut settings = Settings::default();
        assert_eq!(settings.apply(&set("user/a", "1")), Ok(1));
        let before = settings.clone();
        let stale = SettingsChange { expected_revision: Some(0), ..set("user/a", "2") };
        assert_eq!(settings.apply(&stale), Err(SettingsRefusal::Conflict));
        assert_eq!(settings.apply(&set("big", vec![0; SETTINGS_BYTES_MAX])), Err(SettingsRefusal::Full));
        assert_eq!(settings, before);
    }

    #[test]
    fn resent_change_does_not_undo_a_later_one() {
        let id = |request| ChangeId { node: NodeId(1), boot_epoch: 1, request };
        let mut settings = Settings::default();
        let removal = SettingsChange { expected_revision: None, entries: vec![("user/a".to_owned(), None)] };
        assert_eq!(settings.apply_once(id(1), &set("user/a", "1")), Ok(1));
        assert_eq!(settings.apply_once(id(2), &removal), Ok(2));
        assert_eq!(settings.apply_once(id(1), &set("user/a", "1")), Ok(2));
        assert_eq!(settings.get("user/a"), None);
    }

    #[test]
    fn empty_change_only_checks_the_revision() {
        let id = ChangeId { node: NodeId(1), boot_epoch: 1, request: 1 };
        let empty = |revision| SettingsChange { expected_revision: Some(revision), entries: Vec::new() };
        let mut settings = Settings::default();
        assert_eq!(settings.apply_once(id, &empty(1)), Err(SettingsRefusal::Conflict));
        assert_eq!(settings.apply_once(id, &empty(0)), Ok(0));
        assert_eq!(settings, Settings::default());
    }

    #[test]
    fn prefix_selects_only_its_own_keys() {
        let mut settings = Settings::default();
        for key in ["ban/a", "user/a", "user/b", "users"] {
            settings.apply(&set(key, "")).expect("within the limit");
        }
        assert!(settings.with_prefix("user/").map(|(key, _)| key).eq(["user/a", "user/b"]));
    }
}
