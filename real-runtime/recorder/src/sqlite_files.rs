//! The files that belong to an SQLite database, and its header.

use rusqlite::Connection;
use std::path::{Path, PathBuf};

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
