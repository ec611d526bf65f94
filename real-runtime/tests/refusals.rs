//! Tests that a failing command prints one error message, exits with a non-zero status, and neither
//! loses nor overwrites data.

use crate::support::{Client, Running, free_address, run, serve};
use broker_core::ids::NodeId;
use broker_core::wal::{DataId, Record, Wal, WalOptions};
use bytes::Bytes;
use real_runtime::FileDisk;
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use tempfile::{TempDir, tempdir};

fn folder() -> TempDir {
    tempdir().expect("a temporary folder")
}

/// Writes a configuration file in `folder`.
fn config(folder: &TempDir, text: &str) -> PathBuf {
    let path = folder.path().join("q.toml");
    fs::write(&path, text).expect("writable");
    path
}

/// The contents of every file in the data directory.
fn contents(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = fs::read_dir(data).expect("a folder").map(|entry| entry.expect("readable").path());
    files.filter(|path| path.is_file()).map(|path| (path.clone(), fs::read(path).expect("a file"))).collect()
}

/// Creates a data directory with a session and a queued message, by running a broker and shutting
/// it down gracefully.
fn used_data(folder: &TempDir) -> PathBuf {
    let data = folder.path().join("data");
    let mut broker = Running::start(&mut serve(&data));
    let address = broker.address();
    let (mut reader, _) = Client::connect(address, "reader", false, None);
    reader.subscribe("a");
    drop(reader);
    let (mut writer, _) = Client::connect(address, "writer", true, None);
    writer.publish("a", "kept", false);
    broker.terminate();
    assert!(broker.end().status.success());
    data
}

/// The first segment of the log.
fn segment(data: &Path) -> PathBuf {
    contents(data).into_keys().find(|path| name(path).starts_with("wal-")).expect("a segment")
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("our names are ASCII")
}

#[test]
fn unknown_option_is_reported_with_line_and_suggestion() {
    let folder = folder();
    let path = config(&folder, "[limits]\n\nqueue_mesages_max = 1\n");
    let data = folder.path().join("data");
    let ended = run(serve(&data).arg("--config").arg(&path));
    let sentence = ended.sentence(2);
    assert!(sentence.starts_with(&format!("{}:3: unknown option", path.display())), "{sentence}");
    assert!(sentence.contains("did you mean `queue_messages_max`?"), "{sentence}");
    assert!(!data.exists());
}

#[test]
fn invalid_value_is_reported_with_its_line() {
    let folder = folder();
    let path = config(&folder, "\n[limits]\nreceive_max = 0\n");
    let ended = run(serve(folder.path()).arg("--config").arg(&path));
    let expected = format!("{}:3: `limits.receive_max` cannot be 0", path.display());
    assert!(ended.sentence(2).starts_with(&expected), "{ended:?}");
}

#[test]
fn unreadable_configuration_is_reported() {
    let folder = folder();
    let ended = run(serve(folder.path()).args(["--config", "/nonexistent/q.toml"]));
    assert!(ended.sentence(2).contains("/nonexistent/q.toml"), "{ended:?}");
}

#[test]
fn without_authentication_only_loopback_is_served() {
    let folder = folder();
    let data = folder.path().join("data");
    let ended = run(serve(&data).args(["--listen", "0.0.0.0:0"]));
    let sentence = ended.sentence(2);
    assert!(sentence.contains("refusing to listen on 0.0.0.0:0"), "{sentence}");
    assert!(sentence.contains("allow_anonymous = true"), "{sentence}");
    assert!(!data.exists());
    let path = config(&folder, "allow_anonymous = true\n");
    let mut broker = Running::start(serve(&data).args(["--listen", "0.0.0.0:0", "--config"]).arg(path));
    assert!(broker.address().ip().is_loopback());
    assert!(broker.address().ip().is_unspecified());
}

#[test]
fn port_conflict_is_reported_before_data_is_touched() {
    let folder = folder();
    let data = folder.path().join("data");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("bound").to_string();
    let ended = run(serve(&data).args(["--listen", &address]));
    let sentence = ended.sentence(1);
    assert!(sentence.contains(&address) && sentence.contains("the address is in use"), "{sentence}");
    assert!(!data.exists());
}

#[test]
fn locked_data_directory_is_refused() {
    let folder = folder();
    let data = folder.path().join("data");
    let mut first = Running::start(&mut serve(&data));
    let address = first.address();
    let ended = run(&mut serve(&data));
    let sentence = ended.sentence(1);
    assert!(sentence.contains(&format!("in use by process {}", first.id())), "{sentence}");
    let (mut client, _) = Client::connect(address, "c", true, None);
    client.publish("still/here", "x", true);
}

#[test]
fn uncreatable_data_directory_is_reported() {
    let ended = run(&mut serve(Path::new("/proc/quorate")));
    assert!(ended.sentence(1).contains("/proc/quorate"), "{ended:?}");
}

#[test]
fn corrupt_log_is_reported_and_left_unchanged() {
    let folder = folder();
    let data = used_data(&folder);
    let path = segment(&data);
    let mut bytes = fs::read(&path).expect("a file");
    let at = bytes.windows(4).position(|window| window == b"kept").expect("the message is in the log");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("writable");
    let before = contents(&data);
    let ended = run(&mut serve(&data));
    let sentence = ended.sentence(1);
    assert!(sentence.contains(name(&path)) && sentence.contains("is damaged"), "{sentence}");
    assert!(contents(&data) == before, "something was changed");
}

#[test]
fn foreign_file_is_reported_and_left_unchanged() {
    let folder = folder();
    let data = used_data(&folder);
    let path = segment(&data);
    let mut bytes = fs::read(&path).expect("a file");
    bytes[..64].fill(b'x');
    fs::write(&path, bytes).expect("writable");
    let before = contents(&data);
    let ended = run(&mut serve(&data));
    assert!(ended.sentence(1).contains("is not a Quorate file"), "{ended:?}");
    assert!(contents(&data) == before, "something was changed");
}

#[test]
fn newer_format_is_reported_and_left_unchanged() {
    let folder = folder();
    let data = used_data(&folder);
    let path = segment(&data);
    let mut bytes = fs::read(&path).expect("a file");
    // The header per docs/reference/wal-format.md: the version is at offset 8, and the checksum of the first
    // 64 bytes at offset 12.
    bytes[8..12].copy_from_slice(&99_u32.to_le_bytes());
    bytes[12..16].fill(0);
    let checksum = crc32c::crc32c(&bytes[..64]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&path, bytes).expect("writable");
    let before = contents(&data);
    let ended = run(&mut serve(&data));
    let sentence = ended.sentence(1);
    assert!(
        sentence.contains("has format version 99") && sentence.contains("run the newer binary"),
        "{sentence}"
    );
    assert!(contents(&data) == before, "something was changed");
}

/// Appends a record in an unknown format, as a newer version might have written before it was
/// killed.
fn add_newer_record(data: &Path) {
    let options =
        WalOptions { node: NodeId(1), data_id: DataId(0), segment_bytes: WalOptions::SEGMENT_BYTES };
    let (mut wal, _) = Wal::open(FileDisk::open(data).expect("nobody uses it"), options).expect("a log");
    let body = Bytes::from_static(b"\xc8 nobody knows yet what this means");
    wal.append(&[Record { lsn: wal.last_lsn().next(), body }]).expect("there is room");
    wal.sync().expect("a good disk");
}

#[test]
fn newer_record_is_reported_and_left_unchanged() {
    let folder = folder();
    let data = used_data(&folder);
    add_newer_record(&data);
    fs::remove_file(data.join("lock")).expect("a backup need not have it");
    let before = contents(&data);
    let ended = run(&mut serve(&data));
    assert!(ended.sentence(1).contains("version 200"), "{ended:?}");
    assert!(contents(&data) == before, "something was changed");
}

#[test]
fn member_leaves_newer_record_unchanged() {
    let folder = folder();
    let data = folder.path().join("data");
    let address = free_address();
    let text = format!(
        "[cluster]\nname = \"lab\"\nnode = 1\nlisten = \"{address}\"\nmembers = [{{ node = 1, address = \"{address}\" }}]\n"
    );
    let path = config(&folder, &text);
    let mut member = Running::start(serve(&data).arg("--config").arg(&path));
    member.address();
    member.terminate();
    assert!(member.end().status.success());
    add_newer_record(&data);
    let before = contents(&data);
    let ended = run(serve(&data).arg("--config").arg(&path));
    assert!(ended.sentence(1).contains("version 200"), "{ended:?}");
    assert!(contents(&data) == before, "something was changed");
}

#[test]
fn unusable_password_file_is_reported() {
    let folder = folder();
    let data = folder.path().join("data");
    let path = config(&folder, "password_file = \"/nonexistent/passwords\"\n");
    let ended = run(serve(&data).arg("--config").arg(&path));
    assert!(ended.sentence(1).contains("/nonexistent/passwords"), "{ended:?}");
    let passwords = folder.path().join("passwords");
    fs::write(&passwords, "# people\nalice:secret\n").expect("writable");
    let path = config(&folder, &format!("password_file = {passwords:?}\n"));
    let ended = run(serve(&data).arg("--config").arg(&path));
    assert!(ended.sentence(1).starts_with(&format!("{}:2: ", passwords.display())), "{ended:?}");
    assert!(!ended.stderr.contains("secret"), "a password is not shown");
    assert!(!data.exists());
}

#[test]
fn members_command_needs_config_of_a_reachable_member() {
    let folder = folder();
    let members = |arguments: &[&str]| run(crate::support::quorate().arg("members").args(arguments));
    let ended = members(&[]);
    assert!(
        ended.sentence(2).ends_with("pass the configuration file of any member with --config FILE"),
        "{ended:?}"
    );
    let path = config(&folder, "");
    let shown = path.to_str().expect("our names are ASCII");
    let ended = members(&["--config", shown]);
    assert!(ended.sentence(2).contains("configures a standalone node"), "{ended:?}");
    let address = free_address();
    let text = format!(
        "[cluster]\nname = \"lab\"\nnode = 1\nlisten = \"{address}\"\nmembers = [{{ node = 1, address = \"{address}\" }}]\n"
    );
    let ended = members(&["--config", config(&folder, &text).to_str().expect("ASCII"), "drain", "1"]);
    let expected =
        format!("no member answers (node 1 at {address}: Connection refused (os error 111)); start one");
    assert!(ended.sentence(1).starts_with(&expected), "{ended:?}");
}
