//! Tests clients behind a load balancer that uses the PROXY protocol.

use socket2::{Domain, Socket, Type};
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use tests::installed::has_loopback_network;
use tests::{Client, TIMEOUT, Workdir, connack, dial, v3};

/// The source address of the simulated load balancer.
const PROXY: Ipv4Addr = Ipv4Addr::new(127, 53, 7, 2);

const CONFIG: &str = "audit_file = 'audit'\nwebsocket.listen = ['127.0.0.1:0']\n\
                      protection.connections_per_address_max = 1\nproxy.from = ['127.53.7.0/24']";

/// Connects from the load balancer's address and sends `header`.
fn forward(address: SocketAddr, header: &[u8]) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from((PROXY, 0)).into()).expect("a loopback address");
    socket.connect(&address.into()).expect("the node listens");
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(TIMEOUT)).expect("a duration");
    stream.write_all(header).expect("the node reads");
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
    let dir = Workdir::new();
    let (mut node, address) = dir.serve(CONFIG);
    let first = Client::connect(forward(address, &header(7)), v3("first"));
    let line = b"PROXY TCP4 192.0.2.8 192.0.2.1 51000 1883\r\n";
    // Another client of the same proxy has its own limit.
    let second = Client::connect(forward(address, line), v3("second"));
    assert_eq!(
        connack(dial(address), v3("direct")),
        [0, 0],
        "a client that is not a proxy needs no PROXY header"
    );
    // A second connection of the first client exceeds the per-address limit.
    let refused = forward(address, &header(7));
    node.expect_log("192.0.2.7:51000");
    drop(refused);
    drop((first, second));
    node.stop();
    let audit = dir.read("audit");
    for client in ["192.0.2.7:51000", "192.0.2.8:51000", "127.0.0.1:"] {
        assert!(audit.contains(&format!("\"address\":\"{client}")), "{client}: {audit}");
    }
}

#[test]
fn missing_proxy_header_is_refused_and_logged() {
    if !has_loopback_network() {
        return;
    }
    let dir = Workdir::new();
    let (mut node, address) = dir.serve(CONFIG);
    // A connection with an incomplete header does not block others.
    let _silent = forward(address, b"PROXY ");
    // Three kinds of health check: a LOCAL header, an empty connection, and a LOCAL header followed
    // by CONNECT.
    drop(forward(address, b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"));
    drop(forward(address, b""));
    let own = forward(address, b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0");
    assert_eq!(connack(own, v3("the proxy itself")), [0, 0]);
    let mqtt = b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01a";
    let _plain = forward(address, mqtt);
    node.expect_log("sent no PROXY header");
    // A peer that is not a trusted proxy cannot spoof its address with a PROXY header.
    let mut spoofer = dial(address);
    spoofer.write_all(&header(9)).expect("the node reads");
    assert_eq!(connack(forward(address, &header(7)), v3("honest")), [0, 0]);
    let finished = node.stop();
    assert!(!finished.stderr.contains("192.0.2.9"), "{finished:?}");
    let audit = dir.read("audit");
    assert!(!audit.contains("closed the connection") && !audit.contains("cannot read"), "{audit}");
}
