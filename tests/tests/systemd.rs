//! Tests the binary's systemd notifications, with a test socket as `NOTIFY_SOCKET`.

use std::os::unix::net::UnixDatagram;
use tests::{Process, TIMEOUT, Workdir};

/// Waits for a notification with lines that start with each of `lines`, in order. Only watchdog
/// pings may precede it.
fn wait_for(socket: &UnixDatagram, lines: &[&str]) {
    let mut bytes = [0; 4096];
    loop {
        let length = socket.recv(&mut bytes).unwrap_or_else(|error| panic!("no {lines:?}: {error}"));
        let message = String::from_utf8_lossy(&bytes[..length]).into_owned();
        let mut received = message.lines();
        if lines.iter().all(|line| received.any(|received| received.starts_with(line))) {
            return;
        }
        assert!(message.starts_with("WATCHDOG=1"), "{message:?} came before {lines:?}");
    }
}

#[test]
fn systemd_is_notified_of_start_reload_and_stop() {
    let dir = Workdir::new();
    let path = dir.path("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
    let mut command = dir.command("serve --listen 127.0.0.1:0 --data data");
    let mut broker = Process::start(command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "100000"));
    broker.address();
    wait_for(&socket, &["READY=1", "STATUS=serving clients"]);
    wait_for(&socket, &["WATCHDOG=1"]);
    wait_for(&socket, &["WATCHDOG=1"]);
    // Tasks wake in random order, so a duplicate notification would not appear in every round.
    for _ in 0..20 {
        broker.hang_up();
        wait_for(&socket, &["RELOADING=1", "MONOTONIC_USEC="]);
        wait_for(&socket, &["READY=1"]);
    }
    broker.terminate();
    wait_for(&socket, &["STOPPING=1"]);
    broker.finish().assert_success();
}
