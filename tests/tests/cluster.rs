//! Three real nodes: a message published at one is delivered at another, and a session resumes at a third
//! when its node is killed.

use broker_core::codec::packet::{
    Ack, ConnAck, Connect, Publish, Subscribe, SubscribeFilter, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};
use tests::cluster::{Cluster, Settings};
use tests::installed::has_loopback_network;
use tests::link::Link;

/// The time for which a client retries its connection.
const LIMIT: Duration = Duration::from_secs(30);

/// The delay between two connection attempts.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

#[test]
fn a_session_resumes_at_another_node_when_its_own_is_killed() {
    if !has_loopback_network() {
        return;
    }
    resume_at_another_node(Cluster::start(3));
}

#[test]
fn a_cluster_with_tls_links_serves_clients_and_operators() {
    if !has_loopback_network() {
        return;
    }
    let mut cluster = Cluster::found(3, Settings { encrypted: true, ..Settings::default() });
    let shown = cluster.members(1, &[]);
    assert!(
        shown.status.success() && shown.lines.iter().any(|line| line == "everything is where it should be"),
        "{shown:?}"
    );
    // A member without TLS gets an error that names the missing option.
    let in_the_clear = cluster.members_with(1, "ca = ", "# ca = ");
    assert!(!in_the_clear.status.success(), "{in_the_clear:?}");
    cluster.await_line(1, "the peer does not use TLS, but this member does; set `cluster.ca`");
    resume_at_another_node(cluster);
}

/// A subscriber's node is killed with QoS 1 and QoS 2 messages in flight.
fn resume_at_another_node(mut cluster: Cluster) {
    let mut publisher = open(cluster.address(1), &Connect::new(Version::V3, "publisher")).0;
    let (mut subscriber, answer) = open(cluster.address(2), &durable("subscriber"));
    assert!(!answer.session_present);
    subscribe(&mut subscriber, 1, "room/#");

    for (number, qos) in [(1, QoS::AtLeastOnce), (2, QoS::ExactlyOnce)] {
        publish(&mut publisher, number, qos);
        let received = next_publish(&mut subscriber);
        assert_eq!((received.payload.as_ref(), received.qos), (number.to_string().as_bytes(), qos));
        acknowledge(&mut subscriber, &received);
    }

    // For each QoS, one message is in flight at the kill, and one is published while the client is offline.
    publish(&mut publisher, 3, QoS::AtLeastOnce);
    let unacknowledged = next_publish(&mut subscriber);
    publish(&mut publisher, 4, QoS::ExactlyOnce);
    let unreleased = next_publish(&mut subscriber);
    send(&mut subscriber, Packet::PubRec(ack(&unreleased)));
    assert!(matches!(receive(&mut subscriber), Packet::PubRel(release) if Some(release.id) == unreleased.id));
    cluster.kill_9(2);
    publish(&mut publisher, 5, QoS::AtLeastOnce);
    publish(&mut publisher, 6, QoS::ExactlyOnce);

    let (mut subscriber, answer) = open(cluster.address(3), &durable("subscriber"));
    assert!(answer.session_present);
    // A QoS 1 message whose acknowledgement is not committed yet may be redelivered with DUP=1; a QoS 2
    // message may not. A first delivery after a crash may have DUP=1 too, because the log does not record
    // whether it was sent.
    let mut again = BTreeMap::new();
    let mut is_released = false;
    while !(["3", "5", "6"].iter().all(|number| again.contains_key(*number)) && is_released) {
        match receive(&mut subscriber) {
            Packet::Publish(publish) => {
                acknowledge_first(&mut subscriber, &publish);
                again.insert(payload(&publish), (publish.dup, publish.id));
            }
            Packet::PubRel(release) => {
                complete(&mut subscriber, &release);
                is_released |= Some(release.id) == unreleased.id;
            }
            other => panic!("{other:?} was not expected"),
        }
    }
    assert_eq!(again["3"], (true, unacknowledged.id), "DUP=1 and the same identifier");
    assert!(
        !again.contains_key("2") && !again.contains_key("4"),
        "a received QoS 2 message was redelivered: {again:?}"
    );
    assert!(again.get("1").is_none_or(|(dup, _)| *dup), "{again:?}");
    publish(&mut publisher, 7, QoS::AtLeastOnce);
    loop {
        match receive(&mut subscriber) {
            Packet::Publish(publish) => {
                assert_eq!(payload(&publish), "7", "no message is delivered twice on one connection");
                break;
            }
            Packet::PubRel(release) => complete(&mut subscriber, &release),
            other => panic!("{other:?} was not expected"),
        }
    }
}

#[test]
fn a_client_that_moves_closes_its_old_connection() {
    if !has_loopback_network() {
        return;
    }
    let cluster = Cluster::start(3);
    let (mut old, _) = open(cluster.address(1), &durable("mover"));
    let (mut new, answer) = open(cluster.address(2), &durable("mover"));
    assert!(answer.session_present);
    match receive(&mut old) {
        Packet::Disconnect(goodbye) => assert_eq!(goodbye.reason, ReasonCode::SessionTakenOver),
        other => panic!("{other:?} was not expected"),
    }
    subscribe(&mut new, 1, "room/#");
}

/// Connects, and retries while the session's shard is unavailable.
#[test]
fn sys_topics_of_all_nodes_are_delivered_at_any_node() {
    if !has_loopback_network() {
        return;
    }
    let cluster = Cluster::start(3);
    let (mut subscriber, _) = open(cluster.address(2), &Connect::new(Version::V5, "subscriber"));
    ask_for(&mut subscriber, 1, "$SYS/brokers/+/version");
    let mut heard_of = BTreeSet::new();
    while heard_of.len() < 3 {
        // Retained messages may arrive before SUBACK.
        let Packet::Publish(told) = receive(&mut subscriber) else { continue };
        assert_eq!(payload(&told), concat!("quorate ", env!("CARGO_PKG_VERSION")));
        assert_eq!(told.qos, QoS::AtMostOnce);
        heard_of.insert(told.topic);
    }
    let expected: Vec<String> = (1..=3).map(|node| format!("$SYS/brokers/{node}/version")).collect();
    assert!(heard_of.iter().eq(expected.iter()), "{heard_of:?}");
}

fn open(address: SocketAddr, connect: &Connect) -> (Link, ConnAck) {
    let end = Instant::now() + LIMIT;
    loop {
        match Link::open(address, connect.clone()) {
            Ok(opened) => return opened,
            Err(error) if Link::was_sent_away(&error) && Instant::now() < end => thread::sleep(AGAIN_AFTER),
            Err(error) => panic!("{address}: {error}"),
        }
    }
}

fn durable(client_id: &'static str) -> Connect {
    let mut connect = Connect { clean_start: false, ..Connect::new(Version::V5, client_id) };
    connect.properties.session_expiry_s = Some(u32::MAX);
    connect
}

fn subscribe(link: &mut Link, id: u16, filter: &str) {
    ask_for(link, id, filter);
    match receive(link) {
        Packet::SubAck(answer) => assert_eq!(answer.reasons, [ReasonCode::GrantedQoS2]),
        other => panic!("SUBSCRIBE was answered with {other:?}"),
    }
}

fn ask_for(link: &mut Link, id: u16, filter: &str) {
    let options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
    let filters = vec![SubscribeFilter { filter: filter.into(), options }];
    let id = PacketId::new(id).expect("the identifier is not 0");
    send(link, Packet::Subscribe(Subscribe { id, properties: Default::default(), filters }));
}

/// Publishes `number` to the topic for its QoS, and waits for the acknowledgement.
fn publish(link: &mut Link, number: u16, qos: QoS) {
    let id = PacketId::new(number).expect("the identifier is not 0");
    let topic = format!("room/{}", u8::from(qos == QoS::ExactlyOnce));
    send(link, Packet::Publish(Publish { qos, id: Some(id), ..Publish::new(topic, number.to_string()) }));
    loop {
        match receive(link) {
            Packet::PubRec(ack) if ack.id == id => {
                send(link, Packet::PubRel(Ack::new(id, ReasonCode::Success)));
            }
            Packet::PubAck(ack) | Packet::PubComp(ack) if ack.id == id => return,
            other => panic!("{other:?} was not expected"),
        }
    }
}

fn next_publish(link: &mut Link) -> Publish {
    match receive(link) {
        Packet::Publish(publish) => publish,
        other => panic!("{other:?} was not expected"),
    }
}

fn payload(publish: &Publish) -> String {
    String::from_utf8_lossy(&publish.payload).into_owned()
}

fn ack(publish: &Publish) -> Ack {
    Ack::new(publish.id.expect("QoS 1 and 2 have a packet identifier"), ReasonCode::Success)
}

/// Sends only the first acknowledgement of a delivery: PUBACK or PUBREC.
fn acknowledge_first(link: &mut Link, publish: &Publish) {
    match publish.qos {
        QoS::ExactlyOnce => send(link, Packet::PubRec(ack(publish))),
        _ => send(link, Packet::PubAck(ack(publish))),
    }
}

/// Completes the exchange of a delivery.
fn acknowledge(link: &mut Link, publish: &Publish) {
    acknowledge_first(link, publish);
    if publish.qos == QoS::ExactlyOnce {
        assert!(matches!(receive(link), Packet::PubRel(release) if Some(release.id) == publish.id));
        send(link, Packet::PubComp(ack(publish)));
    }
}

fn complete(link: &mut Link, release: &Ack) {
    send(link, Packet::PubComp(Ack::new(release.id, ReasonCode::Success)));
}

fn send(link: &mut Link, packet: Packet) {
    link.send(&[packet]).expect("the connection is open");
}

fn receive(link: &mut Link) -> Packet {
    let packet: io::Result<Packet> = link.receive();
    packet.expect("the connection is open")
}
