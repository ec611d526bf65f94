//! The temporary file of a backup in progress.
//!
//! The writer holds a lock on the file, so an unlocked file was left behind by a killed command.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use tempfile::NamedTempFile;

const PREFIX: &str = ".quorate-partial-";

/// Creates a temporary file with mode 0600 in `dir`, and removes those of killed backups.
pub(super) fn create(dir: &Path) -> io::Result<NamedTempFile> {
    let file = tempfile::Builder::new().prefix(PREFIX).tempfile_in(dir)?;
    // The cleanup must not fail a backup, for example on a file system without locks.
    if let Err(error) = file.as_file().lock().and_then(|()| remove_abandoned(dir)) {
        eprintln!("warning: cannot clean up the {PREFIX}* files in {}: {error}", dir.display());
    }
    Ok(file)
}

fn remove_abandoned(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // An empty file may be so new that its writer has not locked it yet.
        let is_partial = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0);
        if is_partial && File::open(entry.path()).is_ok_and(|file| file.try_lock_shared().is_ok()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{PREFIX, create, fs};

    #[test]
    fn only_files_of_killed_backups_are_removed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let running = create(dir.path()).expect("writable");
        let paths =
            [running.path().to_owned(), dir.path().join(format!("{PREFIX}old")), dir.path().join("backup")];
        paths.iter().for_each(|path| fs::write(path, "data").expect("writable"));
        create(dir.path()).expect("writable");
        assert_eq!(paths.map(|path| path.exists()), [true, false, true]);
    }
}
