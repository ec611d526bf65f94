//! Tests that other connections cannot lock out `/health` and `/ready`.

use super::{MONITOR, start};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use tests::tls::encrypt;
use tests::{Client, Cluster, dial, v3};

/// The number of stalled connections, which exceeds the connection limit of an HTTP listener.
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

fn assert_probes_succeed(nodes: &Cluster) {
    for path in ["/health", "/ready"] {
        assert_ok(dial(nodes.http_address(1)), path, "");
        assert_ok(encrypt(nodes.root(), nodes.https_address(1), None), path, "");
    }
}

#[test]
fn probes_and_a_running_trace_survive_crowds_of_stalled_connections() {
    quorate_node::os::limits::raise_open_files().expect("the soft limit can be raised");
    let nodes = start(1);
    let (http, https) = (nodes.http_address(1), nodes.https_address(1));
    let trace = dial(http);
    assert_ok(&trace, "/api/trace?client=sensor", MONITOR);
    let stalled_body = format!("GET /api/v1/whoami HTTP/1.1\r\n{MONITOR}Transfer-Encoding: chunked\r\n\r\n");
    let crowds: [(SocketAddr, &[u8]); 5] = [
        (http, b""),
        (http, b"GET /hea"),
        (http, b"GET /health HTTP/1.1\r\n\r\n"),
        (http, stalled_body.as_bytes()),
        // The start of a TLS ClientHello.
        (https, b"\x16\x03\x01\x02\x00\x01"),
    ];
    for (address, bytes) in crowds {
        let _crowd: Vec<_> = (0..CROWD).map(|_| send(address, bytes)).collect();
        assert_probes_succeed(&nodes);
    }
    Client::connect(nodes.address(1), v3("sensor")).publish("still/traced", "");
    assert!(BufReader::new(trace).lines().any(|line| line.expect("a line").contains("still/traced")));
}

#[test]
fn limits_on_mqtt_clients_do_not_apply_to_probes() {
    let nodes = start(1);
    nodes.succeed("limits set connections_per_address_max 1 --config 1.toml");
    let _sensor = Client::connect(nodes.address(1), v3("sensor"));
    assert_probes_succeed(&nodes);
}
