//! Maps paths to the names of a disk. The file `/wal/1` is `wal/1`, and its directory is the entry `wal/`.

use super::current::current_disk;
use crate::disk::{Disk, DiskErrorKind};
use std::io::{self, ErrorKind};
use std::path::{Component, Path};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    File,
    Directory,
}

/// A path whose parent directory exists.
pub(super) struct Resolved {
    pub(super) disk: Disk,
    /// Without a slash at either end. Empty for the root.
    pub(super) name: String,
    /// `None` if the path does not exist.
    pub(super) kind: Option<Kind>,
}

impl Resolved {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        if path.as_os_str().is_empty() {
            return Err(io::Error::new(ErrorKind::NotFound, "the path is empty"));
        }
        let mut disk = current_disk();
        if is_unwinding_from_crash(&disk) {
            disk = disk.copy();
            disk.process_crash();
        }
        let mut resolved = Resolved { disk, name: String::new(), kind: Some(Kind::Directory) };
        for component in path.components() {
            resolved.require(Kind::Directory)?;
            match component {
                Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
                Component::ParentDir => resolved.name.truncate(resolved.name.rfind('/').unwrap_or(0)),
                Component::Normal(part) => {
                    let part = part.to_str().ok_or_else(|| resolved.error(ErrorKind::InvalidFilename))?;
                    resolved.name = resolved.prefix() + part;
                    resolved.kind = resolved.look_up()?;
                }
            }
        }
        Ok(resolved)
    }

    /// Resolves a path that must exist as `kind`.
    pub(super) fn existing(path: &Path, kind: Kind) -> io::Result<Self> {
        let resolved = Resolved::new(path)?;
        resolved.require(kind).map(|()| resolved)
    }

    pub(super) fn require(&self, kind: Kind) -> io::Result<()> {
        match self.kind {
            Some(found) if found == kind => Ok(()),
            Some(Kind::File) => Err(self.error(ErrorKind::NotADirectory)),
            Some(Kind::Directory) => Err(self.error(ErrorKind::IsADirectory)),
            None => Err(self.error(ErrorKind::NotFound)),
        }
    }

    /// The directory's own entry, with which the names of its contents begin. Empty for the root.
    pub(super) fn prefix(&self) -> String {
        if self.name.is_empty() { String::new() } else { format!("{}/", self.name) }
    }

    /// The sorted names of the directory's contents, at any depth.
    pub(super) fn descendants(&self) -> io::Result<Vec<String>> {
        let (prefix, mut names) = (self.prefix(), self.disk.list()?);
        names.retain(|name| name.len() > prefix.len() && name.starts_with(&prefix));
        Ok(names)
    }

    pub(super) fn error(&self, kind: ErrorKind) -> io::Error {
        error(&self.name, kind)
    }

    fn look_up(&self) -> io::Result<Option<Kind>> {
        for (name, kind) in [(&self.name, Kind::File), (&self.prefix(), Kind::Directory)] {
            match self.disk.len(name) {
                Ok(_) => return Ok(Some(kind)),
                Err(error) if error.kind == DiskErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}

pub(super) fn error(name: &str, kind: ErrorKind) -> io::Error {
    io::Error::new(kind, format!("'/{name}': {kind}"))
}

/// Whether the code has panicked after a crash made a call fail. The calls of its destructors then succeed
/// without effect, because a second panic would abort the test.
pub(super) fn is_unwinding_from_crash(disk: &Disk) -> bool {
    std::thread::panicking() && disk.is_crashed()
}
