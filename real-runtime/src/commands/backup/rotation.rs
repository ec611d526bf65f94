//! A directory of backups that are named after their times, of which the oldest can be deleted.

use broker_core::time::WallTime;
use quorate_common::backup_directory::{self, FAILURE_MARKER};
use quorate_common::error::Failure;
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

/// Deletes the backups in `dir` that precede `new`, except the latest `keep - 1`. Returns warnings.
///
/// Backups with later names are neither counted nor deleted. Otherwise a clock that was once ahead would
/// displace all recent backups, and concurrent commands could delete each other's files.
pub(super) fn prune(dir: &Path, new: &Path, keep: u16) -> Result<Vec<String>, Failure> {
    let failure = |action: &str, path: &Path, error: io::Error| {
        Failure::run(format!(
            "wrote {}, but cannot {action} {}: {error}; check its permissions",
            new.display(),
            path.display()
        ))
    };
    let backups = backup_directory::list(dir).map_err(|error| failure("list", dir, error))?;
    for old in backups.iter().rev().filter(|path| *path < new).skip(usize::from(keep) - 1) {
        match fs::remove_file(old) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failure("delete", old, error)),
            _ => {}
        }
    }
    let later = backups.iter().filter(|path| *path > new);
    Ok(later
        .map(|path| format!("{} has a later time, and is kept. Check the clock.", path.display()))
        .collect())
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
