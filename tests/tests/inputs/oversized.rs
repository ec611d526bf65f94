//! Huge and endless inputs are refused, with the limit in the message.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::thread;
use tests::{Process, Workdir, bind_loopback, http};

/// Creates a sparse file of 5 GiB that begins with `start`.
fn sparse_file(path: &Path, start: &[u8]) {
    let mut file = File::create(path).expect("the file is writable");
    file.write_all(start).and_then(|()| file.set_len(5 << 30)).expect("the file is writable");
}

#[test]
fn a_deeply_nested_option_is_refused() {
    let dir = Workdir::new();
    let level = format!("{{{}a = ", "a.".repeat(70));
    dir.write("q.toml", format!("[[acl]]\nuser = {}1{}", level.repeat(70), "}".repeat(70)));
    dir.run("check q.toml").assert_error(2, "nested more than 64 levels");
}

#[test]
fn huge_files_of_a_configuration_are_refused() {
    let dir = Workdir::new();
    dir.create_dir("member");
    for name in ["huge", "member/member.toml"] {
        sparse_file(&dir.path(name), b"");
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
        dir.write("q.toml", format!("listen = ['127.0.0.1:0']\n{options}"));
        let finished = dir.run("check q.toml");
        assert!(finished.error(1).contains(limit), "{options}: {finished:?}");
    }
}

#[test]
fn huge_backup_block_is_refused() {
    let dir = Workdir::new();
    // The format version and a block's length, each followed by its CRC32C.
    let words = [2, 0xDCE2_A958, u32::MAX, 0xFFFF_FFFF].map(u32::to_le_bytes);
    sparse_file(&dir.path("backup"), &[b"QUORABAK", words.as_flattened()].concat());
    dir.run("backup --verify backup").assert_error(1, "at byte 16: a block exceeds the limit of 1 GiB");
}

#[test]
fn endless_invitation_is_refused() {
    let zeros = File::open("/dev/zero").expect("the file is readable");
    let dir = Workdir::new();
    Process::spawn(dir.command("join -").stdin(zeros).stdout(Stdio::piped()).stderr(Stdio::piped()))
        .finish()
        .assert_error(1, "limit of 8 MiB");
}

#[test]
fn huge_http_response_is_refused_before_its_body_arrives() {
    let (listener, address) = bind_loopback();
    let url = format!("http://{address}");
    let server = thread::spawn(move || {
        let mut stream = listener.accept().expect("a client").0;
        http::HttpMessage::read(&stream).expect("the client sends a request");
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5000000000\r\n\r\n").expect("the client waits");
        stream
    });
    let finished = Workdir::new().run(&format!("health --url {url}"));
    finished.assert_error(1, "limit of 512 MiB");
    server.join().expect("the server does not panic");
}
