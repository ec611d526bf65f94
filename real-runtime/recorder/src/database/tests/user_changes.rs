//! A user changes the database while it is being recorded into.

use super::{Database, DatabaseChange, at, commit, create, days, reading, texts};
use rusqlite::Connection;
use std::time::Duration;

fn change(database: &Database, sql: &str) {
    let connection = Connection::open(&database.path).unwrap();
    connection.execute_batch(&format!("PRAGMA foreign_keys = OFF; {sql}")).unwrap();
}

#[test]
fn only_the_objects_that_reject_a_reading_are_dropped() {
    for culprit in [
        "CREATE INDEX culprit ON messages (CAST(payload AS TEXT) ->> 'celsius')",
        "CREATE UNIQUE INDEX culprit ON messages (topic_id)",
        "CREATE TRIGGER culprit AFTER INSERT ON messages BEGIN SELECT RAISE(ROLLBACK, 'no'); END",
        "CREATE TRIGGER culprit AFTER INSERT ON topics BEGIN INSERT INTO missing VALUES (1); END",
        "ALTER TABLE messages ADD culprit AS (CAST(payload AS TEXT) ->> 'celsius')",
        "DROP TABLE messages",
    ] {
        // The larger batch is staged.
        for count in [2, 40] {
            let (_dir, mut database) = create();
            change(&database, &format!("CREATE INDEX harmless ON topics (name, id); {culprit}"));
            commit(&mut database, 0..count).unwrap();
            database.finish().unwrap();
            assert_eq!(days(&database), Vec::from_iter(0..count), "{culprit}");
            let query = "SELECT name FROM sqlite_schema WHERE sql GLOB '*culprit*' OR name = 'harmless'";
            assert_eq!(texts(&database, query), ["harmless"], "{culprit}");
        }
    }
}

#[test]
fn added_columns_rows_and_references_stop_nothing() {
    let (_dir, mut database) = create();
    commit(&mut database, 0..40).unwrap();
    change(
        &database,
        "ALTER TABLE messages ADD note TEXT;
         INSERT INTO messages (topic_id, arrived_ms, qos, retain, payload) VALUES (1, 0, 1, 0, x'');
         CREATE TABLE notes (message REFERENCES messages (id));
         INSERT INTO notes VALUES (1)",
    );
    database.merge().unwrap();
    commit(&mut database, [40]).unwrap();
    assert_eq!(days(&database), Vec::from_iter([0].into_iter().chain(0..41)));
    database.set_retention(super::DAY, 40 * super::DAY_MS).unwrap();
    database.expire(at(Duration::ZERO, 0)).unwrap();
    database.expire(at(41 * super::DAY, 41)).unwrap();
    assert_eq!(days(&database), [40]);
}

#[test]
fn deleted_topics_neither_mislabel_nor_hide_readings() {
    let (_dir, mut database) = create();
    let store = |database: &mut Database, topics: &[&str]| {
        let batch: Vec<_> = topics.iter().map(|topic| DatabaseChange::Reading(reading(topic, 0))).collect();
        database.commit(&batch, at(Duration::ZERO, 0)).unwrap();
    };
    let topics = |database: &Database| texts(database, "SELECT topic FROM readings ORDER BY id");
    store(&mut database, &["room", "freezer"]);
    // The orphaned message must not pass to the next topic.
    change(&database, "DELETE FROM topics WHERE name = 'freezer'");
    store(&mut database, &["oven", "freezer"]);
    assert_eq!(topics(&database), ["room", "oven", "freezer"]);

    store(&mut database, &["staged"; 40]);
    change(&database, "DELETE FROM topics WHERE id NOT IN (SELECT topic_id FROM messages)");
    database.merge().unwrap();
    assert_eq!(topics(&database)[3..], ["staged"; 40]);
}

#[test]
fn the_next_commit_creates_a_dropped_table_that_it_does_not_need() {
    let (_dir, mut database) = create();
    commit(&mut database, [1]).unwrap();
    Connection::open(&database.path).unwrap().execute("DROP TABLE gaps", []).unwrap();
    commit(&mut database, [2]).unwrap();
    assert!(database.store.connection.table_exists(None, "gaps").unwrap());
}
