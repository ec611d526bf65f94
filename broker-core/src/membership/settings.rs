//! Replicated settings: a key-value map that the driver interprets, for example as users and
//! access rules.
//!
//! A cluster keeps the map in its [`ClusterMetadata`](super::ClusterMetadata), so that every member has a
//! copy. A standalone node keeps it in its shard state.

mod delta;
mod journal;

pub(crate) use delta::SettingsDelta;

use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use crate::base::shared_map::SyncMap;
use bytes::Bytes;
use journal::SettingsJournal;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The maximum size of the keys and values of one change. Below feature level 4, where each change sends the
/// whole map to every member, it also limits the whole map.
pub const SETTINGS_BYTES_MAX: usize = 4 << 20;

/// The maximum total size of all keys and values, from feature level 4 on. All replicas must refuse the same
/// changes, so changing this limit needs a new feature level.
pub const SETTINGS_TOTAL_BYTES_MAX: usize = 64 << 20;

/// The number of applied changes that are remembered for deduplication.
const RECENT_CHANGES_MAX: usize = 64;

/// The replicated settings. Clones share the map, and a change costs time in proportion to its own size.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "StoredSettings")]
pub struct Settings {
    revision: u64,
    entries: SyncMap<SettingKey, Bytes>,
    /// The latest applied changes, oldest first. A change that is resent to a new leader must not
    /// apply twice.
    recent: Vec<ChangeId>,
    #[serde(skip)]
    bytes: usize,
    #[serde(skip)]
    journal: SettingsJournal,
}

type SettingKey = Arc<str>;

/// The encoded fields of [`Settings`].
type StoredSettings = (u64, SyncMap<SettingKey, Bytes>, Vec<ChangeId>);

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
    /// The result would exceed the size limit: see [`SETTINGS_TOTAL_BYTES_MAX`].
    Full,
}

impl Settings {
    /// The number of changes applied so far.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The total size of all keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The value of `key`.
    pub fn get(&self, key: &str) -> Option<&Bytes> {
        self.entries.find(|other| (**other).cmp(key))
    }

    /// All entries, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.entries.iter().map(|(key, value)| (&**key, value))
    }

    /// The entries whose keys start with `prefix`, ordered by key. The keys include the prefix.
    pub fn with_prefix<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = (&'s str, &'s Bytes)> {
        let from = self.entries.iter_from(|key| (**key).cmp(prefix));
        from.map(|(key, value)| (&**key, value)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Applies `change`, and returns the new revision. A change without entries only checks the revision.
    ///
    /// # Errors
    /// If the change is refused.
    pub fn apply(&mut self, change: &SettingsChange) -> Result<u64, SettingsRefusal> {
        self.apply_at(FeatureLevel::NEWEST, change)
    }

    /// Like [`Settings::apply`], with the size limit of the replicated state's feature level.
    pub(crate) fn apply_at(
        &mut self,
        level: FeatureLevel,
        change: &SettingsChange,
    ) -> Result<u64, SettingsRefusal> {
        if change.expected_revision.is_some_and(|expected| expected != self.revision) {
            return Err(SettingsRefusal::Conflict);
        }
        if change.entries.is_empty() {
            return Ok(self.revision);
        }
        let (mut next, mut changed) = (self.clone(), Vec::new());
        for (key, value) in &change.entries {
            let key = SettingKey::from(key.as_str());
            if next.set(&key, value.as_ref()) {
                changed.push(key);
            }
        }
        let has_deltas = level >= FeatureLevel::SETTINGS_DELTAS;
        if next.bytes > if has_deltas { SETTINGS_TOTAL_BYTES_MAX } else { SETTINGS_BYTES_MAX } {
            return Err(SettingsRefusal::Full);
        }
        *self = next;
        self.revision = self.revision.saturating_add(1);
        self.journal.record(self.revision, changed.into());
        Ok(self.revision)
    }

    /// Like [`Settings::apply_at`], but a repetition of a recent change succeeds without effect.
    pub(crate) fn apply_once(
        &mut self,
        level: FeatureLevel,
        id: ChangeId,
        change: &SettingsChange,
    ) -> Result<u64, SettingsRefusal> {
        if self.recent.contains(&id) {
            return Ok(self.revision);
        }
        let revision = self.apply_at(level, change)?;
        if change.entries.is_empty() {
            return Ok(revision);
        }
        if self.recent.len() >= RECENT_CHANGES_MAX {
            self.recent.remove(0);
        }
        self.recent.push(id);
        Ok(revision)
    }

    /// Stores or removes a value, and returns whether that has changed the map.
    fn set(&mut self, key: &SettingKey, value: Option<&Bytes>) -> bool {
        if self.get(key) == value {
            return false;
        }
        let before = match value {
            Some(value) => self.entries.insert(key.clone(), value.clone()),
            None => self.entries.remove(key),
        };
        let size = |value: Option<&Bytes>| value.map_or(0, |value| key.len() + value.len());
        self.bytes = self.bytes + size(value) - size(before.as_ref());
        true
    }
}

impl From<StoredSettings> for Settings {
    fn from((revision, entries, recent): StoredSettings) -> Self {
        let bytes = entries.iter().map(|(key, value)| key.len() + value.len()).sum();
        Settings { revision, entries, recent, bytes, journal: SettingsJournal::starting_at(revision) }
    }
}

impl PartialEq for Settings {
    fn eq(&self, other: &Self) -> bool {
        (self.revision, &self.recent, &self.entries) == (other.revision, &other.recent, &other.entries)
    }
}

impl Eq for Settings {}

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
    use super::{Bytes, ChangeId, FeatureLevel, NodeId, Settings, SettingsChange, SettingsRefusal};
    use super::{SETTINGS_BYTES_MAX, SETTINGS_TOTAL_BYTES_MAX};

    const LEVEL: FeatureLevel = FeatureLevel::NEWEST;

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
        let big = set("big", vec![0; SETTINGS_BYTES_MAX]);
        assert_eq!(settings.apply_at(FeatureLevel::THIRD, &big), Err(SettingsRefusal::Full));
        assert_eq!(
            settings.apply(&set("big", vec![0; SETTINGS_TOTAL_BYTES_MAX])),
            Err(SettingsRefusal::Full)
        );
        assert_eq!((settings.bytes(), &settings), (7, &before));
        assert_eq!(settings.apply(&big), Ok(2));
    }

    #[test]
    fn resent_change_does_not_undo_a_later_one() {
        let id = |request| ChangeId { node: NodeId(1), boot_epoch: 1, request };
        let mut settings = Settings::default();
        let removal = SettingsChange { expected_revision: None, entries: vec![("user/a".to_owned(), None)] };
        assert_eq!(settings.apply_once(LEVEL, id(1), &set("user/a", "1")), Ok(1));
        assert_eq!(settings.apply_once(LEVEL, id(2), &removal), Ok(2));
        assert_eq!(settings.apply_once(LEVEL, id(1), &set("user/a", "1")), Ok(2));
        assert_eq!(settings.get("user/a"), None);
    }

    #[test]
    fn empty_change_only_checks_the_revision() {
        let id = ChangeId { node: NodeId(1), boot_epoch: 1, request: 1 };
        let empty = |revision| SettingsChange { expected_revision: Some(revision), entries: Vec::new() };
        let mut settings = Settings::default();
        assert_eq!(settings.apply_once(LEVEL, id, &empty(1)), Err(SettingsRefusal::Conflict));
        assert_eq!(settings.apply_once(LEVEL, id, &empty(0)), Ok(0));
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
