//! The files that belong to an SQLite database, and its header.

use rusqlite::{Connection, ffi};
use std::path::{Path, PathBuf};

/// `PRAGMA application_id` of an archive: "QARC" in ASCII.
pub(crate) const ARCHIVE_APPLICATION_ID: i32 = 0x5141_5243;

/// The path of one of SQLite's files beside `database`.
pub(crate) fn with_suffix(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// The application ID, the schema version, and the number of objects in the schema.
pub(crate) fn read_header(connection: &Connection) -> rusqlite::Result<(i32, i32, i64)> {
    connection.query_row(
        "SELECT application_id, user_version, (SELECT count(*) FROM sqlite_schema)
         FROM pragma_application_id, pragma_user_version",
        [],
        |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)),
    )
}

/// Whether a reader has failed because it cannot undo the transaction in a journal.
pub(crate) fn is_interrupted_write(error: &rusqlite::Error) -> bool {
    error.sqlite_error().is_some_and(|error| error.extended_code.get() == ffi::SQLITE_READONLY_ROLLBACK)
}
