//! File operations whose errors name the path.

use crate::error::{Error, Result};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{self, Path, PathBuf};

pub(crate) fn read(path: impl AsRef<Path>) -> Result<String> {
    fs::read_to_string(&path).map_err(Error::file(&path))
}

/// Writes a file, and creates its parent directories first.
pub(crate) fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> Result<()> {
    path.as_ref().parent().map_or(Ok(()), create_dir)?;
    fs::write(&path, contents).map_err(Error::file(&path))
}

/// Writes an executable file.
pub(crate) fn write_script(path: &Path, script: &str) -> Result<()> {
    write(path, script)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).map_err(Error::file(path))
}

/// Copies a file with its permissions, and creates the parent directories first. The copy's modification time
/// is the current time, so that cargo treats the file as changed.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    write(to, fs::read(from).map_err(Error::file(from))?)?;
    let permissions = from.metadata().map_err(Error::file(from))?.permissions();
    fs::set_permissions(to, permissions).map_err(Error::file(to))
}

pub(crate) fn create_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(Error::file(path))
}

/// Removes a directory with its contents, if it exists.
pub(crate) fn remove_dir(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map_err(Error::file(path)),
    }
}

/// The entries of a directory, sorted by name.
pub(crate) fn list(dir: impl AsRef<Path>) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(&dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = paths.map_err(Error::file(&dir))?;
    paths.sort();
    Ok(paths)
}

/// Resolves a path against the root of the repository, which is the working directory of every task.
pub(crate) fn absolute(path: impl AsRef<Path>) -> Result<PathBuf> {
    path::absolute(&path).map_err(Error::file(&path))
}

/// Resolves a path against the root of the repository in a unit test, whose working directory is this
/// package.
#[cfg(test)]
pub(crate) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}
