//! Notices that a workload writes to the real file system.
//!
//! Other tests of the process may write files at the same time. So a recently changed file counts only if Linux
//! reports that this thread has written to a disk too, and more than its standard output and error have grown.
//! Nothing is noticed on other systems, or on a file system in memory.

#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "it watches the real file system")]

use crate::disk::Disk;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The clock of a file's timestamps may lag by this much.
const TIMESTAMP_LAG: Duration = Duration::from_millis(20);
const OUTPUTS: [&str; 2] = ["/proc/self/fd/1", "/proc/self/fd/2"];

pub(super) struct RealWriteDetector {
    since: SystemTime,
    before: Option<ByteCounters>,
}

/// Counts of bytes.
struct ByteCounters {
    /// The bytes that this thread has written, also to pipes and terminals.
    written: u64,
    /// The bytes of the page cache that this thread has made dirty.
    dirtied: u64,
    /// The lengths of standard output and error, where those are files.
    output: u64,
}

impl RealWriteDetector {
    pub(super) fn watch() -> Self {
        RealWriteDetector { since: SystemTime::now() - TIMESTAMP_LAG, before: ByteCounters::read() }
    }

    /// The real files that have changed meanwhile, in the places where the simulated `disk` has directories.
    pub(super) fn beside(self, disk: &Disk) -> Vec<String> {
        if !self
            .before
            .zip(ByteCounters::read())
            .is_some_and(|(before, now)| now.shows_file_writes_since(&before))
        {
            return Vec::new();
        }
        let outputs = OUTPUTS.map(|link| std::fs::canonicalize(link).ok());
        let is_changed = |path: &PathBuf| {
            let is_recent =
                |file: std::fs::Metadata| file.is_file() && file.modified().is_ok_and(|at| at >= self.since);
            std::fs::metadata(path).is_ok_and(is_recent)
                && !outputs.contains(&std::fs::canonicalize(path).ok())
        };
        // A directory that cannot be listed has no file of the workload.
        let entries =
            real_directories(disk).into_iter().filter_map(|path| std::fs::read_dir(path).ok()).flatten();
        let changed = entries.filter_map(|entry| Some(entry.ok()?.path())).filter(is_changed);
        BTreeSet::from_iter(changed.map(|path| path.display().to_string())).into_iter().collect()
    }
}

/// The working directory, and each simulated directory as a relative and an absolute path. The shared directory for
/// temporary files and its ancestors are left out.
fn real_directories(disk: &Disk) -> Vec<PathBuf> {
    let names = disk.contents().into_keys().filter(|name| name.ends_with('/'));
    let paths = names.flat_map(|name| [Path::new("/").join(&name), PathBuf::from(name)]);
    paths.filter(|path| !std::env::temp_dir().starts_with(path)).chain([PathBuf::from(".")]).collect()
}

impl ByteCounters {
    fn read() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        let counter = |name| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        let files = OUTPUTS.into_iter().filter_map(|link| std::fs::metadata(link).ok());
        let output = files.filter(std::fs::Metadata::is_file).map(|file| file.len()).sum();
        Some(ByteCounters { written: counter("wchar:")?, dirtied: counter("write_bytes:")?, output })
    }

    fn shows_file_writes_since(&self, before: &ByteCounters) -> bool {
        self.dirtied > before.dirtied
            && self.written - before.written > self.output.saturating_sub(before.output)
    }
}
