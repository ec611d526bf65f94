//! Tests that a node serves and exits while nobody reads its output.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::process::Stdio;
use tests::{Client, Process, TIMEOUT, Workdir, eventually, free_address, v3};

/// Starts a node whose standard output and error go to a socket with a full buffer. Also returns the socket's
/// reading end.
fn start_blocked(dir: &Workdir, config: &str) -> (Process, UnixStream) {
    let (reader, mut writer) = UnixStream::pair().expect("a socket pair");
    writer.set_nonblocking(true).expect("a socket");
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).expect("a socket");
    reader.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let output = || OwnedFd::from(writer.try_clone().expect("a descriptor"));
    dir.write("q.toml", config);
    let mut command = dir.command("serve --config q.toml");
    command.env("NOTIFY_SOCKET", dir.path("notify")).stdin(Stdio::null()).stdout(output()).stderr(output());
    (Process::spawn(&mut command), reader)
}

fn publish(address: SocketAddr, client_id: &str) {
    eventually(|| TcpStream::connect(address).is_ok());
    Client::connect(address, v3(client_id)).publish("lab/1", "21.5");
}

#[test]
fn node_serves_and_stops_while_stdout_stderr_and_systemd_are_blocked() {
    let (dir, address) = (Workdir::new(), free_address());
    let notify = dir.path("notify");
    let _systemd = UnixDatagram::bind(&notify).expect("a socket");
    // Fill the receiver's queue. Each datagram uses a new socket, because a send also fails when the sender's
    // own buffer is full.
    let send = || {
        let sender = UnixDatagram::unbound()?;
        sender.set_nonblocking(true)?;
        sender.send_to(b"\n", &notify)
    };
    while send().is_ok() {}
    let (node, _reader) = start_blocked(&dir, &format!("listen = ['{address}']"));
    publish(address, "sensor");
    node.hang_up();
    publish(address, "sensor");
    node.stop();
}

#[test]
fn fatal_error_ends_the_process_while_stderr_is_blocked() {
    let dir = Workdir::new();
    let (node, _reader) = start_blocked(&dir, "password_file = 'missing'");
    assert_eq!(node.finish().status.code(), Some(1));
}

#[test]
fn returning_reader_gets_the_count_of_dropped_lines_and_the_last_line() {
    let (dir, address) = (Workdir::new(), free_address());
    let config = format!(
        "listen = ['{address}']\n[log]\nlevel = 'debug'\nformat = 'json'\n[limits]\nclient_id_bytes_max = 30000"
    );
    let (node, reader) = start_blocked(&dir, &config);
    for number in 0..40 {
        publish(address, &format!("{number:030000}"));
    }
    let mut lines = BufReader::new(reader).lines().map(|line| line.expect("a line"));
    assert!(lines.any(|line| line.contains("\"log_lines_dropped\"") && line.contains("\"dropped\":")));
    node.terminate();
    assert!(lines.any(|line| line.contains("\"event\":\"stopped\"")));
}
