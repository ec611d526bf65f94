//! Tests `quorate import-mosquitto`, partly by comparison with a real mosquitto. The migration to a cluster
//! is tested with the guide's examples.

mod acl;
mod bridges;
mod configuration;
mod database;
mod dynamic_security;
mod installation;
mod tls;
mod unusual_data;
mod version_2_1;

use broker_core::codec::packet::{ConnAck, Connect, SubscriptionOptions};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;
use std::thread;
use tests::{Client, ConnectExt as _, TIMEOUT, qos1, v3};

/// Connects with the password `secret`. The CONNACK may be a refusal. A durable MQTT 5.0 session lasts
/// 65,536 seconds.
fn connect(address: SocketAddr, version: Version, id: &str, user: Option<&str>, is_durable: bool) -> Client {
    let connect = Connect { version, ..v3(id) }.login(user.map(|user| (user, "secret")));
    Client::handshake(address, if is_durable { connect.durable_for(1 << 16) } else { connect }).buffered()
}

/// Accepts an MQTT 3.1.1 bridge's connection as its remote broker, and answers with Session Present.
fn accept_bridge(listener: TcpListener) -> Client {
    let (sender, accepted) = mpsc::channel();
    thread::spawn(move || sender.send(listener.accept()));
    let (stream, _) =
        accepted.recv_timeout(TIMEOUT).expect("the bridge connects").expect("`accept` succeeds");
    let mut remote = Client::without_handshake(stream, Version::V3);
    assert!(matches!(remote.receive(), Packet::Connect(_)));
    remote.send(Packet::ConnAck(ConnAck::new(true, ReasonCode::Success)));
    remote
}

/// Subscribes, in MQTT 5.0 with the subscription identifier 7. Returns whether that is allowed.
fn subscribe(client: &mut Client, filter: &str, qos: QoS) -> bool {
    client.subscribe_with(Some(7), &[(filter, SubscriptionOptions { qos, ..Default::default() })])[0] < 0x80
}

/// Publishes to each of the `topics`, and returns those that the broker accepts.
fn accepted_topics<T: FromIterator<String>>(client: &mut Client, topics: &[&str]) -> T {
    topics.iter().filter(|topic| client.offer(qos1(topic, "x"))).map(|topic| (*topic).to_owned()).collect()
}

/// The topics of the messages that have arrived during the client's requests.
fn received_topics(client: &mut Client) -> BTreeSet<String> {
    client.take_buffered().iter().map(|message| message.topic.to_string()).collect()
}
