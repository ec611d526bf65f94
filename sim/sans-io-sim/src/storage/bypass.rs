//! Looks for signs that a test checks nothing, because the program's files bypass the simulated disk.

use super::process::RecordedRun;
use super::report::{Failure, Report};
use super::watchdog::WatchedRecovery;
use crate::disk::{Disk, FileId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const OPT_OUT: &str = "If the test is right, exempt one file with `CrashTest::ignore_file`, or turn these checks off \
                       with `CrashTest::allow_unchecked_files`";
const PATH_CALLS: &str = "`Path::exists`, `is_file`, `is_dir`, `metadata` and `read_dir` use the real file system, \
                          as does `std::fs`. Replace `path.exists()` with `fs::exists(path)?`, and so on";
/// The number of names that a message lists.
const NAMES_SHOWN: usize = 3;

/// How the recoveries after one crash have used the files of the workload.
pub(super) struct FileUsage {
    /// The bytes that the workload wrote, for each file of which no recovery has read any of them.
    unread: BTreeMap<FileId, Vec<Range<usize>>>,
    written_files: usize,
    /// The files that the workload synced without writing to them, and whose names no recovery has used.
    unused_markers: BTreeSet<String>,
    /// The names that the test exempts.
    ignored: Vec<String>,
    has_used_disk: bool,
    has_read_acknowledged: bool,
    real_writes: Vec<String>,
}

#[derive(Default)]
pub(super) struct DiskBypassEvidence {
    bypass: Option<String>,
    ignores_acknowledgements: bool,
}

impl FileUsage {
    pub(super) fn new(workload: &RecordedRun, mut real_writes: Vec<String>, ignored: &[String]) -> Self {
        let mut unread: BTreeMap<FileId, Vec<_>> = BTreeMap::new();
        for (file, bytes) in workload.calls.iter().filter_map(|call| call.written()) {
            unread.entry(file).or_default().push(bytes);
        }
        let ignored = Vec::from_iter(ignored.iter().map(|path| name_of(path).to_owned()));
        real_writes.retain(|path| !ignored.iter().any(|name| name == name_of(path)));
        let (disk, _) = workload.state_after(workload.calls.len());
        let synced = workload.calls.iter().filter_map(|call| call.synced());
        let markers =
            synced.filter(|file| !unread.contains_key(file) && workload.start.name_of(*file).is_none());
        FileUsage {
            unused_markers: markers
                .filter_map(|file| disk.name_of(file))
                .filter(|it| !ignored.contains(it))
                .collect(),
            written_files: unread.len(),
            unread,
            ignored,
            has_used_disk: false,
            has_read_acknowledged: false,
            real_writes,
        }
    }

    pub(super) fn observe(&mut self, recovery: &RecordedRun) {
        self.has_used_disk |= recovery.has_used_disk;
        self.has_read_acknowledged |= recovery.has_read_acknowledged;
        self.unused_markers
            .retain(|name| recovery.used_names.as_ref().is_some_and(|used| !used.contains(name)));
        let Some(reads) = &recovery.reads else { return self.unread.clear() };
        for read in reads {
            let Some(written) = self.unread.get(&read.file) else { continue };
            let mut own = recovery.calls[..read.calls].iter().filter_map(|call| call.replaced());
            let (from, until) = (read.bytes.start, read.bytes.end);
            // A file that the recovery has created can have the number of a file that the crash has lost.
            if written.iter().any(|bytes| bytes.start.max(from) < bytes.end.min(until))
                && recovery.start.name_of(read.file).is_some()
                && !own.any(|(file, bytes)| file == read.file && bytes.start <= from && until <= bytes.end)
            {
                self.unread.remove(&read.file);
            }
        }
    }

    /// If the test `has_passed`, this also runs the recovery on disks on which it should fail.
    pub(super) fn signs(
        &self,
        workload: &RecordedRun,
        recover: &WatchedRecovery<'_>,
        has_passed: bool,
    ) -> DiskBypassEvidence {
        let (disk, acknowledged) = workload.state_after(workload.calls.len());
        disk.lose(&[]);
        let passes =
            |disk, acknowledged: &[u64]| recover.run(&[], disk, acknowledged.to_vec()).error.is_none();
        let inherited = workload.acknowledged_after_setup().len();
        let unread = self.unread_names(workload, &disk);
        let is_unchecked =
            |names: &[String]| damaged(&disk, names).into_iter().all(|it| passes(it, &acknowledged));
        let bypass = if !self.real_writes.is_empty() {
            Some(format!(
                "the workload changed {} on the real file system, where no crash affects it. Look for a call of \
                 `std::fs`, or a dependency that opens files",
                list(&self.real_writes)
            ))
        } else if !unread.is_empty() && (!has_passed || is_unchecked(&unread)) {
            Some(format!(
                "no recovery read any byte that the workload wrote to {}. {PATH_CALLS}",
                list(&unread)
            ))
        } else if !self.has_used_disk {
            Some(format!("no recovery used the simulated disk. {PATH_CALLS}"))
        } else if !self.unused_markers.is_empty() {
            let markers = Vec::from_iter(self.unused_markers.iter().cloned());
            Some(format!(
                "no recovery looked for {}, which the workload synced. {PATH_CALLS}",
                list(&markers)
            ))
        } else if has_passed
            && self.has_read_acknowledged
            && disk.contents() != workload.start.contents()
            && acknowledged.len() > inherited
            && (inherited..acknowledged.len())
                .rev()
                .all(|last| passes(workload.start.copy(), &acknowledged[..=last]))
        {
            Some(
                "the recovery passes even if the disk loses everything that the workload acknowledged. It does not \
                 compare the data with `acknowledged()`, or finds the data in memory or through `std::fs`"
                    .to_owned(),
            )
        } else {
            None
        };
        DiskBypassEvidence {
            bypass,
            ignores_acknowledgements: !self.has_read_acknowledged || acknowledged.is_empty(),
        }
    }

    /// The unread files that remain on `disk` and matter: those that were synced or renamed, or all if none was read.
    fn unread_names(&self, workload: &RecordedRun, disk: &Disk) -> Vec<String> {
        let synced: BTreeSet<FileId> = workload.calls.iter().filter_map(|call| call.synced()).collect();
        let renamed: BTreeSet<&str> = workload.calls.iter().filter_map(|call| call.renamed_to()).collect();
        let matters = |file: &FileId, name: &str| {
            self.unread.len() == self.written_files || synced.contains(file) || renamed.contains(name)
        };
        let names =
            self.unread.keys().filter_map(|file| disk.name_of(*file).filter(|name| matters(file, name)));
        names.filter(|name| !self.ignored.contains(name)).collect()
    }
}

impl DiskBypassEvidence {
    /// A sign fails a test that has no other failure. Otherwise it may explain the failures.
    pub(super) fn add_to(self, report: &mut Report) {
        match self.bypass {
            Some(sign) if report.failures.is_empty() => {
                report.failures.push(Failure::new(format!("the test does not check its files: {sign}. {OPT_OUT}")));
            }
            Some(sign) => report.warnings.push(sign),
            None if self.ignores_acknowledgements && report.failures.is_empty() => report.warnings.push(
                "lost writes go unnoticed, unless the workload calls `acknowledge` and the recovery `acknowledged`"
                    .to_owned(),
            ),
            None => {}
        }
    }
}

/// Copies of `disk` on which the files `names` are missing, or a byte longer. A recovery that checks only names or
/// lengths notices that.
fn damaged(disk: &Disk, names: &[String]) -> [Disk; 2] {
    let [removed, extended] = [(); 2].map(|()| disk.copy());
    // The setup may have left faults behind.
    extended.set_capacity(None);
    extended.set_writes_fail(false);
    let mut files = disk.contents();
    files.retain(|name, _| names.contains(name));
    for (name, (len, _)) in files {
        removed.remove(&name).and_then(|()| extended.truncate(&name, len + 1)).expect("the file exists");
    }
    [removed, extended].map(|disk| {
        disk.lose(&[]);
        disk
    })
}

/// The disk's name for `path`.
fn name_of(path: &str) -> &str {
    path.trim_start_matches("./").trim_start_matches('/')
}

fn list(names: &[String]) -> String {
    let shown =
        Vec::from_iter(names.iter().take(NAMES_SHOWN).map(|name| format!("'{}'", name.escape_debug())));
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
