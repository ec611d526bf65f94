//! Three real nodes: a message published at one is delivered at another, and a session resumes at a third
//! when its node is killed.

use broker_core::codec::packet::{Connect, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tests::{Client, Cluster, ConnectExt as _, ack, qos1, v5};

#[test]
fn a_session_resumes_at_another_node_when_its_own_is_killed() {
    resume_at_another_node(Cluster::of_three());
}

#[test]
fn a_cluster_with_tls_links_serves_clients_and_operators() {
    let mut cluster = Cluster::builder(3).config(Cluster::FOR_TRAFFIC).tls().start();
    let shown = cluster.members(1, "");
    assert!(
        shown.status.success() && shown.lines.iter().any(|line| line == "everything is where it should be"),
        "{shown:?}"
    );
    // A member without TLS gets an error that names the missing option.
    cluster.write("other.toml", cluster.read("1.toml").replace("ca = ", "# ca = "));
    let plaintext = cluster.run("members --config other.toml");
    assert!(!plaintext.status.success(), "{plaintext:?}");
    cluster.process(1).await_output("the peer does not use TLS, but this member does; set `cluster.ca`");
    resume_at_another_node(cluster);
}

/// A subscriber's node is killed with QoS 1 and QoS 2 messages in flight.
fn resume_at_another_node(mut cluster: Cluster) {
    let mut publisher = connect(cluster.address(1), &Connect::new(Version::V3, "publisher"));
    let mut subscriber = connect(cluster.address(2), &v5("subscriber").durable());
    assert!(!subscriber.answer.session_present);
    subscriber.subscribe_at(QoS::ExactlyOnce, &["room/#"]);

    for (number, qos) in [(1, QoS::AtLeastOnce), (2, QoS::ExactlyOnce)] {
        publish(&mut publisher, number, qos);
        let received = subscriber.take_message();
        assert_eq!((received.payload.as_ref(), received.qos), (number.to_string().as_bytes(), qos));
        if let (QoS::ExactlyOnce, Some(id)) = (qos, received.id) {
            assert_eq!(subscriber.receive(), Packet::PubRel(ack(id)));
            subscriber.send(Packet::PubComp(ack(id)));
        }
    }

    // For each QoS, one message is in flight at the kill, and one is published while the client is offline.
    publish(&mut publisher, 3, QoS::AtLeastOnce);
    let unacknowledged = subscriber.next_message();
    publish(&mut publisher, 4, QoS::ExactlyOnce);
    let unreleased = subscriber.next_message();
    subscriber.await_release(unreleased.id.expect("QoS 2 has a packet identifier"));
    cluster.kill(2);
    publish(&mut publisher, 5, QoS::AtLeastOnce);
    publish(&mut publisher, 6, QoS::ExactlyOnce);

    let mut subscriber = connect(cluster.address(3), &v5("subscriber").durable());
    assert!(subscriber.answer.session_present);
    // A QoS 1 message whose acknowledgement is not committed yet may be redelivered with DUP=1; a QoS 2
    // message may not. A first delivery after a crash may have DUP=1 too, because the log does not record
    // whether it was sent.
    let mut resumed = BTreeMap::new();
    let mut is_released = false;
    while !(["3", "5", "6"].iter().all(|number| resumed.contains_key(*number)) && is_released) {
        match subscriber.receive() {
            Packet::Publish(publish) => {
                subscriber.try_acknowledge(&publish).expect("the connection is open");
                resumed.insert(payload(&publish), (publish.dup, publish.id));
            }
            Packet::PubRel(release) => {
                subscriber.send(Packet::PubComp(ack(release.id)));
                is_released |= Some(release.id) == unreleased.id;
            }
            other => panic!("{other:?} was not expected"),
        }
    }
    assert_eq!(
        resumed["3"],
        (true, unacknowledged.id),
        "a redelivery must have DUP=1 and its original packet identifier"
    );
    assert!(
        !resumed.contains_key("2") && !resumed.contains_key("4"),
        "a received QoS 2 message was redelivered: {resumed:?}"
    );
    assert!(resumed.get("1").is_none_or(|(dup, _)| *dup), "{resumed:?}");
    publish(&mut publisher, 7, QoS::AtLeastOnce);
    let next = subscriber.take_message_after_releases();
    assert_eq!(payload(&next), "7", "a message was delivered twice on one connection");
}

#[test]
fn a_client_that_moves_closes_its_old_connection() {
    let cluster = Cluster::of_three();
    let mut old = connect(cluster.address(1), &v5("mover").durable());
    let mut new = connect(cluster.address(2), &v5("mover").durable());
    assert!(new.answer.session_present);
    match old.receive() {
        Packet::Disconnect(disconnect) => assert_eq!(disconnect.reason, ReasonCode::SessionTakenOver),
        other => panic!("{other:?} was not expected"),
    }
    new.subscribe_at(QoS::ExactlyOnce, &["room/#"]);
}

#[test]
fn sys_topics_of_all_nodes_are_delivered_at_any_node() {
    let cluster = Cluster::of_three();
    let mut subscriber = connect(cluster.address(2), &v5("subscriber")).buffered();
    subscriber.subscribe_at(QoS::ExactlyOnce, &["$SYS/brokers/+/version"]);
    let mut topics = BTreeSet::new();
    while topics.len() < 3 {
        let message = subscriber.next_message();
        assert_eq!(payload(&message), concat!("quorate ", env!("CARGO_PKG_VERSION")));
        assert_eq!(message.qos, QoS::AtMostOnce);
        topics.insert(message.topic);
    }
    let expected: Vec<String> = (1..=3).map(|node| format!("$SYS/brokers/{node}/version")).collect();
    assert!(topics.iter().eq(expected.iter()), "{topics:?}");
}

fn connect(address: SocketAddr, connect: &Connect) -> Client {
    Client::when_available(address, connect).accepted()
}

/// Publishes `number` to the topic for its QoS, and waits for the acknowledgement.
fn publish(client: &mut Client, number: u16, qos: QoS) {
    let topic = format!("room/{}", u8::from(qos == QoS::ExactlyOnce));
    client.publish_message(Publish { qos, id: PacketId::new(number), ..qos1(&topic, number.to_string()) });
}

fn payload(publish: &Publish) -> String {
    String::from_utf8_lossy(&publish.payload).into_owned()
}
