//! The files of a running recorder are copied, rotated and read.

use super::{column, open, payloads_until, record, subscribed};
use rusqlite::Connection;
use std::fs;
use std::process::Command;
use tests::{Client, Workdir, eventually, qos1, succeed, v3};

/// The number of readings in a plain copy of the file `name`, if that copy is readable.
fn count_in_copy(dir: &Workdir, name: &str) -> Option<i64> {
    let laptop = Workdir::new();
    // In this process, closing the file would release the locks of its SQLite connections.
    succeed(Command::new("cp").arg(dir.path(name)).arg(laptop.path("r.db")));
    Connection::open(laptop.path("r.db"))
        .ok()?
        .query_row("SELECT count(*) FROM readings", [], |row| row.get(0))
        .ok()
}

#[test]
fn readings_reach_the_main_file_unless_a_reader_is_reported() {
    let (dir, _node, address) = subscribed();
    let mut recorder = record(&dir, "r.db");
    let mut sensor = Client::connect(address, v3("sensor"));
    sensor.publish("lab/a", "first");
    eventually(|| count_in_copy(&dir, "r.db") == Some(1));

    let notebook = open(&dir);
    notebook.execute_batch("BEGIN; SELECT count(*) FROM readings").expect("readable");
    sensor.publish("lab/a", "second");
    recorder.await_output("only in r.db-wal");
    assert_eq!(dir.succeed("recorder r.db --copy-to copy.db"), "copied 2 readings to copy.db\n");
    assert_eq!(count_in_copy(&dir, "copy.db"), Some(2));
    drop(notebook);
    eventually(|| count_in_copy(&dir, "r.db") == Some(2));
}

#[test]
fn rotations_under_load_put_each_reading_into_one_file() {
    const READINGS: i64 = 3_000;
    let (dir, _node, address) = subscribed();
    let recorder = record(&dir, "r.db");
    let mut sensor = Client::connect(address, v3("sensor"));
    for round in 0..3 {
        let readings = (0..READINGS).map(|number| qos1("lab/a", format!("{round} {number}")));
        sensor.publish_batches(500, readings).expect("accepted");
        // A rotation leaves staged readings in place, so at least some must have been merged.
        if round == 0 {
            eventually(|| column::<i64>(&dir, "SELECT count(*) FROM messages") != [0]);
        }
        dir.succeed(&format!("recorder r.db --rotate-to {round}.db"));
    }
    sensor.publish("lab/a", "end");
    payloads_until(&dir, "end");
    assert_eq!(recorder.stop().stderr, "");
    let counts = ["0.db", "1.db", "2.db", "r.db"].map(|name| count_in_copy(&dir, name).expect(name));
    assert_eq!(counts.iter().sum::<i64>(), 3 * READINGS + 1);
    assert!(counts[3] <= 3 * READINGS, "nothing was rotated");
    assert_eq!(column::<String>(&dir, "SELECT reason FROM gaps"), [""; 0]);

    let before = fs::read(dir.path("0.db")).expect("the archive exists");
    dir.run("recorder r.db --rotate-to 0.db").assert_error(2, "0.db exists");
    dir.run("recorder r.db --copy-to r.db-journal").assert_error(2, "part of another database");
    dir.run("recorder r.db --copy-to missing/a.db").assert_error(1, "cannot write missing/a.db");
    dir.run("recorder lab/# r.db --copy-to a.db").assert_error(2, "only the database");
    assert!(fs::read(dir.path("0.db")).expect("the archive exists") == before);
}
