//! Tests clients behind a load balancer that uses the PROXY protocol.

use crate::support::{Client, LONG, Running, dial, has_loopback_network, quorate};
use socket2::{Domain, Socket, Type};
use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use tempfile::tempdir;

/// The source address of the simulated load balancer.
const PROXY: Ipv4Addr = Ipv4Addr::new(127, 53, 7, 2);

fn start(folder: &Path) -> Running {
    let config = folder.join("q.toml");
    let text = "listen = [\"127.0.0.1:0\"]\naudit_file = \"audit\"\n[websocket]\nlisten = [\"127.0.0.1:0\"]\n\
         [protection]\nconnections_per_address_max = 1\n[proxy]\nfrom = [\"127.53.7.0/24\"]\n";
    fs::write(&config, text).expect("writable");
    let mut command = quorate();
    Running::start(command.arg("serve").arg("--config").arg(&config).current_dir(folder))
}

/// Connects from the load balancer's address and sends `header`.
fn forward(address: SocketAddr, header: &[u8]) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from((PROXY, 0)).into()).expect("a loopback address");
    socket.connect(&address.into()).expect("it listens");
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(LONG)).expect("a duration");
    stream.write_all(header).expect("it reads");
    stream
}

/// A PROXY v2 header for a client at 192.0.2.`host`, with a TLV that the broker must skip.
fn header(host: u8) -> Vec<u8> {
    let mut header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10".to_vec();
    header.extend([192, 0, 2, host, 192, 0, 2, 1, 0xC7, 0x38, 0x07, 0x5B, 0x04, 0, 1, 0]);
    header
}

#[test]
fn limits_and_audit_use_the_proxied_client_address() {
    if !has_loopback_network() {
        return;
    }
    let folder = tempdir().expect("a temporary folder");
    let mut node = start(folder.path());
    let address = node.address();
    let first = Client::over(forward(address, &header(7)), "first", true, None);
    assert_eq!(first.1, [0, 0]);
    let line = b"PROXY TCP4 192.0.2.8 192.0.2.1 51000 1883\r\n";
    let second = Client::over(forward(address, line), "second", true, None);
    assert_eq!(second.1, [0, 0], "another client of the same proxy has its own connection");
    assert_eq!(Client::over(dial(address), "direct", true, None).1, [0, 0], "others speak for themselves");
    // A second connection of the first client exceeds the per-address limit.
    let refused = forward(address, &header(7));
    node.log_line("192.0.2.7:51000");
    drop(refused);
    drop((first, second));
    node.terminate();
    assert!(node.end().status.success());
    let audit = fs::read_to_string(folder.path().join("audit")).expect("it is there");
    for client in ["192.0.2.7:51000", "192.0.2.8:51000", "127.0.0.1:"] {
        assert!(audit.contains(&format!("\"address\":\"{client}")), "{client}: {audit}");
    }
}

#[test]
fn missing_proxy_header_is_refused_and_logged() {
    if !has_loopback_network() {
        return;
    }
    let folder = tempdir().expect("a temporary folder");
    let mut node = start(folder.path());
    let address = node.address();
    // A connection with an incomplete header does not block others.
    let _silent = forward(address, b"PROXY ");
    // Three kinds of health check: a LOCAL header, an empty connection, and a LOCAL header followed
    // by CONNECT.
    drop(forward(address, b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"));
    drop(forward(address, b""));
    let own = forward(address, b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0");
    assert_eq!(Client::over(own, "the proxy itself", true, None).1, [0, 0]);
    let mqtt = b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01a";
    let _plain = forward(address, mqtt);
    node.log_line("sent no PROXY header");
    // A peer that is not a trusted proxy cannot spoof its address with a PROXY header.
    let mut liar = dial(address);
    liar.write_all(&header(9)).expect("it reads");
    assert_eq!(Client::over(forward(address, &header(7)), "honest", true, None).1, [0, 0]);
    node.terminate();
    let ended = node.end();
    assert!(ended.status.success() && !ended.stderr.contains("192.0.2.9"), "{ended:?}");
    let audit = fs::read_to_string(folder.path().join("audit")).expect("it is there");
    assert!(!audit.contains("closed the connection") && !audit.contains("cannot read"), "{audit}");
}
