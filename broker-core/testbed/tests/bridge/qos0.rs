//! Queued QoS 0 for a bridge.

use super::{config, connack, publishes, queued};
use broker_core::internal::annotation::MessageOptions;
use broker_core::internal::bridge::{BridgeConfig, Rule};
use quorate_testbed::prelude::*;

const READINGS: [&str; 3] = ["1", "2", "3"];

/// Publishes the readings with QoS 0 while the remote broker is down, and restarts the nodes.
fn after_outage(shape: ClusterSize, qos: QoS) -> Testbed {
    let mut options = MessageOptions::default();
    options.queue_qos0.push(topic_filter("out/queued"));
    let outgoing = vec![Rule::new("out/#", qos, "", "").expect("a valid rule")];
    let mut bed = Testbed::with(shape, |node| {
        node.messages = Some(options);
        node.bridges.push(BridgeConfig { outgoing, incoming: Vec::new(), ..config() });
    });
    let sensor = bed.connect_with(clean("sensor"));
    bed.advance(Duration::from_secs(1));
    bed.send(sensor, publish("out/other", "volatile", QOS0, 0));
    READINGS.iter().for_each(|text| bed.send(sensor, publish("out/queued", text, QOS0, 0)));
    bed.advance(Duration::from_secs(1));
    bed.restart();
    bed
}

#[test]
fn readings_wait_until_the_remote_broker_acknowledges_them() {
    for (shape, qos) in [(SINGLE, QOS1), (THREE, QOS2)] {
        let mut bed = after_outage(shape, qos);
        for acknowledges in [false, true] {
            let remote = bed.accept(connack(true));
            bed.advance(Duration::from_secs(1));
            let sent = publishes(&mut bed, remote);
            assert_eq!(payloads(&sent), READINGS);
            assert!(sent.iter().all(|publish| publish.qos == QOS1));
            let acks = sent.iter().filter(|_| acknowledges).filter_map(acknowledgement);
            acks.for_each(|ack| bed.remote_send(remote, &ack));
            bed.remote_close(remote);
        }
        bed.advance(Duration::from_secs(2));
        assert_eq!(queued(&bed), 0);
    }
}

#[test]
fn a_rule_with_qos0_queues_readings_and_keeps_their_qos() {
    for shape in [SINGLE, THREE] {
        let mut bed = after_outage(shape, QOS0);
        let remote = bed.accept(connack(true));
        bed.advance(Duration::from_secs(1));
        assert_eq!(publishes(&mut bed, remote), READINGS.map(|text| message("out/queued", text)));
    }
}
