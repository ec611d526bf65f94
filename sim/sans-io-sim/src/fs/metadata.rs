//! The existence, type and length of files.

use super::path::{PathKind, ResolvedPath};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The type and length of a file or directory.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub(super) kind: PathKind,
    pub(super) len: u64,
}

/// Tells a file from a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileType(pub(super) PathKind);

/// Like [`std::fs::metadata`].
pub fn metadata<P: AsRef<Path>>(path: P) -> io::Result<Metadata> {
    let path = ResolvedPath::new(path.as_ref())?;
    let kind = path.found()?;
    Ok(Metadata { kind, len: if kind == PathKind::File { path.disk.len(&path.name)? } else { 0 } })
}

/// Like [`std::fs::exists`].
pub fn exists<P: AsRef<Path>>(path: P) -> io::Result<bool> {
    match metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => result.map(|_| true),
    }
}

/// Like [`std::fs::canonicalize`].
pub fn canonicalize<P: AsRef<Path>>(path: P) -> io::Result<PathBuf> {
    let path = ResolvedPath::new(path.as_ref())?;
    path.found().map(|_| PathBuf::from(format!("/{}", path.name)))
}

impl Metadata {
    /// The length in bytes. It is 0 for a directory.
    #[expect(clippy::len_without_is_empty, reason = "`std::fs::Metadata` has none")]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The type.
    pub fn file_type(&self) -> FileType {
        FileType(self.kind)
    }

    /// Whether this is a regular file.
    pub fn is_file(&self) -> bool {
        self.file_type().is_file()
    }

    /// Whether this is a directory.
    pub fn is_dir(&self) -> bool {
        self.file_type().is_dir()
    }

    /// Always false.
    pub fn is_symlink(&self) -> bool {
        false
    }
}

impl FileType {
    /// Whether this is a regular file.
    pub fn is_file(&self) -> bool {
        self.0 == PathKind::File
    }

    /// Whether this is a directory.
    pub fn is_dir(&self) -> bool {
        self.0 == PathKind::Directory
    }

    /// Always false.
    pub fn is_symlink(&self) -> bool {
        false
    }
}
