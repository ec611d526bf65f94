//! Huge and endless inputs are refused, with the limit in the message.

use crate::support::{quorate, run};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::thread;
use tempfile::tempdir;

/// Creates a sparse file of 5 GiB that begins with `start`.
fn sparse_file(path: &Path, start: &[u8]) {
    let mut file = File::create(path).expect("writable");
    file.write_all(start).and_then(|()| file.set_len(5 << 30)).expect("writable");
}

#[test]
fn huge_files_of_a_configuration_are_refused() {
    let folder = tempdir().expect("a temporary folder");
    fs::create_dir(folder.path().join("member")).expect("writable");
    for name in ["huge", "member/member.toml"] {
        sparse_file(&folder.path().join(name), b"");
    }
    let cluster = "[cluster]\nname = 'lab'\nnode = 1\nlisten = '127.0.0.1:1'\n\
                   members = [{ node = 1, address = '127.0.0.1:1' }]";
    for (options, limit) in [
        ("admin.token_file = 'huge'", "limit of 1 MiB"),
        ("monitoring.token_file = '/dev/zero'", "limit of 1 MiB"),
        ("password_file = 'huge'", "MiB for a password file"),
        ("tls = { certificate = 'huge', key = 'huge' }", "limit of 16 MiB"),
        (&format!("{cluster}\nsecret_file = 'huge'"), "more than 4096 bytes"),
        ("data = 'member'", "limit of 1 MiB"),
    ] {
        fs::write(folder.path().join("q.toml"), format!("listen = ['127.0.0.1:0']\n{options}"))
            .expect("writable");
        let ended = run(quorate().args(["check", "q.toml"]).current_dir(&folder));
        assert!(ended.sentence(1).contains(limit), "{options}: {ended:?}");
    }
}

#[test]
fn huge_backup_block_is_refused() {
    let folder = tempdir().expect("a temporary folder");
    // The format version and a block's length, each followed by its CRC32C.
    let words = [2, 0xDCE2_A958, u32::MAX, 0xFFFF_FFFF].map(u32::to_le_bytes);
    sparse_file(&folder.path().join("backup"), &[b"QUORABAK", words.as_flattened()].concat());
    let ended = run(quorate().args(["backup", "--verify", "backup"]).current_dir(&folder));
    assert!(ended.sentence(1).contains("at byte 16: a block exceeds the limit of 1 GiB"), "{ended:?}");
}

#[test]
fn endless_invitation_is_refused() {
    let zeros = File::open("/dev/zero").expect("readable");
    let ended = run(quorate().args(["join", "-"]).stdin(zeros));
    assert!(ended.sentence(1).contains("limit of 8 MiB"), "{ended:?}");
}

#[test]
fn huge_http_response_is_refused_before_its_body_arrives() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let server = thread::spawn(move || {
        let mut stream = listener.accept().expect("a client").0;
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty).expect("a request");
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5000000000\r\n\r\n").expect("the client waits");
        stream
    });
    let ended = run(quorate().args(["health", "--url", &url]));
    assert!(ended.sentence(1).contains("limit of 512 MiB"), "{ended:?}");
    server.join().expect("the server does not panic");
}
