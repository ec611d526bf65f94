//! A simulated directory: the visible entries, and the entries that survive a power loss.

use super::loss::DataLoss;
use super::model::CrashModel;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A file's inode number. It does not depend on the file's name.
pub(crate) type FileId = u64;

/// The current directory entries, and the changes since the last directory sync.
#[derive(Clone, Debug, Default)]
pub(super) struct SimDirectory {
    current: BTreeMap<String, FileId>,
    synced: BTreeMap<String, FileId>,
    /// Caches the latest name lookup, because a write-ahead log uses one file for a long time.
    last_lookup: Option<(String, FileId)>,
    pending: Vec<PendingDirChange>,
    /// Unlinked files that a power loss may restore.
    displaced: Vec<FileId>,
}

#[derive(Clone, Debug)]
struct PendingDirChange {
    change: DirChange,
    /// Whether the change's own directory was synced. It is then lost only together with that directory.
    is_synced: bool,
}

#[derive(Clone, Debug)]
enum DirChange {
    Create(String, FileId),
    Rename(String, String),
    Remove(String),
}

impl SimDirectory {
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
        self.change(DirChange::Create(name.into(), id));
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) {
        self.change(DirChange::Rename(from.into(), to.into()));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.change(DirChange::Remove(name.into()));
    }

    /// Makes the visible entries durable. Returns the files that no entry refers to any more.
    pub(super) fn sync(&mut self) -> Vec<FileId> {
        for PendingDirChange { change, .. } in self.pending.drain(..) {
            change.apply(&mut self.synced);
        }
        self.take_unlinked()
    }

    /// Like [`SimDirectory::sync`], but only for the entries of `directory`, which is empty or ends with `/`.
    pub(super) fn sync_entries(&mut self, directory: &str) -> Vec<FileId> {
        self.mark_synced(directory.to_owned());
        let mut unsynced = BTreeSet::new();
        let mut kept = Vec::new();
        for pending in std::mem::take(&mut self.pending) {
            if pending.is_synced && !pending.change.names().any(|name| overlaps(&unsynced, name)) {
                pending.change.apply(&mut self.synced);
            } else {
                unsynced.extend(pending.change.names().cloned());
                kept.push(pending);
            }
        }
        self.pending = kept;
        self.take_unlinked()
    }

    /// Marks the changes that gave `directory` its entries, and the earlier changes without which they could
    /// not have happened. The name of `directory` itself, and the names of its ancestors, are not among those.
    fn mark_synced(&mut self, mut directory: String) {
        // All names are those at the time of the visited change.
        let (mut needed, mut emptied) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
        for PendingDirChange { change, is_synced } in self.pending.iter_mut().rev() {
            let target = change.target();
            let is_ancestor = target.ends_with('/') && directory.starts_with(target.as_str());
            let is_needed = |name: &String| {
                needed.iter().any(|later| is_at_or_below(later, name))
                    || emptied.iter().any(|removed| name.starts_with(removed.as_str()))
            };
            let is_marked = !is_ancestor && (parent(target) == directory || change.names().any(is_needed));
            if let DirChange::Rename(from, to) = &*change {
                let earlier = |name: &String| moved(name, to, from);
                directory = earlier(&directory).unwrap_or(directory);
                for names in [&mut needed, &mut emptied] {
                    names.extend(Vec::from_iter(names.iter().filter_map(earlier)));
                }
            }
            if is_marked {
                *is_synced = true;
                needed.extend(change.names().cloned());
                // Only an empty directory can be removed or replaced.
                if target.ends_with('/') && !matches!(change, DirChange::Create(..)) {
                    emptied.insert(target.clone());
                }
            }
        }
    }

    fn take_unlinked(&mut self) -> Vec<FileId> {
        let (restorable, unlinked) =
            std::mem::take(&mut self.displaced).into_iter().partition(|id| self.references(*id));
        if !self.pending.is_empty() {
            self.displaced = restorable;
        }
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
        for (index, PendingDirChange { change, is_synced }) in
            std::mem::take(&mut self.pending).into_iter().enumerate()
        {
            if undone.binary_search(&index).is_err() {
                change.apply(&mut self.synced);
            } else if !is_synced {
                losses.push(match change {
                    DirChange::Create(file, _) => DataLoss::Create { file },
                    DirChange::Rename(from, to) => DataLoss::Rename { from, to },
                    DirChange::Remove(file) => DataLoss::Remove { file },
                });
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
            || self
                .pending
                .iter()
                .any(|it| matches!(it.change, DirChange::Create(_, created) if created == id))
    }

    /// Whether all directory changes are durable.
    pub(super) fn is_synced(&self) -> bool {
        self.pending.is_empty()
    }

    /// The indexes of the unsynced changes.
    pub(super) fn unsynced(&self) -> impl Iterator<Item = usize> {
        (0..self.pending.len()).filter(|index| !self.pending[*index].is_synced)
    }

    /// The visible name of file `id`.
    pub(super) fn name_of(&self, id: FileId) -> Option<&String> {
        self.current.iter().find(|(_, named)| **named == id).map(|(name, _)| name)
    }

    /// The indexes of the unsynced changes that `is_undone` selects, or that depend on a selected change. A
    /// change depends on all earlier changes, or only on those of its own names if the model reorders names.
    /// A synced change depends only on the directories that contain it.
    fn with_dependents(&self, model: CrashModel, mut is_undone: impl FnMut(usize) -> bool) -> Vec<usize> {
        let (mut undone, mut names) = (Vec::new(), BTreeSet::<String>::new());
        for (index, PendingDirChange { change, is_synced }) in self.pending.iter().enumerate() {
            let is_dependent = match (is_synced, model.reordered_names) {
                (true, _) => change.names().any(|name| names.iter().any(|lost| is_at_or_below(name, lost))),
                (false, true) => change.names().any(|name| overlaps(&names, name)),
                (false, false) => !undone.is_empty(),
            };
            if is_dependent || (!is_synced && is_undone(index)) {
                names.extend(change.names().cloned());
                undone.push(index);
            } else if let DirChange::Rename(from, to) = change {
                names.extend(Vec::from_iter(names.iter().filter_map(|name| moved(name, from, to))));
            }
        }
        undone
    }

    fn change(&mut self, change: DirChange) {
        self.displaced.extend(change.apply(&mut self.current));
        self.last_lookup = None;
        self.pending.push(PendingDirChange { change, is_synced: false });
    }
}

/// Whether `names` has `name`, a subdirectory that contains it, or a part of its contents.
fn overlaps(names: &BTreeSet<String>, name: &str) -> bool {
    names.contains(name)
        || names.iter().any(|other| is_at_or_below(name, other) || is_at_or_below(other, name))
}

/// Whether `name` is `entry`, or lies in it. A file and a subdirectory of the same name are one entry, because both
/// cannot exist at once.
fn is_at_or_below(name: &str, entry: &str) -> bool {
    name.trim_end_matches('/') == entry.trim_end_matches('/')
        || (entry.ends_with('/') && name.starts_with(entry))
}

/// The new name of `name`, if the rename of the subdirectory `from` moves it.
fn moved(name: &str, from: &str, to: &str) -> Option<String> {
    name.strip_prefix(from).filter(|_| from.ends_with('/')).map(|rest| format!("{to}{rest}"))
}

/// The directory that has the entry `name`. Empty for the root.
fn parent(name: &str) -> &str {
    &name[..name.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1)]
}

impl DirChange {
    /// The entry whose directory must be synced. For a rename, that is the new name.
    fn target(&self) -> &String {
        let (DirChange::Create(name, _) | DirChange::Remove(name) | DirChange::Rename(_, name)) = self;
        name
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        let (one, other) = match self {
            DirChange::Create(name, _) | DirChange::Remove(name) => (name, None),
            DirChange::Rename(from, to) => (from, Some(to)),
        };
        std::iter::once(one).chain(other)
    }

    /// Applies the change. Returns the file that lost its name, if there is one.
    fn apply(&self, names: &mut BTreeMap<String, FileId>) -> Option<FileId> {
        match self {
            DirChange::Create(name, id) => names.insert(name.clone(), *id),
            DirChange::Rename(from, to) => {
                let id = names.remove(from)?;
                if from.ends_with('/') {
                    let moved: Vec<_> = names.extract_if(.., |name, _| name.starts_with(from)).collect();
                    names.extend(moved.into_iter().map(|(name, id)| (name.replacen(from, to, 1), id)));
                }
                names.insert(to.clone(), id)
            }
            DirChange::Remove(name) => names.remove(name),
        }
    }
}
