//! The transactions of an export, on a recorder's database or an archive's file.

use super::error::ExportError;
use crate::archive::FileError;
use crate::archive::tables::{Tables, check_schema};
use crate::database::check_has_log;
use crate::database::schema::{self, SchemaState};
use crate::read_only::{self, ReadConnection};
use rusqlite::Connection;
use std::cell::RefCell;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(super) struct DbReader {
    path: PathBuf,
    inode: u64,
    access: RefCell<ReadConnection>,
    pub(super) is_archive: bool,
    /// Whether this process is writing the file.
    pub(super) is_own: bool,
}

impl DbReader {
    /// Opens the database, and checks its schema.
    pub(super) fn open(path: &Path) -> Result<Self, ExportError> {
        let path = fs::canonicalize(path).map_err(ExportError::Open)?;
        let metadata = fs::metadata(&path).map_err(ExportError::Open)?;
        if !metadata.is_file() {
            return Err(ExportError::Open(io::Error::other("it is not a regular file")));
        }
        let access = ReadConnection::connect(&path, ExportError::Open)?.into();
        let is_archive = read_only::is_archive(&path).map_err(ExportError::Open)?;
        DbReader { access, inode: metadata.ino(), path, is_archive, is_own: false }.check()
    }

    /// Opens the archive that this process is writing.
    pub(super) fn open_own(path: &Path) -> Result<Self, ExportError> {
        let inode = fs::metadata(path).map_err(ExportError::Open)?.ino();
        let access = ReadConnection::connect_own(path)?.into();
        DbReader { access, inode, path: path.to_owned(), is_archive: true, is_own: true }.check()
    }

    fn check(self) -> Result<Self, ExportError> {
        if self.is_archive {
            self.read(|connection| Ok(check_schema(connection)))?.map_err(ExportError::Archive)?;
            return Ok(self);
        }
        match self.read(|connection| Ok(schema::check(connection)))?.map_err(ExportError::Database)? {
            SchemaState::Empty => Err(ExportError::Empty),
            SchemaState::Current => Ok(self),
        }
    }

    /// The warning for a database whose log is still at its previous path.
    pub(super) fn missing_log(&self) -> Result<Option<String>, ExportError> {
        if self.is_archive {
            return Ok(None);
        }
        let checked = self.read(|connection| Ok(check_has_log(connection, &self.path)))?;
        Ok(checked.err().map(|error| format!("the latest messages may be missing: {error}")))
    }

    /// Runs `query` in one transaction. It may be called again, and only its last result counts.
    pub(super) fn read<T>(
        &self,
        query: impl Fn(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, ExportError> {
        let mut access = self.access.borrow_mut();
        loop {
            let result =
                access.connection.unchecked_transaction().and_then(|transaction| query(&transaction));
            // SQLite finds a journal or a WAL by its name, which may now belong to another database.
            if !fs::metadata(&self.path).is_ok_and(|metadata| metadata.ino() == self.inode) {
                return Err(ExportError::Moved);
            }
            if !access.is_outdated(&self.path).map_err(ExportError::Open)? {
                return Ok(result?);
            }
            *access = ReadConnection::connect(&self.path, ExportError::Open)?;
        }
    }

    /// Like [`DbReader::read`], for an archive.
    pub(super) fn read_archive<T>(
        &self,
        query: impl Fn(Tables<'_>) -> Result<T, FileError>,
    ) -> Result<T, ExportError> {
        self.read(|connection| Ok(Tables::of(connection).and_then(&query)))?.map_err(ExportError::Archive)
    }
}
