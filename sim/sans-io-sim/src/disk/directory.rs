//! A simulated directory: the visible entries, and the entries that survive a power loss.

use super::loss::DataLoss;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A file's inode number. It does not depend on the file's name.
pub(super) type FileId = u64;

/// The current directory entries, and the changes since the last directory sync.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    current: BTreeMap<String, FileId>,
    synced: BTreeMap<String, FileId>,
    /// Caches the latest name lookup, because a write-ahead log uses one file for a long time.
    last_lookup: Option<(String, FileId)>,
    pending: Vec<Change>,
    /// Files that were unlinked since the last directory sync.
    displaced: Vec<FileId>,
}

#[derive(Clone, Debug)]
enum Change {
    Create(String, FileId),
    Rename(String, String),
    Remove(String),
}

impl Directory {
    pub(super) fn list(&self) -> impl Iterator<Item = (&String, FileId)> {
        self.current.iter().map(|(name, id)| (name, *id))
    }

    pub(super) fn get(&mut self, name: &str) -> Option<FileId> {
        if self.last_lookup.as_ref().is_none_or(|(used, _)| used != name) {
            self.last_lookup = self.current.get(name).map(|id| (name.to_owned(), *id));
        }
        self.last_lookup.as_ref().map(|(_, id)| *id)
    }

    pub(super) fn create(&mut self, name: &str, id: FileId) {
        self.change(Change::Create(name.into(), id));
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) {
        self.change(Change::Rename(from.into(), to.into()));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.change(Change::Remove(name.into()));
    }

    /// Makes the visible entries durable. Returns the files that no entry refers to any more.
    pub(super) fn sync(&mut self) -> Vec<FileId> {
        for change in self.pending.drain(..) {
            change.apply(&mut self.synced);
        }
        let mut unlinked = std::mem::take(&mut self.displaced);
        unlinked.retain(|id| !self.references(*id));
        unlinked
    }

    /// Simulates a power loss: each unsynced directory change survives or is undone, independently for
    /// different names. A change that depends on an undone change is undone too. Returns the undone changes.
    pub(super) fn power_loss(&mut self, rng: &mut Rng) -> Vec<DataLoss> {
        let mut undone: BTreeSet<String> = BTreeSet::new();
        let mut losses = Vec::new();
        let survival_percent = *rng.pick(&[0, 50, 100]);
        for change in std::mem::take(&mut self.pending) {
            let builds_on_undone = change.names().any(|name| undone.contains(name));
            if builds_on_undone || rng.below(100) >= survival_percent {
                undone.extend(change.names().cloned());
                losses.push(match change {
                    Change::Create(file, _) => DataLoss::Create { file },
                    Change::Rename(from, to) => DataLoss::Rename { from, to },
                    Change::Remove(file) => DataLoss::Remove { file },
                });
            } else {
                change.apply(&mut self.synced);
            }
        }
        self.current.clone_from(&self.synced);
        self.last_lookup = None;
        self.displaced.clear();
        losses
    }

    /// Whether an entry refers to file `id`, or may refer to it after a power loss.
    pub(super) fn references(&self, id: FileId) -> bool {
        self.current.values().chain(self.synced.values()).any(|known| *known == id)
    }

    /// Whether all directory changes are durable.
    pub(super) fn is_synced(&self) -> bool {
        self.pending.is_empty()
    }

    fn change(&mut self, change: Change) {
        self.displaced.extend(change.apply(&mut self.current));
        self.last_lookup = None;
        self.pending.push(change);
    }
}

impl Change {
    fn names(&self) -> impl Iterator<Item = &String> {
        let (one, other) = match self {
            Change::Create(name, _) | Change::Remove(name) => (name, None),
            Change::Rename(from, to) => (from, Some(to)),
        };
        std::iter::once(one).chain(other)
    }

    /// Applies the change. Returns the file that lost its name, if there is one.
    fn apply(&self, names: &mut BTreeMap<String, FileId>) -> Option<FileId> {
        match self {
            Change::Create(name, id) => names.insert(name.clone(), *id),
            Change::Rename(from, to) => {
                let id = names.remove(from)?;
                names.insert(to.clone(), id)
            }
            Change::Remove(name) => names.remove(name),
        }
    }
}
