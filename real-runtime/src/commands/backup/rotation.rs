//! A directory of backups that are named after their times, of which the oldest can be deleted.

use super::archive_copy;
use broker_core::internal::backup::{BackupReader, SettingsEntries};
use broker_core::time::WallTime;
use quorate_common::admin_types::archive::ArchivePolicy;
use quorate_common::backup_directory::{self, FAILURE_MARKER};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::noun::counted;
use quorate_common::output::write_stderr;
use quorate_common::quantity::format_bytes;
use quorate_node::access::{archive, transfer};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// Whether `path` is a directory, or ends with a slash.
pub(super) fn is_directory(path: &Path) -> bool {
    path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

/// The path of a new backup in `dir`. Creates `dir` but not its parents, which may be on an unmounted volume.
pub(super) fn next_path(dir: &Path, now: WallTime) -> io::Result<PathBuf> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(backup_directory::path_at(dir, now)),
    }
}

/// The source of a backup's data.
struct BackupDataSetInfo {
    /// The ID of the cluster or standalone node. Backups of earlier releases have none.
    origin: Option<String>,
    archive: Option<ArchivePolicy>,
}

impl BackupDataSetInfo {
    fn of(settings: &SettingsEntries) -> Self {
        BackupDataSetInfo { origin: transfer::origin_in(settings), archive: archive::policy_in(settings) }
    }

    /// `None` if the file is unreadable, so that its data set is unknown.
    fn read(path: &Path) -> Option<Self> {
        Some(BackupDataSetInfo::of(BackupReader::new(File::open(path).ok()?).ok()?.settings()))
    }

    /// A restore into a cluster without an archive passes on the archive's ID, and so continues the data set.
    fn is_same(&self, other: &BackupDataSetInfo) -> bool {
        match [self, other].map(|it| it.archive.as_ref().map(|policy| &policy.id)) {
            [Some(own), Some(theirs)] if own == theirs => true,
            [None, None] => self.origin == other.origin,
            _ => self.origin.is_some() && self.origin == other.origin,
        }
    }
}

/// Deletes the backups of the same data set that precede `new`, except the latest `keep - 1`, and if `prunes_archive`
/// the readings that only those had. `settings` are those of `new`. Returns notes.
///
/// Backups with later names are neither counted nor deleted. Otherwise a clock that was once ahead would
/// displace all recent backups, and concurrent commands could delete each other's files.
pub(super) fn rotate(
    new: &Path,
    settings: &SettingsEntries,
    keep: u16,
    prunes_archive: bool,
) -> Result<Vec<String>, Failure> {
    let (dir, own) = (super::parent(new), BackupDataSetInfo::of(settings));
    let failure = |action: &str, path: &Path, error: io::Error| {
        Failure::run(format!(
            "wrote {}, but cannot {action} {}: {error}; check its permissions",
            new.display(),
            path.display()
        ))
    };
    let backups = backup_directory::list(dir).map_err(|error| failure("list", dir, error))?;
    let of_own =
        |path: PathBuf| BackupDataSetInfo::read(&path).filter(|it| it.is_same(&own)).map(|it| (path, it));
    let mut kept = Vec::from_iter(backups.into_iter().filter_map(of_own));
    let surplus = kept.partition_point(|(path, _)| path < new).saturating_sub(usize::from(keep) - 1);
    let old = Vec::from_iter(kept.drain(..surplus).map(|(path, _)| path));

    let mut notes = Vec::new();
    if !old.is_empty() {
        let bytes = format_bytes(total_bytes(&old));
        write_stderr(&format!("deleting from {}, beyond --keep {keep}: {}\n", dir.display(), names(&old)));
        for path in &old {
            match fs::remove_file(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(failure("delete", path, error));
                }
                _ => {}
            }
        }
        notes.push(format!("Deleted {}, with {bytes}.", counted(old.len() as u64, "older backup")));
    }
    let later = kept.iter().map(|(path, _)| path).filter(|path| *path > new);
    notes.extend(
        later.map(|path| format!("{} has a later time, and is kept. Check the clock.", path.display())),
    );

    let copy = own.archive.as_ref().map(|policy| archive_copy::path_beside(new, policy));
    if let Some((copy, current)) = copy.as_ref().zip(own.archive.as_ref())
        && prunes_archive
        && copy.exists()
        && let Some(oldest) =
            kept.iter().find_map(|(_, it)| it.archive.clone().filter(|it| it.id == current.id))
    {
        notes.extend(archive_copy::prune(copy, current, oldest)?);
    }

    let is_own = |path: &PathBuf| copy.as_ref() == Some(path) || kept.iter().any(|(own, _)| own == path);
    let mut others = visible_files(dir).map_err(|error| failure("list", dir, error))?;
    others.retain(|path| !is_own(path));
    if !others.is_empty() {
        notes.push(format!(
            "--keep never deletes or changes these files ({}), which are not among the rotated backups of this data \
             set: {}.",
            format_bytes(total_bytes(&others)),
            names(&others)
        ));
    }
    Ok(notes)
}

/// The entries of `dir` that are neither hidden nor directories, sorted.
fn visible_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") && !entry.file_type()?.is_dir() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// The total size of those `files` that still exist.
fn total_bytes(files: &[PathBuf]) -> u64 {
    files.iter().filter_map(|path| path.metadata().ok()).map(|metadata| metadata.len()).sum()
}

fn names(files: &[PathBuf]) -> String {
    let name = |path: &PathBuf| plain(&path.file_name().unwrap_or_default().to_string_lossy()).to_string();
    Vec::from_iter(files.iter().map(name)).join(", ")
}

/// Records in `dir` whether the latest backup has failed, for the node's alert.
pub(super) fn mark_outcome(dir: &Path, has_failed: bool) {
    let marker = dir.join(FAILURE_MARKER);
    let marked = if has_failed { File::create(&marker).map(drop) } else { fs::remove_file(&marker) };
    // The outcome of the backup itself matters more, so this is only a warning.
    if let Some(error) = marked.err().filter(|error| error.kind() != ErrorKind::NotFound) {
        eprintln!(
            "warning: cannot update {}: {error}; the alert `backup_failed` may be wrong",
            marker.display()
        );
    }
}
