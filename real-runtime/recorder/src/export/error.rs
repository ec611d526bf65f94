//! The errors of an export, and their remedies.

use crate::database::schema::SchemaError;
use quorate_common::error::Failure;
use rusqlite::{ErrorCode, ffi};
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
    /// An arrival time is outside the calendar.
    InvalidTime(i64),
    UnorderedIndex,
    /// A message of an archive does not match its checksum.
    WrongChecksum,
    /// The database's name no longer refers to the file that was opened.
    Moved,
    /// The output file cannot be created.
    Create(io::Error),
    Write(io::Error),
    /// The consumer of the messages has failed.
    Consumer(Failure),
}

impl From<rusqlite::Error> for ExportError {
    fn from(error: rusqlite::Error) -> Self {
        ExportError::Database(error.into())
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
        let problem = match self {
            ExportError::WrongChecksum => "a reading does not match its checksum".to_owned(),
            ExportError::UnorderedIndex => "its readings are out of order".to_owned(),
            ExportError::Database(error) => error.to_string(),
            error => return error.into_failure(Path::new("the archive"), &"the client"),
        };
        Failure::run(format!(
            "cannot read this copy of the archive: {problem}; the node now checks and repairs its file, so try \
             again later, or use another node"
        ))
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
                format!("{error}; the first argument must be the file that `quorate recorder` writes")
            }
            ExportError::UnorderedIndex => format!("its index is damaged; {REPAIR}"),
            ExportError::WrongChecksum => {
                "a reading does not match its checksum; use another copy, or save the intact readings with \
                 `quorate archive import`"
                    .to_owned()
            }
            ExportError::Empty => "the file is empty; start `quorate recorder` with it first".to_owned(),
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
    let is_interrupted =
        error.sqlite_error().is_some_and(|error| error.extended_code.get() == ffi::SQLITE_READONLY_ROLLBACK);
    match error.sqlite_error_code() {
        _ if is_interrupted => {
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
