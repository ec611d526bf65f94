//! A simulated directory: the visible entries, and the entries that survive a power loss.

use super::loss::DataLoss;
use super::model::CrashModel;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A file's inode number. It does not depend on the file's name.
pub(crate) type FileId = u64;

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

    /// Draws the indexes of the unsynced changes that a power loss undoes.
    pub(super) fn draw(&self, model: CrashModel, rng: &mut Rng) -> Vec<usize> {
        let survival_percent = *rng.pick(&[0, 50, 100]);
        self.with_dependents(model, |_| rng.below(100) >= survival_percent)
    }

    /// Simulates a power loss that undoes the unsynced changes with the indexes `undone`, and the changes
    /// that depend on them. Returns all undone changes.
    pub(super) fn power_loss(&mut self, model: CrashModel, undone: &[usize]) -> Vec<DataLoss> {
        let undone = self.with_dependents(model, |index| undone.contains(&index));
        let mut losses = Vec::new();
        for (index, change) in std::mem::take(&mut self.pending).into_iter().enumerate() {
            if undone.binary_search(&index).is_ok() {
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

    /// The number of unsynced changes.
    pub(super) fn unsynced(&self) -> usize {
        self.pending.len()
    }

    /// The visible name of file `id`.
    pub(super) fn name_of(&self, id: FileId) -> Option<&String> {
        self.current.iter().find(|(_, named)| **named == id).map(|(name, _)| name)
    }

    /// The indexes of the unsynced changes that `is_undone` selects, or that depend on a selected change. A
    /// change depends on all earlier changes, or only on those of its own names if the model reorders names.
    fn with_dependents(&self, model: CrashModel, mut is_undone: impl FnMut(usize) -> bool) -> Vec<usize> {
        let (mut undone, mut names) = (Vec::new(), BTreeSet::new());
        for (index, change) in self.pending.iter().enumerate() {
            let is_dependent = match model.reordered_names {
                true => change.names().any(|name| overlaps(&names, name)),
                false => !undone.is_empty(),
            };
            if is_dependent || is_undone(index) {
                names.extend(change.names().map(String::as_str));
                undone.push(index);
            }
        }
        undone
    }

    fn change(&mut self, change: Change) {
        self.displaced.extend(change.apply(&mut self.current));
        self.last_lookup = None;
        self.pending.push(change);
    }
}

/// Whether `names` has `name`, a subdirectory that contains it, or a part of its contents. A file also
/// overlaps the subdirectory of the same name, because both cannot exist at once.
fn overlaps(names: &BTreeSet<&str>, name: &str) -> bool {
    let covers = |directory: &str, name: &str| {
        directory.strip_suffix('/').is_some_and(|file| name == file || name.starts_with(directory))
    };
    names.contains(name) || names.iter().any(|other| covers(other, name) || covers(name, other))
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
                if from.ends_with('/') {
                    let moved: Vec<_> = names.extract_if(.., |name, _| name.starts_with(from)).collect();
                    names.extend(moved.into_iter().map(|(name, id)| (name.replacen(from, to, 1), id)));
                }
                names.insert(to.clone(), id)
            }
            Change::Remove(name) => names.remove(name),
        }
    }
}
