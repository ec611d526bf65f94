//! Lists and changes the entries of directories.

use super::error::{EBUSY, EEXIST, EINVAL, ENOENT, ENOTDIR, ENOTEMPTY};
use super::file::File;
use super::metadata::{FileType, Metadata, metadata};
use super::path::{PathKind, ResolvedPath, TrailingPathPart, reject_nul};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Like [`std::fs::create_dir`].
pub fn create_dir<P: AsRef<Path>>(path: P) -> io::Result<()> {
    let path = ResolvedPath::new(path.as_ref())?;
    match path.kind {
        Some(_) => Err(path.error(EEXIST)),
        None => Ok(path.disk.create(&path.prefix(), 0)?),
    }
}

/// Like [`std::fs::create_dir_all`].
pub fn create_dir_all<P: AsRef<Path>>(path: P) -> io::Result<()> {
    let path = path.as_ref();
    let Some(parent) = path.parent() else { return Ok(()) };
    let is_directory = || metadata(path).is_ok_and(|found| found.is_dir());
    let mut result = create_dir(path);
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        create_dir_all(parent)?;
        result = create_dir(path);
    }
    match result {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && is_directory() => Ok(()),
        result => result,
    }
}

/// Like [`std::fs::remove_file`].
pub fn remove_file<P: AsRef<Path>>(path: P) -> io::Result<()> {
    let path = ResolvedPath::existing(path.as_ref(), PathKind::File)?;
    Ok(path.disk.remove(&path.name)?)
}

/// Like [`std::fs::remove_dir`].
pub fn remove_dir<P: AsRef<Path>>(path: P) -> io::Result<()> {
    let directory = ResolvedPath::existing(path.as_ref(), PathKind::Directory)?;
    require_removable(&directory)?;
    Ok(directory.disk.remove(&directory.prefix())?)
}

/// Like [`std::fs::remove_dir_all`]. A crash can fall between two removals.
pub fn remove_dir_all<P: AsRef<Path>>(path: P) -> io::Result<()> {
    let directory = ResolvedPath::existing(path.as_ref(), PathKind::Directory)?;
    directory.descendants()?.iter().rev().try_for_each(|name| directory.disk.remove(name))?;
    // A path such as `a/b/..` has just ceased to exist.
    remove_dir(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Like [`std::fs::rename`]. It is atomic, also for a directory.
pub fn rename<P: AsRef<Path>, Q: AsRef<Path>>(from: P, to: Q) -> io::Result<()> {
    reject_nul(to.as_ref())?;
    let (from, to) =
        (ResolvedPath::with_any_last_name(from.as_ref())?, ResolvedPath::with_any_last_name(to.as_ref())?);
    if let Some(busy) = [&from, &to].into_iter().find(|path| !path.names_an_entry()) {
        return Err(busy.error(EBUSY));
    }
    from.check_last_name()?;
    let kind = from.kind.ok_or_else(|| from.error(ENOENT))?;
    to.check_last_name()?;
    if kind == PathKind::File && [from.ending, to.ending].contains(&TrailingPathPart::Slash) {
        return Err(from.error(ENOTDIR));
    }
    if from.name == to.name {
        return Ok(());
    }
    if to.name.starts_with(&from.prefix()) {
        return Err(to.error(EINVAL));
    }
    if from.name.starts_with(&to.prefix()) {
        return Err(to.error(ENOTEMPTY));
    }
    if to.kind.is_some() {
        to.require(kind)?;
    }
    match kind {
        PathKind::File => Ok(from.disk.rename(&from.name, &to.name)?),
        PathKind::Directory => {
            require_removable(&to)?;
            Ok(from.disk.rename(&from.prefix(), &to.prefix())?)
        }
    }
}

/// Makes the entries of one directory durable, like turmoil's function of this name. Code that must also
/// compile with `std::fs` calls `File::open(path)?.sync_all()`.
pub fn sync_dir<P: AsRef<Path>>(path: P) -> io::Result<()> {
    ResolvedPath::existing(path.as_ref(), PathKind::Directory)?;
    File::open(path)?.sync_all()
}

/// Like [`std::fs::read_dir`].
pub fn read_dir<P: AsRef<Path>>(path: P) -> io::Result<ReadDir> {
    let directory = ResolvedPath::existing(path.as_ref(), PathKind::Directory)?;
    let start = directory.prefix().len();
    let entries = directory.descendants()?.into_iter().filter_map(|name| {
        let (name, kind) = match name[start..].split_once('/') {
            None => (&name[start..], PathKind::File),
            Some((name, "")) => (name, PathKind::Directory),
            Some(_) => return None,
        };
        Some(DirEntry { directory: path.as_ref().to_owned(), name: name.into(), kind })
    });
    let mut entries: Vec<DirEntry> = entries.collect();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(ReadDir(entries.into_iter()))
}

/// The entries that a directory had when [`read_dir`] was called.
#[derive(Debug)]
pub struct ReadDir(std::vec::IntoIter<DirEntry>);

impl Iterator for ReadDir {
    type Item = io::Result<DirEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(Ok)
    }
}

/// A file or subdirectory that [`read_dir`] has found.
#[derive(Debug)]
pub struct DirEntry {
    directory: PathBuf,
    name: OsString,
    kind: PathKind,
}

impl DirEntry {
    /// The argument of [`read_dir`], joined with the entry's name.
    pub fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    /// The name without its directory.
    pub fn file_name(&self) -> OsString {
        self.name.clone()
    }

    /// The entry's current type and length.
    pub fn metadata(&self) -> io::Result<Metadata> {
        metadata(self.path())
    }

    /// The entry's type.
    pub fn file_type(&self) -> io::Result<FileType> {
        Ok(FileType(self.kind))
    }
}

fn require_removable(directory: &ResolvedPath) -> io::Result<()> {
    match directory.ending {
        TrailingPathPart::Root => Err(directory.error(EBUSY)),
        TrailingPathPart::Dot => Err(directory.error(EINVAL)),
        ending if ending == TrailingPathPart::DotDot || !directory.descendants()?.is_empty() => {
            Err(directory.error(ENOTEMPTY))
        }
        _ => Ok(()),
    }
}
