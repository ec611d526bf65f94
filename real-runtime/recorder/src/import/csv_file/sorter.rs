//! Sorts rows in a temporary database on disk, so that the memory does not grow with the file.

use broker_core::internal::archive::Row;
use quorate_common::error::Failure;
use rusqlite::Connection;

pub(super) struct RowSorter(Connection);

impl RowSorter {
    pub(super) fn new() -> Result<Self, Failure> {
        // SQLite deletes a database without a name, also after a crash.
        let connection = Connection::open("").map_err(failure)?;
        let schema = "PRAGMA temp_store = FILE; CREATE TABLE staged (topic, arrived_ms, encoded); BEGIN";
        connection.execute_batch(schema).map_err(failure)?;
        Ok(RowSorter(connection))
    }

    pub(super) fn push(&self, row: &Row) -> Result<(), Failure> {
        let encoded = postcard::to_allocvec(row).map_err(failure)?;
        let mut insert = self.0.prepare_cached("INSERT INTO staged VALUES (?, ?, ?)").map_err(failure)?;
        insert.execute((&*row.topic, row.arrived_ms, encoded)).map(drop).map_err(failure)
    }

    /// Visits the rows by topic and time. The rows of one millisecond keep their order.
    pub(super) fn scan(&self, visit: &mut dyn FnMut(Row) -> Result<(), Failure>) -> Result<(), Failure> {
        let sql = "SELECT encoded FROM staged ORDER BY topic, arrived_ms, rowid";
        let mut select = self.0.prepare(sql).map_err(failure)?;
        for encoded in select.query_map((), |row| row.get::<_, Vec<u8>>(0)).map_err(failure)? {
            visit(postcard::from_bytes(&encoded.map_err(failure)?).map_err(failure)?)?;
        }
        Ok(())
    }
}

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::run(format!("cannot sort the readings: {error}; set TMPDIR to a directory with more free space"))
}
