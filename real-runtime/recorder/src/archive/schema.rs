//! The tables of an archive's file. `docs/reference/archive-format.md` documents them.

use crate::sqlite_files::ARCHIVE_APPLICATION_ID;
use rusqlite::Connection;

/// `PRAGMA user_version` of a file without blocks, such as a download.
pub(super) const PLAIN_VERSION: i32 = 1;
/// `PRAGMA user_version` of a file with blocks.
pub(super) const VERSION: i32 = 2;
/// SQLite's default.
pub(super) const PAGE_BYTES: usize = 4_096;

// The ID of a deleted topic is never reused, because a running query could take the new topic for one that its user may
// read.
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

/// The changes from schema 1 to schema 2. The view `readings` would lack the sealed rows, so it fails with advice.
pub(super) const BLOCK_TABLES: &str = r#"
CREATE TABLE extents (
    topic_id INTEGER PRIMARY KEY,
    sealed_ms, sealed_id, delay_ms, rows, bytes, first_ms, last_ms, key_sum, checksum
);
CREATE TABLE blocks (
    topic_id, last_ms, last_id, after_ms, after_id, first_ms, delay_ms, rows, bytes, compressed_bytes, number, checksum,
    PRIMARY KEY (topic_id, last_ms, last_id)
) WITHOUT ROWID;
CREATE TABLE parts (id INTEGER PRIMARY KEY, bytes BLOB NOT NULL);
ALTER TABLE state ADD COLUMN totals TEXT;
ALTER TABLE state ADD COLUMN checksum INTEGER;
DROP VIEW IF EXISTS readings;
CREATE VIEW readings AS
    SELECT * FROM "readings (this file is compressed; convert it with: quorate export FILE -o plain.db)";
PRAGMA user_version = 2;
"#;

/// The addition to schema 1 that a download has.
pub(super) const TIME_COLUMN: &str = "
ALTER TABLE messages ADD COLUMN time_ms INTEGER;
CREATE VIEW timed_readings AS
    SELECT messages.id AS id, name AS topic, time_ms, arrived_ms,
        CASE WHEN is_text THEN CAST(payload AS TEXT) ELSE payload END AS payload,
        qos, retain, properties
    FROM messages JOIN topics ON topics.id = topic_id;
";

/// Creates the tables of schema 1 in an empty file, atomically.
pub(super) fn create(connection: &Connection) -> rusqlite::Result<()> {
    // Deletions return their space to the file system.
    connection.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
    let transaction = connection.unchecked_transaction()?;
    transaction.execute_batch(TABLES)?;
    transaction.pragma_update(None, "application_id", ARCHIVE_APPLICATION_ID)?;
    transaction.pragma_update(None, "user_version", PLAIN_VERSION)?;
    transaction.commit()
}
