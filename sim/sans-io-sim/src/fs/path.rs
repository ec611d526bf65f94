//! Maps paths to the names of a disk. The file `/wal/1` is `wal/1`, and its directory is the entry `wal/`.

use super::current::current_disk;
use super::error::{EISDIR, ENAMETOOLONG, ENOENT, ENOTDIR, Errno};
use crate::disk::{Disk, DiskErrorKind};
use std::io::{self, ErrorKind};
use std::path::Path;

const NAME_BYTES_MAX: usize = 255;
/// Includes the final NUL.
const PATH_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PathKind {
    File,
    Directory,
}

/// The end of a path. Most calls treat `a`, `a/` and `a/.` differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrailingPathPart {
    Name,
    Slash,
    Dot,
    DotDot,
    Root,
}

/// A path whose parent directory exists.
pub(super) struct ResolvedPath {
    pub(super) disk: Disk,
    /// Without a slash at either end. Empty for the root.
    pub(super) name: String,
    /// `None` if the path does not exist.
    pub(super) kind: Option<PathKind>,
    pub(super) ending: TrailingPathPart,
}

impl ResolvedPath {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let resolved = ResolvedPath::with_any_last_name(path)?;
        resolved.check_last_name().map(|()| resolved)
    }

    /// Like [`ResolvedPath::new`], for the calls that report other errors before an overlong last name.
    pub(super) fn with_any_last_name(path: &Path) -> io::Result<Self> {
        let mut disk = current_disk();
        if is_unwinding_from_crash(&disk) {
            disk = disk.copy();
            disk.process_crash();
        }
        let mut resolved = ResolvedPath {
            disk,
            name: String::new(),
            kind: Some(PathKind::Directory),
            ending: TrailingPathPart::Root,
        };
        let path = resolved.check_text(path)?;
        for part in path.split(std::path::is_separator).filter(|part| !part.is_empty()) {
            resolved.check_last_name()?;
            resolved.require(PathKind::Directory)?;
            resolved.ending = match part {
                "." => TrailingPathPart::Dot,
                ".." => {
                    resolved.name.truncate(resolved.name.rfind('/').unwrap_or(0));
                    TrailingPathPart::DotDot
                }
                _ => {
                    resolved.name = resolved.prefix() + part;
                    resolved.kind = resolved.look_up()?;
                    TrailingPathPart::Name
                }
            };
        }
        if resolved.ending == TrailingPathPart::Name && path.ends_with(std::path::is_separator) {
            resolved.ending = TrailingPathPart::Slash;
        }
        Ok(resolved)
    }

    fn check_text<'a>(&self, path: &'a Path) -> io::Result<&'a str> {
        reject_nul(path)?;
        let invalid =
            || io::Error::new(ErrorKind::InvalidFilename, format!("'{}' is not UTF-8", path.display()));
        let text = path.to_str().ok_or_else(invalid)?;
        match text.len() {
            0 => Err(self.error(ENOENT)),
            PATH_BYTES_MAX.. => Err(self.error(ENAMETOOLONG)),
            _ => Ok(text),
        }
    }

    pub(super) fn check_last_name(&self) -> io::Result<()> {
        let last = self.name.rsplit('/').next().unwrap_or_default();
        if last.len() > NAME_BYTES_MAX { Err(self.error(ENAMETOOLONG)) } else { Ok(()) }
    }

    /// Whether the path ends with a name, which a call can create, rename or remove.
    pub(super) fn names_an_entry(&self) -> bool {
        matches!(self.ending, TrailingPathPart::Name | TrailingPathPart::Slash)
    }

    /// The kind of the path, which must exist.
    pub(super) fn found(&self) -> io::Result<PathKind> {
        match self.kind {
            Some(PathKind::File) if self.ending == TrailingPathPart::Slash => Err(self.error(ENOTDIR)),
            kind => kind.ok_or_else(|| self.error(ENOENT)),
        }
    }

    /// Resolves a path that must exist as `kind`.
    pub(super) fn existing(path: &Path, kind: PathKind) -> io::Result<Self> {
        let resolved = ResolvedPath::new(path)?;
        resolved.require(kind).map(|()| resolved)
    }

    pub(super) fn require(&self, kind: PathKind) -> io::Result<()> {
        match self.found()? {
            found if found == kind => Ok(()),
            PathKind::File => Err(self.error(ENOTDIR)),
            PathKind::Directory => Err(self.error(EISDIR)),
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

    pub(super) fn error(&self, errno: Errno) -> io::Error {
        errno.at(&self.disk, &self.name)
    }

    fn look_up(&self) -> io::Result<Option<PathKind>> {
        for (name, kind) in [(&self.name, PathKind::File), (&self.prefix(), PathKind::Directory)] {
            match self.disk.len(name) {
                Ok(_) => return Ok(Some(kind)),
                Err(error) if error.kind == DiskErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}

/// The standard library checks this before it calls the system.
pub(super) fn reject_nul(path: &Path) -> io::Result<()> {
    match path.as_os_str().as_encoded_bytes().contains(&0) {
        true => Err(io::Error::new(ErrorKind::InvalidInput, "the path contains a NUL byte")),
        false => Ok(()),
    }
}

/// Whether the code has panicked after a crash made a call fail. The calls of its destructors then succeed
/// without effect, because a second panic would abort the test.
pub(super) fn is_unwinding_from_crash(disk: &Disk) -> bool {
    std::thread::panicking() && disk.is_crashed()
}
