//! The names and lengths that the files of the log must have.
//!
//! Segments and spares are preallocated, and a snapshot is complete when it gets its name, so none of them
//! ever changes its length. One `stat` per file therefore shows that another program has deleted or truncated
//! it. That is cheap enough for every status request, whereas a [scrub](super::scrubber) can take minutes.

use super::IDENTITY_FILE;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

const SEGMENT_PREFIX: &str = "wal-";
const SNAPSHOT_PREFIX: &str = "snapshot-";
pub(super) const SPARE_PREFIX: &str = "spare-";

/// The expected segments, spares, newest snapshot and identity file of a data directory.
///
/// The disk thread adds a file after creating it, and removes it before deleting or renaming it. Any thread
/// can compare the inventory with the directory.
#[derive(Debug)]
pub(crate) struct FileInventory {
    dir: PathBuf,
    lengths: Mutex<BTreeMap<String, u64>>,
}

impl FileInventory {
    /// Expects the files `names` in `dir` to keep their current lengths.
    pub(super) fn new(dir: &Path, names: &[String]) -> io::Result<Self> {
        let inventory = FileInventory { dir: dir.to_owned(), lengths: Mutex::default() };
        for name in names.iter().filter(|name| is_tracked(name)) {
            inventory.insert(name, fs::metadata(dir.join(name))?.len());
        }
        Ok(inventory)
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Expects the file `name` with `length` bytes, if it is of a tracked kind.
    pub(super) fn insert(&self, name: &str, length: u64) {
        let mut lengths = self.lock();
        // A start needs only the newest snapshot.
        if name.starts_with(SNAPSHOT_PREFIX) {
            lengths.retain(|other, _| !other.starts_with(SNAPSHOT_PREFIX));
        }
        if is_tracked(name) {
            lengths.insert(name.to_owned(), length);
        }
    }

    /// Stops expecting the file `name`, and returns its expected length.
    pub(super) fn remove(&self, name: &str) -> Option<u64> {
        self.lock().remove(name)
    }

    /// The files that are missing or have another length, each with a description of its damage.
    pub(super) fn damaged_files(&self) -> BTreeMap<String, String> {
        let names: Vec<_> = self.lock().keys().cloned().collect();
        let mut damaged = BTreeMap::new();
        damaged.extend(names.into_iter().filter_map(|name| self.damage(&name).map(|damage| (name, damage))));
        damaged
    }

    /// Describes how the file `name` differs from the expectation.
    pub(super) fn damage(&self, name: &str) -> Option<String> {
        let expected = *self.lock().get(name)?;
        let damage = match fs::metadata(self.dir.join(name)).map(|file| file.len()) {
            Ok(length) if length != expected => format!("the file has {length} bytes instead of {expected}"),
            Err(error) if error.kind() == ErrorKind::NotFound => "the file is missing".to_owned(),
            // Another error says nothing about the file. The scrub reports a file that it cannot read.
            Ok(_) | Err(_) => return None,
        };
        // The disk thread may have deleted or renamed the file since the first lookup.
        self.lock().contains_key(name).then_some(damage)
    }

    /// The lock is never held across a system call, so a stalled write cannot block a comparison.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.lengths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_tracked(name: &str) -> bool {
    let is_number = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let has_prefix = |prefix| name.strip_prefix(prefix).is_some_and(is_number);
    name == IDENTITY_FILE || [SEGMENT_PREFIX, SNAPSHOT_PREFIX, SPARE_PREFIX].into_iter().any(has_prefix)
}
