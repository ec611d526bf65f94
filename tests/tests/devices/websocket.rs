//! WebSocket clients that send an `Origin`, or many packets in one message.

use super::{dir_with_users, login, subscribe};
use broker_core::codec::Version;
use broker_core::codec::packet::{Connect, Packet, Publish};
use std::net::{SocketAddr, TcpStream};
use tests::wire::encoded;
use tests::{Client, Workdir, dial, v5};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message, WebSocket};

const LISTENER: &str = "[websocket]\nlisten = ['127.0.0.1:0']";

/// Connects to `address` as Paho for Python does if it knows the node as `host`.
fn open(address: SocketAddr, host: &str, connect: Connect) -> Result<WebSocket<TcpStream>, String> {
    let request = ClientRequestBuilder::new(format!("ws://{host}/mqtt").parse().expect("a URI"))
        .with_sub_protocol("mqtt")
        .with_header("Origin", format!("http://{host}"));
    let (mut socket, _) = tungstenite::client(request, dial(address)).map_err(|error| error.to_string())?;
    socket
        .send(Message::Binary(encoded(Version::V5, &Packet::Connect(Box::new(connect)))))
        .expect("the connection is open");
    assert!(matches!(socket.read().expect("CONNACK").into_data()[..], [0x20, _, 0, 0, ..]));
    Ok(socket)
}

#[test]
fn host_name_as_origin_needs_a_listener_with_authentication() {
    let dir = dir_with_users(&["alice"]);
    for (is_anonymous, refusal) in [(false, None), (true, Some("HTTP error: 403 Forbidden"))] {
        let (mut node, _) =
            dir.serve(&format!("password_file = 'passwords'\nallow_anonymous = {is_anonymous}\n{LISTENER}"));
        let opened = open(node.address_of("ws"), "broker.example:8083", login("c", "alice"));
        assert_eq!(opened.err().as_deref(), refusal);
    }
}

#[test]
fn limits_apply_to_packets_and_not_to_messages() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve(&format!("{LISTENER}\n[limits]\npacket_bytes_max = 70000"));
    let mut reader = Client::connect(address, v5("reader"));
    assert_eq!(subscribe(&mut reader, ["t"]), 1);
    let mut page = open(node.address_of("ws"), "localhost", v5("page")).expect("upgraded");
    let publish = |payload: Vec<u8>| encoded(Version::V5, &Packet::Publish(Publish::new("t", payload)));
    let burst: Vec<_> = (0..20).map(|part| publish(vec![part; 64 << 10])).collect();
    page.send(Message::binary(burst.concat())).expect("the connection is open");
    for part in 0..20 {
        assert!(reader.next_message().payload == vec![part; 64 << 10]);
    }
    page.send(Message::Binary(publish(vec![0; 70_000]))).expect("the connection is open");
    node.expect_log("the packet has 70008 bytes, but `limits.packet_bytes_max` is 70000");
}

#[test]
fn protocol_violation_is_logged() {
    let dir = Workdir::new();
    let (mut node, _) = dir.serve(LISTENER);
    let mut page = open(node.address_of("ws"), "localhost", v5("page")).expect("upgraded");
    page.send(Message::text("hello")).expect("the connection is open");
    node.expect_log("MQTT requires binary messages");
}
