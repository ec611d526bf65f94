//! Repeated `kill -9` of a single node under traffic. No acknowledged message is lost, and no QoS 2 message
//! is duplicated.

use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS, Version};
use broker_core::internal::base::rng::Rng;
use std::iter;
use tests::workload::Workload;
use tests::{Client, TestBroker, v5};

/// How often the broker is killed.
const KILLS: u64 = 20;

#[test]
fn twenty_kills_lose_no_acknowledged_message_and_duplicate_no_qos_2() {
    let publishers =
        [(1, Version::V3, "numbers/1", QoS::AtLeastOnce), (1, Version::V5, "numbers/2", QoS::ExactlyOnce)];
    let mut broker = TestBroker::start();
    let nodes = || [(1, broker.address())].into();
    let subscriber =
        Workload::start_at(nodes(), &[], &[(1, Version::V5, "subscriber", "numbers/#", &[0, 1])]);
    let publishers = Workload::start_at(nodes(), &publishers, &[]);
    let mut rng = Rng::from_seed(9);
    for kill in 1..=KILLS {
        publishers.await_acknowledgements(rng.between(20, 300));
        publishers.remove_node(1);
        subscriber.remove_node(1);
        broker = broker.crash_and_restart();
        publishers.add_node_at(1, broker.address());
        // The subscriber skips every third process, so its queue must survive the next kill.
        if kill % 3 != 2 || kill == KILLS {
            subscriber.add_node_at(1, broker.address());
        }
    }
    publishers.finish_with(subscriber).assert_delivered();
}

#[test]
fn acknowledged_retained_messages_survive_a_kill() {
    let broker = TestBroker::start();
    let mut writer = Client::connect(broker.address(), v5("writer"));
    for (topic, payload) in [("r/kept", "old"), ("r/kept", "new"), ("r/cleared", "gone"), ("r/cleared", "")] {
        writer.publish_retained(topic, payload);
    }

    let broker = broker.crash_and_restart();
    let mut reader = Client::connect(broker.address(), v5("reader"));
    reader.subscribe_at(QoS::AtMostOnce, &["r/#"]);
    reader.send(Packet::Publish(Publish::new("r/end", "end")));
    let messages = iter::repeat_with(|| reader.next_message()).take_while(|message| message.topic != "r/end");
    let retained: Vec<_> = messages.map(|message| (message.topic, message.payload, message.retain)).collect();
    assert_eq!(retained, [("r/kept".into(), "new".into(), true)]);
}
