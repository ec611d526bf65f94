//! The names of a folder: what a program sees, and what survives a power loss.

use super::loss::DataLoss;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A file's number. It does not depend on the file's name.
pub(super) type FileId = u64;

/// The names now, and the changes since the folder was synced.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    now: BTreeMap<String, FileId>,
    synced: BTreeMap<String, FileId>,
    /// The entry of `now` that was asked for last: a log writes to one file for a long time.
    used: Option<(String, FileId)>,
    pending: Vec<Change>,
    /// Files that have lost a name since the last sync of the folder.
    displaced: Vec<FileId>,
}

#[derive(Clone, Debug)]
enum Change {
    Create(String, FileId),
    Rename(String, String),
    Remove(String),
}

impl Names {
    pub(super) fn list(&self) -> impl Iterator<Item = (&String, FileId)> {
        self.now.iter().map(|(name, id)| (name, *id))
    }

    pub(super) fn get(&mut self, name: &str) -> Option<FileId> {
        if self.used.as_ref().is_none_or(|(used, _)| used != name) {
            self.used = self.now.get(name).map(|id| (name.to_owned(), *id));
        }
        self.used.as_ref().map(|(_, id)| *id)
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

    /// From now on, the names that the program sees survive. Returns the files that no name leads
    /// to any more.
    pub(super) fn sync(&mut self) -> Vec<FileId> {
        for change in self.pending.drain(..) {
            change.apply(&mut self.synced);
        }
        let mut nameless = std::mem::take(&mut self.displaced);
        nameless.retain(|id| !self.mentions(*id));
        nameless
    }

    /// Each change since the last sync survives or is undone. Changes of different names are
    /// independent of each other. A change that builds on an undone change is undone too. Returns
    /// the undone changes.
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
        self.now.clone_from(&self.synced);
        self.used = None;
        self.displaced.clear();
        losses
    }

    /// Whether a name leads to file `id`, or may lead to it after a power loss.
    pub(super) fn mentions(&self, id: FileId) -> bool {
        self.now.values().chain(self.synced.values()).any(|known| *known == id)
    }

    /// Whether no change waits for a sync.
    pub(super) fn is_synced(&self) -> bool {
        self.pending.is_empty()
    }

    fn change(&mut self, change: Change) {
        self.displaced.extend(change.apply(&mut self.now));
        self.used = None;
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
