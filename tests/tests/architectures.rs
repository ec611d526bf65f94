//! Each architecture on real processes: a message that one node accepts reaches the clients of another, even
//! if either node is killed meanwhile.

use broker_core::codec::packet::{
    Ack, Connect, Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use chaos_scenarios::check::architectures;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tests::cluster::{Cluster, Settings};
use tests::installed::has_loopback_network;
use tests::link::Link;

/// The number of messages in a batch.
const SOME: u16 = 50;
/// The maximum number of probe messages while a route is being established.
const ATTEMPTS: u32 = 5_000;

#[test]
fn acknowledged_messages_survive_a_kill_of_either_node() {
    if !has_loopback_network() {
        return;
    }
    for name in ["flooding", "routes", "single-log"] {
        let mut cluster = Cluster::new(Settings::default());
        for node in 1..=3 {
            cluster.configure(node, &[1, 2, 3], &format!("architecture = \"{name}\"\n"));
        }
        cluster.start_all();
        let mut reader = connect(cluster.address(2), "reader");
        subscribe(&mut reader);
        // Federated architectures send SUBACK before the other nodes know the subscription.
        let mut writer = connect(cluster.address(1), "writer");
        await_route(&mut writer, &mut reader);

        cluster.kill_9(2);
        publish(&mut writer, "while the reader's node is dead");
        cluster.start_node(2);
        cluster.await_ready(2);
        let mut reader = connect(cluster.address(2), "reader");
        take_all(&mut reader, name, "while the reader's node is dead");

        publish(&mut writer, "before the writer's node dies");
        cluster.kill_9(1);
        cluster.start_node(1);
        cluster.await_ready(1);
        take_all(&mut reader, name, "before the writer's node dies");
        cluster.stop_all();
    }
}

#[test]
fn a_tree_drops_messages_for_a_dead_node_and_recovers_after_its_restart() {
    if !has_loopback_network() {
        return;
    }
    let mut cluster = Cluster::new(Settings::default());
    for node in 1..=3 {
        cluster.configure(node, &[1, 2, 3], "architecture = \"tree\"\n");
    }
    cluster.start_all();
    let mut reader = connect(cluster.address(2), "reader");
    subscribe(&mut reader);
    let mut writer = connect(cluster.address(1), "writer");
    await_route(&mut writer, &mut reader);

    cluster.kill_9(2);
    publish(&mut writer, "while the reader's node is dead");
    cluster.start_node(2);
    cluster.await_ready(2);
    let mut reader = connect(cluster.address(2), "reader");
    let topics = await_route(&mut writer, &mut reader);
    assert!(!topics.contains("lab/while the reader's node is dead"), "{topics:?}");
    cluster.stop_all();
}

#[test]
fn the_limitations_of_each_architecture_are_documented() {
    let page = include_str!("../../docs/report/architectures.md");
    for architecture in &architectures::ALL {
        assert!(page.contains(&format!("`{}`", architecture.name)), "{} is missing", architecture.name);
        for shortcoming in architecture.shortcomings {
            assert!(page.contains(shortcoming.what), "{}: {}", architecture.name, shortcoming.what);
        }
    }
}

fn connect(address: SocketAddr, client_id: &str) -> Link {
    let mut connect = Connect::new(Version::V5, client_id.to_owned());
    (connect.clean_start, connect.properties.session_expiry_s) = (false, Some(3_600));
    Link::open(address, connect).expect("the broker accepts the client").0
}

fn subscribe(reader: &mut Link) {
    let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
    let filters = vec![SubscribeFilter { filter: "lab/#".into(), options }];
    let id = PacketId::new(1).expect("the identifier is not 0");
    let subscribe = Subscribe { id, properties: SubscribeProperties::default(), filters };
    reader.send(&[Packet::Subscribe(subscribe)]).expect("the connection is open");
    assert!(matches!(reader.receive(), Ok(Packet::SubAck(_))), "an answer");
}

/// Publishes probes until one arrives, and returns the received topics.
fn await_route(writer: &mut Link, reader: &mut Link) -> BTreeSet<String> {
    for _ in 0..ATTEMPTS {
        publish(writer, "first");
        let topics = heard(reader);
        if !topics.is_empty() {
            return topics;
        }
    }
    panic!("no probe arrives");
}

/// Acknowledges all messages that have arrived so far, and returns their topics.
fn heard(reader: &mut Link) -> BTreeSet<String> {
    reader.send(&[Packet::PingReq]).expect("the connection is open");
    let mut topics = BTreeSet::new();
    loop {
        match reader.receive().expect("the broker responds") {
            Packet::Publish(publish) => {
                acknowledge(reader, &publish);
                topics.insert(publish.topic.to_string());
            }
            Packet::PingResp => return topics,
            _ => {}
        }
    }
}

/// Publishes some messages below a topic, and waits until all are acknowledged.
fn publish(writer: &mut Link, what: &str) {
    for number in 0..SOME {
        let publish = Publish::new(format!("lab/{what}"), number.to_string().into_bytes());
        let id = PacketId::new(number + 1);
        writer
            .send(&[Packet::Publish(Publish { qos: QoS::AtLeastOnce, id, ..publish })])
            .expect("the connection is open");
    }
    for _ in 0..SOME {
        match writer.receive().expect("the broker responds") {
            Packet::PubAck(ack) => assert!(!ack.reason.is_error(), "{}", ack.reason),
            other => panic!("{other:?}"),
        }
    }
}

/// Receives until all messages below a topic have arrived.
fn take_all(reader: &mut Link, architecture: &str, what: &str) {
    let mut left: BTreeSet<String> = (0..SOME).map(|number| number.to_string()).collect();
    while !left.is_empty() {
        let message = take(reader);
        if *message.topic == *format!("lab/{what}") {
            left.remove(std::str::from_utf8(&message.payload).expect("a number"));
        } else {
            let is_earlier = matches!(&*message.topic, "lab/first" | "lab/while the reader's node is dead");
            assert!(is_earlier, "{architecture}: {}", message.topic);
        }
    }
}

/// Receives and acknowledges the next message.
fn take(reader: &mut Link) -> Publish {
    loop {
        if let Packet::Publish(publish) = reader.receive().expect("a message") {
            acknowledge(reader, &publish);
            return publish;
        }
    }
}

fn acknowledge(reader: &mut Link, publish: &Publish) {
    if let Some(id) = publish.id {
        let ack = Packet::PubAck(Ack::new(id, ReasonCode::Success));
        reader.send(&[ack]).expect("the connection is open");
    }
}
