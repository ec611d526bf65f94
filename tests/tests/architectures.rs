//! Each architecture on real processes: a message that one node accepts reaches the clients of another, even
//! if either node is killed meanwhile.

use chaos_scenarios::check::architectures;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tests::{Client, Cluster, ConnectExt as _, qos1, v5};

/// The number of messages in a batch.
const BATCH_LEN: u16 = 50;
/// The maximum number of probe messages while a route is being established.
const ATTEMPTS: u32 = 5_000;

#[test]
fn acknowledged_messages_survive_a_kill_of_either_node() {
    for name in ["flooding", "routes", "single-log"] {
        let (mut cluster, mut writer) = publish_while_node_2_is_down(name);
        let mut reader = connect(cluster.address(2), "reader");
        take_all(&mut reader, name, "while the reader's node is dead");

        publish(&mut writer, "before the writer's node dies");
        cluster.kill(1);
        cluster.start_all();
        take_all(&mut reader, name, "before the writer's node dies");
        drop((reader, writer));
        cluster.stop_all();
    }
}

#[test]
fn a_tree_drops_messages_for_a_dead_node_and_recovers_after_its_restart() {
    let (mut cluster, mut writer) = publish_while_node_2_is_down("tree");
    let mut reader = connect(cluster.address(2), "reader");
    let topics = await_route(&mut writer, &mut reader);
    assert!(!topics.contains("lab/while the reader's node is dead"), "{topics:?}");
    drop((reader, writer));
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

/// Subscribes at node 2, kills it, publishes at node 1, and restarts node 2. Returns the publisher.
fn publish_while_node_2_is_down(architecture: &str) -> (Cluster, Client) {
    let options = format!("architecture = '{architecture}'");
    let mut cluster = Cluster::builder(3).config(Cluster::FOR_TRAFFIC).cluster_options(&options).start();
    let mut reader = connect(cluster.address(2), "reader");
    reader.subscribe("lab/#");
    // Federated architectures send SUBACK before the other nodes know the subscription.
    let mut writer = connect(cluster.address(1), "writer");
    await_route(&mut writer, &mut reader);

    cluster.kill(2);
    publish(&mut writer, "while the reader's node is dead");
    cluster.start_all();
    (cluster, writer)
}

fn connect(address: SocketAddr, client_id: &str) -> Client {
    Client::connect(address, v5(client_id).durable_for(3_600)).buffered()
}

/// Publishes probes until one arrives, and returns the received topics.
fn await_route(writer: &mut Client, reader: &mut Client) -> BTreeSet<String> {
    for _ in 0..ATTEMPTS {
        publish(writer, "first");
        let topics = take_topics(reader);
        if !topics.is_empty() {
            return topics;
        }
    }
    panic!("no probe message reached the subscriber");
}

/// Acknowledges all messages that have arrived so far, and returns their topics.
fn take_topics(reader: &mut Client) -> BTreeSet<String> {
    reader.ping();
    let messages = reader.take_buffered();
    messages.iter().for_each(|message| reader.try_acknowledge(message).expect("the connection is open"));
    messages.iter().map(|message| message.topic.to_string()).collect()
}

/// Publishes a batch of messages to a topic, and waits until all are acknowledged.
fn publish(writer: &mut Client, level: &str) {
    let messages = (0..BATCH_LEN).map(|number| qos1(&format!("lab/{level}"), number.to_string()));
    writer.publish_batches(BATCH_LEN, messages).expect("the connection is open");
}

/// Receives until a whole batch of messages has arrived on the topic `lab/{level}`.
fn take_all(reader: &mut Client, architecture: &str, level: &str) {
    let mut left: BTreeSet<String> = (0..BATCH_LEN).map(|number| number.to_string()).collect();
    while !left.is_empty() {
        let message = reader.take_message();
        if *message.topic == *format!("lab/{level}") {
            left.remove(std::str::from_utf8(&message.payload).expect("a number"));
        } else {
            let is_earlier = matches!(&*message.topic, "lab/first" | "lab/while the reader's node is dead");
            assert!(is_earlier, "{architecture}: {}", message.topic);
        }
    }
}
