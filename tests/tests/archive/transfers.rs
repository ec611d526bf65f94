//! Backups, restores, imports and downloads.

use super::{await_copies, exported, numbers, publish, start};
use std::fs;
use std::io::{Read as _, Write as _};
use tests::sources::files_in;
use tests::{Cluster, dial, eventually, http};

const ZSTANDARD_MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];

#[test]
fn rotating_backups_share_one_copy_and_a_restore_brings_it_back() {
    let nodes = start(1, "");
    let files = |extension: &str| files_in(&nodes.path("saved"), extension);
    let back_up = || nodes.succeed("backup --config 1.toml --keep 2 saved/");
    assert!(nodes.succeed("backup --config 1.toml --no-archive plain.backup").contains("lacks the readings"));
    for round in 0..3 {
        publish(&nodes, 1, round * 70..(round + 1) * 70, 100);
        assert!(back_up().contains(&format!("with {} readings", (round + 1) * 70)));
    }
    assert_eq!((files("backup").len(), files("db").len()), (2, 1));

    // A deleted reading stays in the copy while an older backup has it.
    let in_copy = || nodes.succeed(&format!("export {} lab/0", files("db")[0].display())).lines().count() - 1;
    nodes.succeed("archive --config 1.toml delete lab/0 --yes");
    assert_eq!([0, 1].map(|_| (back_up(), in_copy()).1), [30, 0]);

    let mut bytes = fs::read(&files("db")[0]).unwrap();
    let block = bytes.windows(4).position(|window| window == ZSTANDARD_MAGIC).expect("the file has a block");
    bytes[block + 100] ^= 1;
    fs::write(&files("db")[0], bytes).unwrap();
    let verify = || nodes.run(&format!("backup --verify {}", files("backup")[1].display()));
    verify().assert_error(1, "damaged");
    assert!(back_up().contains("It was rebuilt"));
    verify().assert_success();

    // The second target has begun a data set of its own.
    let config = "monitoring.listen = ['{http}']";
    for target in [Cluster::builder(3).shards(2).config(config).start(), start(3, config)] {
        target.succeed(&format!("restore --config 2.toml {}", files("backup")[1].display()));
        publish(&target, 3, 211..215, 1);
        let export = target.run("export --config 1.toml --format jsonl --raw").assert_success();
        assert_eq!(numbers(&export.stdout), Vec::from_iter((0..215).filter(|number| number % 7 != 0)));
        assert!(export.stderr.contains("restored"), "the time since the backup is a gap: {}", export.stderr);
        let gaps = |query: &str| {
            let path = format!("/api/v1/archive/gaps?{query}");
            http::request(target.http_address(1), "GET", &path, "", "").json()["gaps"].to_string()
        };
        assert!(gaps("").contains("restored") && gaps("since=1d").contains("restored"), "{}", gaps(""));
        assert_eq!(gaps("until=1d"), "[]");
    }
}

#[test]
fn a_recorders_database_is_imported_once() {
    let nodes = Cluster::builder(3).shards(2).start();
    let recorder = format!("recorder --broker {} lab/# old.db", nodes.address(1));
    nodes.succeed(&format!("{recorder} --setup-only"));
    let recorder = nodes.start(&recorder);
    publish(&nodes, 1, 0..100, 1);
    nodes.run("archive --config 1.toml import old.db").assert_error(1, "quorate archive add");
    nodes.succeed("archive --config 1.toml add lab/#");
    publish(&nodes, 1, 100..150, 1);
    eventually(|| nodes.succeed("export old.db").lines().count() == 151);
    recorder.stop();

    let import = || nodes.json("archive --config 2.toml import old.db");
    assert_eq!([import()["added"].take(), import()["added"].take()], [100, 0]);
    await_copies(&nodes, 1, 3, 150);
    assert_eq!(nodes.succeed("export --config 3.toml lab/3"), nodes.succeed("export old.db lab/3"));
    nodes.run("archive --config 1.toml import 1.toml").assert_error(1, "1.toml");

    nodes.succeed("export --config 1.toml -o laptop.db");
    assert_eq!(numbers(&nodes.succeed("export laptop.db --format jsonl --raw")), exported(&nodes, 1));
    nodes.run("export --config 1.toml -o old.db").assert_error(2, "belongs to a database");
}

#[test]
fn a_copy_that_has_missed_an_import_does_not_answer_without_it() {
    let source = start(1, "");
    publish(&source, 1, 0..100, 1);
    source.succeed("export --config 1.toml -o old.db");
    let mut nodes = start(3, "");
    publish(&nodes, 1, 100..110, 1);
    await_copies(&nodes, 1, 3, 10);

    nodes.stop(3);
    nodes.succeed(&format!("archive --config 1.toml import {}", source.path("old.db").display()));
    nodes.start_nodes(&[3]);
    assert_eq!(exported(&nodes, 3), Vec::from_iter(0..110));
    await_copies(&nodes, 1, 3, 110);
}

#[test]
fn queries_are_limited_and_an_interrupted_download_is_not_complete() {
    let mut nodes = start(1, "archive.queries_max = 1\nmonitoring.listen = ['{http}']");
    publish(&nodes, 1, 0..600, 50_000);
    let (address, path) = (nodes.http_address(1), "/api/v1/archive/readings?raw");
    let mut download = dial(address);
    write!(download, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    let mut received = vec![0; 1_000];
    download.read_exact(&mut received).unwrap();
    let refused = http::request(address, "GET", path, "", "");
    assert!(
        refused.status() == 429 && refused.json()["error"].to_string().contains("queries_max"),
        "{refused:?}"
    );
    assert_eq!(http::request(address, "GET", "/api/v1/archive/readings?filter=lab/", "", "").status(), 400);

    nodes.stop(1);
    // The end of the connection can be a reset.
    drop(download.read_to_end(&mut received));
    let text = String::from_utf8_lossy(&received);
    assert!(text.contains("transfer-encoding: chunked") && !text.ends_with("\r\n0\r\n\r\n"));
}
