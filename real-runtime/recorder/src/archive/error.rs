//! The errors of an archive's file.

use rusqlite::ErrorCode;
use std::io;

/// Why an archive's file cannot be used. The message follows the file's name and a colon.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is not in the state in which it was written.
    #[error("the file is damaged ({0})")]
    Damaged(String),
    /// The file was deleted or replaced while it was open.
    #[error("the file was moved, replaced or deleted")]
    Moved,
    /// The file has reached the size limit of a salvage, a download or a backup.
    #[error("the archive has reached its disk budget; see `quorate archive`")]
    OverBudget,
    /// Any other problem, with its remedy.
    #[error("{0}")]
    Other(String),
}

impl FileError {
    pub(super) fn damaged(cause: &str) -> Self {
        FileError::Damaged(cause.to_owned())
    }
}

impl From<rusqlite::Error> for FileError {
    fn from(error: rusqlite::Error) -> Self {
        use rusqlite::Error::{
            FromSqlConversionFailure, IntegralValueOutOfRange, InvalidColumnType, SqlInputError, Utf8Error,
        };
        let is_unexpected = matches!(
            error,
            FromSqlConversionFailure(..)
                | IntegralValueOutOfRange(..)
                | InvalidColumnType(..)
                | SqlInputError { .. }
                | Utf8Error(..)
        );
        let remedy = match error.sqlite_error_code() {
            // `Unknown` is a statement that does not fit the schema.
            Some(
                ErrorCode::DatabaseCorrupt
                | ErrorCode::NotADatabase
                | ErrorCode::ConstraintViolation
                | ErrorCode::Unknown,
            ) => {
                return FileError::Damaged(error.to_string());
            }
            _ if is_unexpected => return FileError::Damaged(error.to_string()),
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
                "close the program that locks the file"
            }
            _ => "check the permissions, the disk and its free space",
        };
        FileError::Other(format!("{error}; {remedy}"))
    }
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        FileError::Other(format!("{error}; check the path, its permissions and the free space"))
    }
}
