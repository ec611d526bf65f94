//! A mosquitto bridge with default settings: messages from either side reach the other, across restarts of
//! both brokers.

use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tests::installed::are_installed;
use tests::{Client, ConnectExt as _, Workdir, ack, free_address, qos1, v5};

/// The number of messages in each round, on each side.
const MESSAGES: usize = 20;

fn connect(address: SocketAddr, client_id: &str) -> Client {
    Client::connect(address, v5(client_id).durable())
}

/// Publishes the messages of a round, alternating QoS 1 and 2, and waits for each acknowledgement.
fn publish(address: SocketAddr, topic: &str, round: usize) {
    let mut writer = connect(address, "writer");
    for number in 0..MESSAGES {
        let qos = if number % 2 == 0 { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
        writer.publish_message(Publish { qos, ..qos1(topic, format!("{round}/{number}")) });
    }
}

/// Receives until all messages of these rounds have arrived.
fn take(address: SocketAddr, rounds: usize) {
    let mut reader = connect(address, "reader");
    let mut left: BTreeSet<String> =
        (0..rounds).flat_map(|round| (0..MESSAGES).map(move |number| format!("{round}/{number}"))).collect();
    while !left.is_empty() {
        match reader.try_receive().unwrap_or_else(|error| panic!("{left:?} did not arrive: {error}")) {
            Packet::Publish(message) if message.id.is_some() => {
                left.remove(str::from_utf8(&message.payload).expect("the payload is UTF-8"));
                reader.try_acknowledge(&message).expect("the connection is open");
            }
            Packet::PubRel(release) => reader.send(Packet::PubComp(ack(release.id))),
            other => reader.unexpected(&other),
        }
    }
}

#[test]
fn a_bridge_of_mosquitto_loses_nothing_in_either_direction() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let (dir, ours, theirs) = (Workdir::new(), free_address(), free_address());
    let quorate = || {
        let mut node = dir.start(&format!("serve --listen {ours} --data data"));
        assert_eq!(node.address(), ours);
        node
    };
    let config = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\npersistence true\nlog_type all\n\
         connection lab\naddress {ours}\ntopic out/# out 2\ntopic in/# in 2\nrestart_timeout 1",
        theirs.port()
    );
    let mut broker = quorate();
    connect(ours, "reader").subscribe_at(QoS::ExactlyOnce, &["out/#"]);
    let mut other = dir.start_mosquitto(&config, theirs);
    connect(theirs, "reader").subscribe_at(QoS::ExactlyOnce, &["in/#"]);
    other.expect_log("Received SUBACK from local.");
    publish(theirs, "out/a", 0);
    publish(ours, "in/a", 0);

    broker.kill();
    publish(theirs, "out/a", 1);
    broker = quorate();
    publish(ours, "in/a", 1);

    other.stop();
    publish(ours, "in/a", 2);
    other = dir.start_mosquitto(&config, theirs);
    publish(theirs, "out/a", 2);

    take(ours, 3);
    take(theirs, 3);
    drop((broker, other));
}
