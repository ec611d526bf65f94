//! An LRU cache of open files in the data directory. The log may have more files than the process
//! can keep open.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

/// Maximum number of cached files. Exceeded only while more files than this have unsynced writes.
const CACHED_MAX: usize = 8;

/// Open files, by name.
#[derive(Debug, Default)]
pub(super) struct OpenFiles {
    files: BTreeMap<String, OpenFile>,
    uses: u64,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    last_use: u64,
    /// Whether the file has unsynced writes. Closing it before the next fsync could hide a write
    /// error.
    is_dirty: bool,
}

impl OpenFiles {
    /// The file called `name`. Opens it in `dir` if it is not open.
    pub(super) fn get(&mut self, dir: &Path, name: &str) -> io::Result<&File> {
        if !self.files.contains_key(name) {
            let file = OpenOptions::new().read(true).write(true).open(dir.join(name))?;
            self.insert(name, file, false);
        }
        self.uses += 1;
        let handle = self.files.get_mut(name).expect("the file was opened above");
        handle.last_use = self.uses;
        Ok(&handle.file)
    }

    /// Adds a newly created file, marked as unsynced.
    pub(super) fn created(&mut self, name: &str, file: File) {
        self.insert(name, file, true);
    }

    /// Records whether the open file `name` has unsynced writes.
    pub(super) fn set_dirty(&mut self, name: &str, is_dirty: bool) {
        self.files.get_mut(name).into_iter().for_each(|handle| handle.is_dirty = is_dirty);
    }

    /// Records that `from` was renamed to `to`, replacing any file of that name.
    pub(super) fn rename(&mut self, from: &str, to: &str) {
        self.files.remove(to);
        if let Some(handle) = self.files.remove(from) {
            self.files.insert(to.to_owned(), handle);
        }
    }

    /// Closes the handle of a file that is deleted or synced.
    pub(super) fn remove(&mut self, name: &str) {
        self.files.remove(name);
    }

    fn insert(&mut self, name: &str, file: File, is_dirty: bool) {
        while self.files.len() >= CACHED_MAX {
            // The active segment stays open. If it is deleted, the node then runs on and can rewrite its log.
            let active = self.files.keys().rfind(|name| name.starts_with("wal-"));
            let clean = self.files.iter().filter(|(name, handle)| !handle.is_dirty && Some(*name) != active);
            let Some((oldest, _)) = clean.min_by_key(|(_, handle)| handle.last_use) else { break };
            let oldest = oldest.clone();
            self.files.remove(&oldest);
        }
        self.uses += 1;
        self.files.insert(name.to_owned(), OpenFile { file, last_use: self.uses, is_dirty });
    }
}

#[cfg(test)]
mod tests {
    use super::{CACHED_MAX, File, OpenFiles};

    #[test]
    fn cache_is_bounded_but_never_evicts_unsynced_files() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let mut handles = OpenFiles::default();
        let name = |number: usize| format!("{number}");
        for number in 0..3 * CACHED_MAX {
            handles.created(&name(number), File::create_new(dir.path().join(name(number))).expect("new"));
        }
        assert_eq!(handles.files.len(), 3 * CACHED_MAX, "every file is unsynced");
        for number in 0..3 * CACHED_MAX {
            handles.set_dirty(&name(number), false);
        }
        handles.remove(&name(0));
        handles.get(dir.path(), &name(0)).expect("the file exists");
        assert_eq!(handles.files.len(), CACHED_MAX);
        assert!(handles.files.contains_key(&name(0)) && !handles.files.contains_key(&name(1)));
    }
}
