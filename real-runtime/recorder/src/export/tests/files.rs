//! Unusable databases and destinations.

use super::Fixture;
use crate::export::error::ExportError;
use crate::export::{PreparedExport, run};
use crate::sqlite_files::with_suffix;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

#[test]
fn reading_creates_no_files_beside_the_database() {
    let fixture = Fixture::sample(3);
    assert_eq!(fixture.column("time").len(), 3);
    assert_eq!(fs::read_dir(fixture.dir.path()).unwrap().count(), 1);
}

#[test]
fn an_unusable_database_is_explained_and_the_output_file_is_kept() {
    let fixture = Fixture::sample(2_000);
    let (database, output) = (&fixture.request.database, fixture.dir.path().join("out.csv"));
    let intact = fs::read(database).unwrap();
    fs::write(&output, "earlier").unwrap();
    let assert_error = |text: &str| {
        let error = run(&fixture.request, Some(&output)).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
        assert_eq!(fs::read(&output).unwrap(), b"earlier");
    };
    fixture.execute("PRAGMA user_version = 1000");
    assert_error("upgrade Quorate");
    fixture.execute("PRAGMA application_id = 1");
    assert_error("not a database of");
    for (content, text) in
        [(&intact[..intact.len() / 2], ".recover"), (b"time,topic\n", "not a database of"), (b"", "is empty")]
    {
        fs::write(database, content).unwrap();
        assert_error(text);
    }
    fs::remove_file(database).unwrap();
    assert_error("No such file");
}

#[test]
fn the_output_never_replaces_a_database() {
    let (fixture, other) = (Fixture::sample(3), Fixture::sample(0));
    let (database, link) = (&fixture.request.database, fixture.dir.path().join("link.csv"));
    fs::hard_link(database, &link).unwrap();
    for output in [database, &link, &with_suffix(database, "-wal"), &other.request.database] {
        assert_eq!(run(&fixture.request, Some(output)).unwrap_err().status(), 2);
    }
    assert_eq!(fixture.column("time").len(), 3);
}

#[test]
fn the_output_never_replaces_the_login_file() {
    let fixture = Fixture::sample(3);
    let (login, link) =
        (with_suffix(&fixture.request.database, ".login"), fixture.dir.path().join("link.csv"));
    fs::write(&login, "secret").unwrap();
    fs::hard_link(&login, &link).unwrap();
    for output in [&login, &link] {
        assert_eq!(run(&fixture.request, Some(output)).unwrap_err().status(), 2);
    }
    assert_eq!(fs::read(&login).unwrap(), b"secret");
}

fn files(fixture: &Fixture) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(fixture.dir.path()).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Copies the database and the file with `suffix`, as they would be after a crash.
fn copy_with(fixture: &Fixture, suffix: &str) -> Fixture {
    let copy = Fixture::sample(0);
    for suffix in ["", suffix] {
        let [from, to] = [fixture, &copy].map(|fixture| with_suffix(&fixture.request.database, suffix));
        fs::copy(from, to).unwrap();
    }
    copy
}

/// The export changes no file, so it also works in a read-only directory.
#[test]
fn a_wal_without_its_index_is_read_without_changing_any_file() {
    let fixture = Fixture::sample(3);
    let writer = fixture.connect();
    for sql in ["DELETE FROM messages WHERE id = 1", "PRAGMA wal_checkpoint(TRUNCATE)"] {
        writer.execute_batch(sql).unwrap();
        let copy = copy_with(&fixture, "-wal");
        let before = files(&copy);
        assert_eq!(copy.column("time").len(), 2);
        assert!(files(&copy) == before, "{sql}");
    }
}

#[test]
fn a_writer_can_start_while_a_wal_without_its_index_is_read() {
    let fixture = Fixture::sample(3_000);
    let writer = fixture.connect();
    writer.execute_batch("DELETE FROM messages WHERE id = 1").unwrap();
    let copy = copy_with(&fixture, "-wal");
    let mut export = PreparedExport::prepare(&copy.request).unwrap();
    copy.execute("DELETE FROM messages WHERE id > 2000; VACUUM");
    let mut output = Vec::new();
    export.write(&mut output, false).unwrap();
    assert_eq!(output, copy.export().0.as_bytes());
}

#[test]
fn a_writer_with_a_rollback_journal_can_commit_between_any_two_rows() {
    // A batch has 1,024 of these.
    let fixture = Fixture::with_payloads(&vec![[0; 88]; 1_100]);
    let writer = fixture.connect();
    writer
        .execute_batch("PRAGMA journal_mode = DELETE; PRAGMA synchronous = OFF; PRAGMA busy_timeout = 0")
        .unwrap();
    let export = PreparedExport::prepare(&fixture.request).unwrap();
    let mut payloads = Vec::new();
    let outcome = export.selection.scan(&export.reader, &mut |message| {
        writer.execute("UPDATE messages SET payload = ? WHERE id = 1100", [payloads.len().to_string()])?;
        payloads.push(message.payload.to_vec());
        Ok(())
    });
    assert!(!outcome.unwrap().has_deletions);
    assert_eq!(payloads[1_099], b"1023");
    assert_eq!(files(&fixture).len(), 1);
}

#[test]
fn an_interrupted_write_is_explained_and_not_exported() {
    let fixture = Fixture::sample(3_000);
    let writer = fixture.connect();
    let sql = "PRAGMA journal_mode = DELETE; PRAGMA cache_size = 1; BEGIN; UPDATE messages SET payload = 'x'";
    writer.execute_batch(sql).unwrap();
    let copy = copy_with(&fixture, "-journal");
    let error = run(&copy.request, Some(&copy.dir.path().join("out.csv"))).unwrap_err().to_string();
    assert!(error.contains("keep the -journal file"), "{error}");
    copy.execute("SELECT count(*) FROM topics");
    assert!(copy.column("payload").iter().all(|payload| payload.contains("seq")));
}

#[test]
fn a_database_that_is_replaced_during_the_export_is_an_error() {
    let (fixture, other) = (Fixture::sample(3), Fixture::sample(0));
    let mut export = PreparedExport::prepare(&fixture.request).unwrap();
    fs::rename(&other.request.database, &fixture.request.database).unwrap();
    assert!(matches!(export.write(&mut Vec::new(), false), Err(ExportError::Moved)));
}
