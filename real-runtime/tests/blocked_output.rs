//! Tests that a node serves and exits while nobody reads its output.

use crate::administration::nodes::eventually;
use crate::support::{Client, LONG, Running, free_address, quorate};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use tempfile::tempdir;

/// Starts a node whose standard output and error are a full socket, and returns its reading end.
fn start_blocked(folder: &Path, config: &str) -> (Running, UnixStream) {
    let (reader, mut writer) = UnixStream::pair().expect("a socket pair");
    writer.set_nonblocking(true).expect("a socket");
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).expect("a socket");
    reader.set_read_timeout(Some(LONG)).expect("a socket");
    let output = || OwnedFd::from(writer.try_clone().expect("a descriptor"));
    fs::write(folder.join("q.toml"), config).expect("writable");
    let mut command = quorate();
    command.args(["serve", "--config", "q.toml"]).current_dir(folder).stdout(output()).stderr(output());
    (Running::start_redirected(command.env("NOTIFY_SOCKET", folder.join("notify"))), reader)
}

fn publish(address: SocketAddr, client_id: &str) {
    eventually(|| TcpStream::connect(address), Result::is_ok).expect("the node listens");
    Client::connect(address, client_id, true, None).0.publish("lab/1", "21.5", false);
}

#[test]
fn node_serves_and_stops_while_stdout_stderr_and_systemd_are_blocked() {
    let (folder, address) = (tempdir().expect("a temporary folder"), free_address());
    let notify = folder.path().join("notify");
    let _systemd = UnixDatagram::bind(&notify).expect("a socket");
    // A send also fails at the limit of the sender's buffer, so each datagram gets a new sender.
    let send = || {
        let sender = UnixDatagram::unbound()?;
        sender.set_nonblocking(true)?;
        sender.send_to(b"\n", &notify)
    };
    while send().is_ok() {}
    let (node, _reader) = start_blocked(folder.path(), &format!("listen = ['{address}']"));
    publish(address, "sensor");
    node.hang_up();
    publish(address, "sensor");
    node.terminate();
    assert!(node.end().status.success());
}

#[test]
fn fatal_error_ends_the_process_while_stderr_is_blocked() {
    let folder = tempdir().expect("a temporary folder");
    let (node, _reader) = start_blocked(folder.path(), "password_file = 'missing'");
    assert_eq!(node.end().status.code(), Some(1));
}

#[test]
fn returning_reader_gets_the_count_of_dropped_lines_and_the_last_line() {
    let (folder, address) = (tempdir().expect("a temporary folder"), free_address());
    let config = format!(
        "listen = ['{address}']\n[log]\nlevel = 'debug'\nformat = 'json'\n[limits]\nclient_id_bytes_max = 30000"
    );
    let (node, reader) = start_blocked(folder.path(), &config);
    for number in 0..40 {
        publish(address, &format!("{number:030000}"));
    }
    let mut lines = BufReader::new(reader).lines().map(|line| line.expect("a line"));
    assert!(lines.any(|line| line.contains("\"log_lines_dropped\"") && line.contains("\"dropped\":")));
    node.terminate();
    assert!(lines.any(|line| line.contains("\"event\":\"stopped\"")));
}
