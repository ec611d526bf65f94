//! Tests that a failing command prints one error message, exits with a non-zero status, and neither
//! loses nor overwrites data.

use crate::check_command::only_member;
use broker_core::ids::NodeId;
use broker_core::wal::{DataDirId, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use real_runtime::FileDisk;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tests::sources::{entries, file_name, files_with_prefix};
use tests::{
    Client, Cluster, ConnectExt as _, FinishedProcess, SERVE, Workdir, bind_loopback, free_address, v3,
};

/// Writes `config`, and runs a node that must exit by itself.
fn run_node(dir: &Workdir, config: &str, flags: &str) -> FinishedProcess {
    dir.write("q.toml", config);
    dir.run(&format!("{SERVE} {flags}"))
}

/// Asserts that a node exits with status 1 and modifies no data. Returns its error message.
fn refusal_of_data(dir: &Workdir) -> String {
    let before = contents(&dir.path("data"));
    let error = dir.run(SERVE).error(1).to_owned();
    assert!(contents(&dir.path("data")) == before, "the data directory was modified: {error}");
    error
}

/// The contents of every file in the data directory.
fn contents(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = entries(data).into_iter().filter(|path| path.is_file());
    files.map(|path| (path.clone(), fs::read(path).expect("a file"))).collect()
}

/// Creates the directory `data` with a session and a queued message, by running a broker and shutting
/// it down gracefully.
fn dir_with_data() -> Workdir {
    let dir = Workdir::new();
    let (broker, address) = dir.serve("");
    Client::connect(address, v3("reader").durable()).subscribe("a");
    Client::connect(address, v3("writer")).publish("a", "kept");
    broker.stop();
    dir
}

/// Modifies the first segment of the log, and returns its name.
fn edit_segment(dir: &Workdir, edit: impl FnOnce(&mut [u8])) -> String {
    let segments = files_with_prefix(&dir.path("data"), "wal-");
    let path = segments.first().expect("the log has a segment");
    let mut bytes = fs::read(path).expect("a file");
    edit(&mut bytes);
    fs::write(path, bytes).expect("the file is writable");
    file_name(path).to_owned()
}

#[test]
fn unknown_option_is_reported_with_line_and_suggestion() {
    let dir = Workdir::new();
    let finished = run_node(&dir, "[limits]\n\nqueue_mesages_max = 1\n", "");
    assert!(finished.error(2).starts_with("q.toml:3: unknown option"), "{finished:?}");
    finished.assert_error(2, "did you mean `queue_messages_max`?");
    assert!(!dir.path("data").exists());
}

#[test]
fn invalid_value_is_reported_with_its_line() {
    let finished = run_node(&Workdir::new(), "\n[limits]\nreceive_max = 0\n", "");
    assert!(finished.error(2).starts_with("q.toml:3: `limits.receive_max` cannot be 0"), "{finished:?}");
}

#[test]
fn unreadable_configuration_is_reported() {
    Workdir::new()
        .run(&SERVE.replace("q.toml", "/nonexistent/q.toml"))
        .assert_error(2, "/nonexistent/q.toml");
}

#[test]
fn without_authentication_only_loopback_is_served() {
    let dir = Workdir::new();
    let finished = dir.run("serve --listen 127.0.0.1:0 --listen 0.0.0.0:0 --data data");
    finished.assert_error(2, "refusing to listen on 0.0.0.0:0");
    finished.assert_error(2, "allow_anonymous = true");
    assert!(!dir.path("data").exists());
    dir.write("q.toml", "allow_anonymous = true\n");
    let mut broker = dir.start(&format!("{SERVE} --listen 0.0.0.0:0"));
    assert!(broker.address().ip().is_loopback());
    assert!(broker.address().ip().is_unspecified());
}

#[test]
fn port_conflict_is_reported_before_data_is_touched() {
    let dir = Workdir::new();
    let (_listener, address) = bind_loopback();
    let finished = run_node(&dir, "", &format!("--listen {address}"));
    finished.assert_error(1, &address.to_string());
    finished.assert_error(1, "the address is in use");
    assert!(!dir.path("data").exists());
}

#[test]
fn locked_data_directory_is_refused() {
    let dir = Workdir::new();
    let (first, address) = dir.serve("");
    dir.run(SERVE).assert_error(1, &format!("in use by process {}", first.pid()));
    Client::connect(address, v3("c")).publish_retained("still/here", "x");
}

#[test]
fn uncreatable_data_directory_is_reported() {
    Workdir::new().run("serve --listen 127.0.0.1:0 --data /proc/quorate").assert_error(1, "/proc/quorate");
}

#[test]
fn corrupt_log_is_reported_and_left_unchanged() {
    let dir = dir_with_data();
    let segment = edit_segment(&dir, |bytes| {
        bytes[bytes.windows(4).position(|window| window == b"kept").expect("the message is in the log")] ^= 1;
    });
    let error = refusal_of_data(&dir);
    assert!(error.contains(&segment) && error.contains("is damaged"), "{error}");
}

#[test]
fn foreign_file_is_reported_and_left_unchanged() {
    let dir = dir_with_data();
    edit_segment(&dir, |bytes| bytes[..64].fill(b'x'));
    let error = refusal_of_data(&dir);
    assert!(error.contains("is not a Quorate file"), "{error}");
}

#[test]
fn newer_format_is_reported_and_left_unchanged() {
    let dir = dir_with_data();
    edit_segment(&dir, |bytes| {
        // The header per docs/reference/wal-format.md: the version is at offset 8, and the checksum of the
        // first 64 bytes at offset 12.
        bytes[8..12].copy_from_slice(&99_u32.to_le_bytes());
        bytes[12..16].fill(0);
        let checksum = crc32c::crc32c(&bytes[..64]);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    });
    let error = refusal_of_data(&dir);
    assert!(error.contains("has format version 99") && error.contains("run the newer binary"), "{error}");
}

/// Appends a record in an unknown format, as a newer version might have written before it was
/// killed.
fn add_newer_record(data: &Path) {
    let options =
        WalOptions { node: NodeId(1), data_id: DataDirId(0), segment_bytes: WalOptions::SEGMENT_BYTES };
    let (mut wal, _) = Wal::open(FileDisk::open(data).expect("no node runs"), options).expect("a log");
    let body = Bytes::from_static(b"\xc8 a record of a future format");
    wal.append(&[WalRecord { lsn: wal.last_lsn().next(), body }]).expect("the append succeeds");
    wal.sync().expect("the sync succeeds");
}

#[test]
fn newer_record_is_reported_and_left_unchanged() {
    let dir = dir_with_data();
    add_newer_record(&dir.path("data"));
    // Remove the lock file, which a copied data directory may lack.
    dir.remove("data/lock");
    let error = refusal_of_data(&dir);
    assert!(error.contains("version 200"), "{error}");
}

#[test]
fn member_leaves_newer_record_unchanged() {
    let dir = Workdir::new();
    dir.serve(&only_member(free_address())).0.stop();
    add_newer_record(&dir.path("data"));
    let error = refusal_of_data(&dir);
    assert!(error.contains("version 200"), "{error}");
}

#[test]
fn unusable_password_file_is_reported() {
    let dir = Workdir::new();
    run_node(&dir, "password_file = '/nonexistent/passwords'", "").assert_error(1, "/nonexistent/passwords");
    dir.write("passwords", "# people\nalice:secret\n");
    let passwords = dir.path("passwords");
    let finished = run_node(&dir, &format!("password_file = {passwords:?}"), "");
    assert!(finished.error(1).starts_with(&format!("{}:2: ", passwords.display())), "{finished:?}");
    assert!(!finished.stderr.contains("secret"), "the error must not show the password");
    assert!(!dir.path("data").exists());
}

#[test]
fn members_command_needs_config_of_a_reachable_member() {
    let (dir, address) = (Workdir::new(), free_address());
    let finished = dir.run("members serve 1");
    assert!(
        finished.error(2).ends_with("pass the configuration file of any member with --config FILE"),
        "{finished:?}"
    );
    dir.write("q.toml", "");
    dir.run("members --config q.toml").assert_error(2, "configures a standalone node");
    dir.write("q.toml", only_member(address));
    let finished = dir.run("members --config q.toml drain 1");
    let expected =
        format!("no member answers (node 1 at {address}: Connection refused (os error 111)); start one");
    assert!(finished.error(1).starts_with(&expected), "{finished:?}");
}

#[test]
fn a_wrong_member_address_is_logged_at_both_ends() {
    let mut cluster = Cluster::builder(3).shards(1).config("[log]\nformat = 'json'").build();
    let [second, third] = [2, 3].map(|node| cluster.peer_address(node).to_string());
    cluster.replace("1.toml", &second, &free_address().to_string());
    cluster.replace("1.toml", &third, &second);
    cluster.start_node(2);
    cluster.start_node(1);
    cluster.process(1).expect_log("peer_link_refused");
    cluster.process(2).expect_log("peer_turned_away");
}
