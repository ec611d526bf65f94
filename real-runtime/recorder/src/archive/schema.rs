//! The tables of an archive's file. `docs/guide/archive.md` documents them for users.

use super::error::FileError;
use crate::sqlite_files::read_header;
use rusqlite::Connection;

/// `PRAGMA application_id`: "QARC" in ASCII.
pub(crate) const APPLICATION_ID: i32 = 0x5141_5243;
/// `PRAGMA user_version`.
pub(crate) const VERSION: i32 = 1;

/// The columns of `messages` and `staging`.
pub(super) const COLUMNS: &str =
    "topic_id, arrived_ms, id, qos, retain, is_text, checksum, properties, payload";

// `messages` has the columns of the recorder's table, so that one export reads both. The ID of a deleted topic is
// never reused, because a running query could take the new topic for one that its user may read.
const TABLES: &str = "
CREATE TABLE topics (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL UNIQUE
);
CREATE TABLE messages (
    topic_id INTEGER NOT NULL,
    arrived_ms INTEGER NOT NULL,
    id INTEGER NOT NULL,
    qos INTEGER NOT NULL,
    retain INTEGER NOT NULL,
    is_text INTEGER NOT NULL,
    checksum INTEGER NOT NULL,
    properties TEXT,
    payload BLOB NOT NULL,
    PRIMARY KEY (topic_id, arrived_ms, id)
) WITHOUT ROWID;
CREATE VIEW readings AS
    SELECT messages.id AS id, name AS topic, arrived_ms,
        CASE WHEN is_text THEN CAST(payload AS TEXT) ELSE payload END AS payload,
        qos, retain, properties
    FROM messages JOIN topics ON topics.id = topic_id;
CREATE TABLE staging (topic_id, arrived_ms, id, qos, retain, is_text, checksum, properties, payload);
CREATE TABLE hours (
    hour INTEGER PRIMARY KEY,
    count INTEGER NOT NULL,
    checksum INTEGER NOT NULL
);
CREATE TABLE periods (
    id INTEGER PRIMARY KEY,
    from_ms INTEGER NOT NULL,
    to_ms INTEGER NOT NULL,
    reason TEXT NOT NULL,
    is_final INTEGER NOT NULL
);
CREATE VIEW gaps AS SELECT id, from_ms, to_ms, reason FROM periods WHERE reason != 'starting';
CREATE TABLE state (
    id INTEGER PRIMARY KEY,
    json TEXT NOT NULL
);
";

/// Returns whether the file has the tables, or else is empty.
pub(super) fn check(connection: &Connection) -> Result<bool, FileError> {
    match read_header(connection)? {
        (0, 0, 0) => Ok(false),
        (APPLICATION_ID, VERSION, _) => Ok(true),
        (APPLICATION_ID, version, _) if version > VERSION => Err(FileError::Other(format!(
            "the archive has schema version {version}, but this program supports {VERSION}; upgrade Quorate"
        ))),
        _ => Err(FileError::Damaged("it is not an archive".to_owned())),
    }
}

/// Creates the tables in an empty file, atomically.
pub(super) fn create(connection: &Connection) -> rusqlite::Result<()> {
    // Deletions return their space to the file system.
    connection.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
    let transaction = connection.unchecked_transaction()?;
    transaction.execute_batch(TABLES)?;
    transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
    transaction.pragma_update(None, "user_version", VERSION)?;
    transaction.commit()
}
