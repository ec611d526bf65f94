//! Finds the indexes, triggers and generated columns of a user that make a write fail.
//!
//! An index on a JSON field, for example, rejects each payload that is not JSON. These objects hold no data
//! of their own, so the recorder drops them and goes on.

use super::error::DatabaseError;
use super::schema;
use rusqlite::{Connection, Transaction, TransactionBehavior};

/// The objects on the recorder's tables, in an order in which they can be dropped.
const SUSPECTS: &str = r#"
    WITH own AS (
        SELECT * FROM sqlite_schema
        WHERE lower(tbl_name) IN ('topics', 'messages', 'gaps') OR tbl_name GLOB 'recorder_*'
    )
    SELECT format('DROP %s "%w"', upper(type), name), sql FROM own
    WHERE type IN ('index', 'trigger') AND sql IS NOT NULL AND name != 'messages_by_topic'
    UNION ALL
    SELECT format('ALTER TABLE "%w" DROP COLUMN "%w"', own.name, info.name), sql
    FROM own, pragma_table_xinfo(own.name) AS info WHERE own.type = 'table' AND info.hidden > 1"#;

#[derive(Clone)]
pub(super) struct SchemaObject {
    /// The statement that drops the object.
    pub(super) removal: String,
    /// The statement that has created the object, or its table.
    pub(super) definition: String,
}

/// The objects that must be dropped so that `change` succeeds, or `None` if that does not help.
pub(super) fn find<T>(
    connection: &Connection,
    change: &mut impl FnMut(&Connection) -> Result<T, DatabaseError>,
) -> Result<Option<Vec<SchemaObject>>, DatabaseError> {
    let suspects: Vec<SchemaObject> = connection
        .prepare(SUSPECTS)?
        .query_map([], |row| Ok(SchemaObject { removal: row.get(0)?, definition: row.get(1)? }))?
        .collect::<Result<_, _>>()?;
    let mut succeeds_without = |objects: &[SchemaObject]| {
        // Each trial is rolled back.
        let transaction = Transaction::new_unchecked(connection, TransactionBehavior::Immediate)?;
        match repair(&transaction, objects).and_then(|()| change(&transaction)) {
            Err(DatabaseError::Rejected(_)) => Ok(false),
            result => result.map(|_| true),
        }
    };
    let (mut suspects, mut culprits) = (suspects.into_iter(), Vec::new());
    while !succeeds_without(&culprits)? {
        let Some(next) = suspects.next() else { return Ok(None) };
        culprits.push(next);
    }
    for index in (0..culprits.len().saturating_sub(1)).rev() {
        let object = culprits.remove(index);
        if !succeeds_without(&culprits)? {
            culprits.insert(index, object);
        }
    }
    Ok(Some(culprits))
}

/// Creates the missing tables of the recorder, and drops `objects`.
pub(super) fn repair(connection: &Connection, objects: &[SchemaObject]) -> Result<(), DatabaseError> {
    schema::complete(connection)?;
    Ok(objects.iter().try_for_each(|object| connection.execute_batch(&object.removal))?)
}
