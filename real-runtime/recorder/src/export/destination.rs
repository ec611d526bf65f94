//! The file or stream that receives an export. It is never part of a database.

use crate::sqlite_files::with_suffix;
use quorate_common::error::Failure;
use std::fmt;
use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal as _, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The suffixes of the files of an SQLite database, and of the recorder's lock and credentials.
const SUFFIXES: [&str; 6] = ["", "-wal", "-shm", "-journal", "-lock", ".login"];

/// A file, or standard output.
pub(super) struct ExportDestination<'a>(Option<&'a Path>);

impl<'a> ExportDestination<'a> {
    /// Call this before opening the database, because closing a file releases the process's locks on it.
    pub(super) fn check(path: Option<&'a Path>, database: &Path) -> Result<Self, Failure> {
        let destination = ExportDestination(path);
        let metadata = path.map_or_else(|| stdout()?.metadata(), fs::metadata);
        if metadata.is_ok_and(|output| is_part_of(&output, database)) || path.is_some_and(names_a_database) {
            return Err(Failure::usage(format!(
                "{destination} belongs to a database, which the export would destroy; choose another file"
            )));
        }
        Ok(destination)
    }

    /// Returns the unbuffered output, and whether it is a terminal.
    pub(super) fn open(&self) -> io::Result<(File, bool)> {
        let file = self.0.map_or_else(stdout, File::create)?;
        let is_terminal = file.is_terminal();
        Ok((file, is_terminal))
    }
}

impl fmt::Display for ExportDestination<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(path) => write!(f, "{}", path.display()),
            None => f.write_str("standard output"),
        }
    }
}

fn stdout() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

fn is_part_of(output: &Metadata, database: &Path) -> bool {
    // SQLite resolves a symbolic link, but the login file is beside the link.
    let Ok(resolved) = fs::canonicalize(database) else { return false };
    let paths =
        SUFFIXES.iter().flat_map(|suffix| [with_suffix(database, suffix), with_suffix(&resolved, suffix)]);
    let mut files = paths.filter_map(|path| fs::metadata(path).ok());
    files.any(|file| (file.dev(), file.ino()) == (output.dev(), output.ino()))
}

/// Whether `path` is any SQLite database, or a name that is reserved beside one.
fn names_a_database(path: &Path) -> bool {
    let text = path.to_string_lossy();
    SUFFIXES.iter().filter_map(|suffix| text.strip_suffix(suffix)).map(Path::new).any(|database| {
        let mut magic = [0; 16];
        database.is_file()
            && File::open(database).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
            && magic == *b"SQLite format 3\0"
    })
}
