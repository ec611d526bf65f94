//! The names of the files that belong to an SQLite database.

use std::path::{Path, PathBuf};

/// The path of one of SQLite's files beside `database`.
pub(crate) fn with_suffix(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}
