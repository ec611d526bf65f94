//! The files in a directory of scheduled backups. `quorate backup DIR/` writes them, and a node derives its
//! alerts from them.

use crate::calendar::utc_string;
use broker_core::time::WallTime;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// An empty file that exists while the latest attempt has failed. It needs no data block, so that it can be
/// created on a full disk.
pub const FAILURE_MARKER: &str = ".quorate-failed";

/// The form of a backup's name, where `0` stands for any digit. Such names sort by time.
const NAME_PATTERN: &str = "quorate-00000000T000000.000Z.backup";

/// The path of the backup that is taken at `time`.
pub fn path_at(dir: &Path, time: WallTime) -> PathBuf {
    dir.join(format!("quorate-{}.backup", utc_string(time).replace(['-', ':'], "")))
}

/// The regular files that are named like a backup, oldest first.
///
/// # Errors
/// If the directory cannot be read.
pub fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let form = entry.file_name().to_string_lossy().replace(|char: char| char.is_ascii_digit(), "0");
        if form == NAME_PATTERN && entry.file_type()?.is_file() {
            backups.push(entry.path());
        }
    }
    backups.sort();
    Ok(backups)
}
