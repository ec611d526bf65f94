//! Tests that other connections cannot lock out `/health` and `/ready`.

use super::nodes::{MONITOR, Nodes};
use crate::encrypted::encrypt;
use crate::support::{Client, dial};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// More than the slots of a listener.
const CROWD: usize = 135;

fn send(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = dial(address);
    stream.write_all(bytes).expect("the node listens");
    stream
}

fn assert_ok(mut stream: impl Read + Write, path: &str, headers: &str) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).expect("the node reads");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200", "{path}");
}

fn assert_probes_succeed(nodes: &Nodes) {
    for path in ["/health", "/ready"] {
        assert_ok(dial(nodes.nodes[0].http), path, "");
        assert_ok(encrypt(nodes.folder.path(), nodes.nodes[0].https, None), path, "");
    }
}

#[test]
fn probes_and_a_running_trace_survive_crowds_of_stalled_connections() {
    quorate_node::os::limits::raise_open_files().expect("the soft limit can be raised");
    let nodes = Nodes::start(1);
    let node = &nodes.nodes[0];
    let trace = dial(node.http);
    assert_ok(&trace, "/api/trace?client=sensor", MONITOR);
    let stalled_body = format!("GET /api/v1/whoami HTTP/1.1\r\n{MONITOR}Transfer-Encoding: chunked\r\n\r\n");
    let crowds: [(SocketAddr, &[u8]); 5] = [
        (node.http, b""),
        (node.http, b"GET /hea"),
        (node.http, b"GET /health HTTP/1.1\r\n\r\n"),
        (node.http, stalled_body.as_bytes()),
        // The start of a TLS ClientHello.
        (node.https, b"\x16\x03\x01\x02\x00\x01"),
    ];
    for (address, bytes) in crowds {
        let _crowd: Vec<_> = (0..CROWD).map(|_| send(address, bytes)).collect();
        assert_probes_succeed(&nodes);
    }
    Client::connect(node.mqtt, "sensor", true, None).0.publish("still/traced", "", false);
    assert!(BufReader::new(trace).lines().any(|line| line.expect("a line").contains("still/traced")));
}

#[test]
fn limits_on_mqtt_clients_do_not_apply_to_probes() {
    let nodes = Nodes::start(1);
    nodes.succeed("limits set connections_per_address_max 1 --config 1.toml");
    let _sensor = Client::connect(nodes.nodes[0].mqtt, "sensor", true, None);
    assert_probes_succeed(&nodes);
}
