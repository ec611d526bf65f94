//! Generates a database for benchmarks and tests of the export.

use crate::database::schema;
use quorate_common::error::Failure;
use rusqlite::Connection;
use std::path::Path;

const TOPICS: &str = "
    WITH RECURSIVE numbers(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM numbers LIMIT 100)
    INSERT INTO topics (id, name) SELECT n + 1, 'lab/sensor-' || n || '/temperature' FROM numbers";
const MESSAGES: &str = r#"
    WITH RECURSIVE numbers(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM numbers LIMIT ?1)
    INSERT INTO messages (topic_id, arrived_ms, qos, retain, is_text, payload)
    SELECT n % 100 + 1, unixepoch('2027-01-01') * 1000 + n * 50, 1, 0, 1,
        CAST(format('{"seq":%d,"value":21.%d}', n / 100, n % 7) AS BLOB)
    FROM numbers"#;

/// Creates a database with `rows` readings such as `{"seq":0,"value":21.5}`. Each of 100 sensors publishes
/// to `lab/sensor-N/temperature` every 5 s, from the start of 2027 in UTC.
///
/// # Errors
/// If the database exists, or cannot be written.
pub fn create_sample(path: &Path, rows: u32) -> Result<(), Failure> {
    let create = || {
        let connection = Connection::open(path)?;
        schema::create(&connection)?;
        // A WAL would double the disk space of this large transaction.
        connection.pragma_update(None, "journal_mode", "OFF")?;
        connection.execute(TOPICS, [])?;
        connection.execute(MESSAGES, [rows])?;
        connection.pragma_update(None, "journal_mode", "WAL")
    };
    create().map_err(|error| Failure::run(format!("cannot create {}: {error}", path.display())))
}
