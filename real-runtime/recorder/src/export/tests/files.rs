//! Unusable databases and destinations.

use super::Fixture;
use crate::export::reader::with_suffix;
use crate::export::run;
use std::fs;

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
