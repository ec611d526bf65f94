//! The tables of a recorder's database, and the check of its version.
//!
//! `docs/reference/recorder.md` documents them for users.

use crate::sqlite_files::{ARCHIVE_APPLICATION_ID, read_header};
use rusqlite::{Connection, ErrorCode};

/// `PRAGMA application_id`: "QREC" in ASCII.
const APPLICATION_ID: i32 = 0x5152_4543;
/// `PRAGMA user_version`.
const VERSION: i32 = 1;

// The payload is the last column, so that reading the others never follows its overflow pages.
const TABLES: &str = "
CREATE TABLE IF NOT EXISTS topics (
    id INTEGER PRIMARY KEY,
    name TEXT NOT NULL UNIQUE
);
CREATE TABLE IF NOT EXISTS messages (
    id INTEGER PRIMARY KEY,
    topic_id INTEGER NOT NULL,
    arrived_ms INTEGER NOT NULL,
    qos INTEGER NOT NULL,
    retain INTEGER NOT NULL,
    is_text INTEGER NOT NULL DEFAULT 0,
    properties TEXT,
    payload BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS messages_by_topic ON messages (topic_id, arrived_ms);
CREATE VIEW IF NOT EXISTS readings AS
    SELECT messages.id AS id, name AS topic, arrived_ms,
        CASE WHEN is_text THEN CAST(payload AS TEXT) ELSE payload END AS payload,
        qos, retain, properties
    FROM messages JOIN topics ON topics.id = topic_id
    UNION ALL
    SELECT staged.id, name, arrived_ms,
        CASE WHEN is_text THEN CAST(payload AS TEXT) ELSE payload END,
        qos, retain, properties
    FROM recorder_staging AS staged JOIN topics ON topics.id = topic_id;
CREATE TABLE IF NOT EXISTS gaps (
    id INTEGER PRIMARY KEY,
    from_ms INTEGER NOT NULL,
    to_ms INTEGER NOT NULL,
    reason TEXT NOT NULL
);
CREATE TABLE IF NOT EXISTS recorder_state (
    key TEXT PRIMARY KEY,
    value TEXT NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS recorder_deliveries (
    id INTEGER PRIMARY KEY,
    deliveries BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS recorder_staging (
    id INTEGER PRIMARY KEY,
    topic_id INTEGER, arrived_ms INTEGER, qos INTEGER, retain INTEGER, is_text INTEGER,
    properties TEXT, payload BLOB
);
";

/// The content of a file that this version can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SchemaState {
    /// No tables yet.
    Empty,
    /// The tables of this version.
    Current,
}

/// Why a file cannot be used. The message follows the file's name and a colon.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SchemaError {
    #[error("this is not a database of `quorate recorder`; choose another file")]
    Foreign,
    #[error("this is a copy of a cluster's archive, which the recorder cannot use; choose another file")]
    Archive,
    #[error("the database has schema version {0}, but this program supports {VERSION}; upgrade Quorate")]
    Newer(i32),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

/// Identifies the file without changing it.
pub(crate) fn check(connection: &Connection) -> Result<SchemaState, SchemaError> {
    match read_header(connection) {
        Ok((0, 0, 0)) => Ok(SchemaState::Empty),
        Ok((APPLICATION_ID, VERSION, _)) => Ok(SchemaState::Current),
        Ok((ARCHIVE_APPLICATION_ID, _, _)) => Err(SchemaError::Archive),
        Ok((APPLICATION_ID, version, _)) if version > VERSION => Err(SchemaError::Newer(version)),
        Ok(_) => Err(SchemaError::Foreign),
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::NotADatabase) => Err(SchemaError::Foreign),
        Err(error) => Err(error.into()),
    }
}

/// Creates the tables in an empty database, atomically.
pub(crate) fn create(connection: &Connection) -> rusqlite::Result<()> {
    connection.pragma_update(None, "journal_mode", "WAL")?;
    let transaction = connection.unchecked_transaction()?;
    transaction.execute_batch(TABLES)?;
    transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
    transaction.pragma_update(None, "user_version", VERSION)?;
    transaction.commit()
}

/// Creates the tables that a user has dropped. If none is missing, this takes no write lock.
pub(super) fn complete(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch(TABLES)
}
