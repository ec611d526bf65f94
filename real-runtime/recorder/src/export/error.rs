//! The errors of an export, and their remedies.

use crate::archive::FileError;
use crate::database::schema::SchemaError;
use crate::sqlite_files::is_interrupted_write;
use quorate_common::error::Failure;
use rusqlite::ErrorCode;
use std::fmt::Display;
use std::io;
use std::path::Path;

const ACCESS: &str = "run the export as a user who may read the database and its -wal and -shm files, \
                      for example with sudo";
const REPAIR: &str = "restore a copy, or salvage the remaining rows with the `.recover` command of sqlite3";

#[derive(Debug)]
pub(super) enum ExportError {
    /// The database file is inaccessible.
    Open(io::Error),
    /// The database file has no tables.
    Empty,
    Database(SchemaError),
    /// A time is outside the calendar.
    InvalidTime(i64),
    UnorderedIndex,
    Archive(FileError),
    /// The export needs an archive, but the file is a recorder's database.
    NotArchive,
    /// The database's name no longer refers to the file that was opened.
    Moved,
    /// The output file cannot be created.
    Create(io::Error),
    Write(io::Error),
    /// The client has gone.
    Cancelled,
    /// The consumer of the messages has failed.
    Consumer(Failure),
}

impl From<rusqlite::Error> for ExportError {
    fn from(error: rusqlite::Error) -> Self {
        ExportError::Database(error.into())
    }
}

impl From<FileError> for ExportError {
    fn from(error: FileError) -> Self {
        ExportError::Archive(error)
    }
}

impl ExportError {
    pub(super) fn into_import_failure(self, database: &Path) -> Failure {
        if let ExportError::Consumer(failure) = self {
            return failure;
        }
        Failure::run(self.into_failure(database, &"").to_string().replacen(
            "cannot export",
            "cannot import",
            1,
        ))
    }

    /// The failure of an export from a running node's copy, which the node repairs itself.
    pub(super) fn into_node_failure(self) -> Failure {
        Failure::run(match self {
            ExportError::Archive(FileError::OverBudget) => {
                "the node lacks the disk space to prepare this SQLite copy; select fewer readings, or download CSV".to_owned()
            }
            ExportError::Archive(error) => format!(
                "cannot read this copy of the archive: {error}; the node now checks and repairs its file, so try again \
                 later"
            ),
            error => return error.into_failure(Path::new("the archive"), &"the client"),
        })
    }

    pub(super) fn into_failure(self, database: &Path, output: &dyn Display) -> Failure {
        let problem = match self {
            ExportError::Consumer(failure) => return failure,
            ExportError::Create(error) => {
                return Failure::run(format!("cannot create {output}: {error}; choose another file"));
            }
            ExportError::Write(error) => {
                return Failure::run(format!(
                    "cannot write to {output}: {error}; the export is incomplete, so free some space or \
                     write it elsewhere"
                ));
            }
            ExportError::Open(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                format!("{error}; {ACCESS}")
            }
            ExportError::Open(error) => {
                format!("{error}; the first argument must be the file that `quorate recorder` writes, or an archive's file")
            }
            ExportError::Cancelled => "the client has gone".to_owned(),
            ExportError::UnorderedIndex => format!("its index is damaged; {REPAIR}"),
            ExportError::Archive(error @ FileError::Damaged(_)) => {
                format!("{error}; use another copy, or save the intact readings with `quorate archive import`")
            }
            ExportError::Archive(error) => error.to_string(),
            ExportError::NotArchive => {
                "only an archive can become a .db file; choose a name that ends in .csv, .json or .jsonl, or copy the \
                 database with `quorate recorder DATABASE --copy-to FILE`"
                    .to_owned()
            }
            ExportError::Database(SchemaError::Foreign) => {
                "this is not a database of `quorate recorder`, or an archive's file; choose another file".to_owned()
            }
            ExportError::Empty => "the file is empty; start `quorate recorder` with it first, or use another copy of an archive".to_owned(),
            ExportError::Database(SchemaError::Sqlite(error)) => format!("{error}; {}", remedy(&error)),
            ExportError::Database(error) => error.to_string(),
            ExportError::InvalidTime(ms) => {
                format!("a message has the impossible arrival time {ms}; exclude it with --since and --until")
            }
            ExportError::Moved => {
                "it was moved or replaced during the export, which is incomplete; repeat the export"
                    .to_owned()
            }
        };
        Failure::run(format!("cannot export {}: {problem}", database.display()))
    }
}

fn remedy(error: &rusqlite::Error) -> &'static str {
    match error.sqlite_error_code() {
        _ if is_interrupted_write(error) => {
            "a crash has interrupted a write; keep the -journal file, and start the recorder or query the \
             database once with sqlite3, which undoes that write"
        }
        Some(ErrorCode::CannotOpen | ErrorCode::ReadOnly | ErrorCode::PermissionDenied) => {
            "run the export as the recorder's user, or stop the recorder and copy the database and its \
             -wal file to a writable directory"
        }
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => "close the program that locks it",
        Some(ErrorCode::SystemIoFailure | ErrorCode::DiskFull) => "check its disk for errors and free space",
        _ => REPAIR,
    }
}
