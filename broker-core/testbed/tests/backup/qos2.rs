//! QoS 2 exchanges that are open when the backup is taken.

use quorate_testbed::prelude::*;

const MOVES: [(ClusterSize, ClusterSize); 5] =
    [(SINGLE, SINGLE), (SINGLE, THREE), (THREE, THREE), (THREE, FIVE), (FIVE, SINGLE)];

fn send_publish(bed: &mut Testbed, conn: ConnId, topic: &str, text: &str, dup: bool) {
    bed.send(conn, with_qos(Publish { dup, ..message(topic, text) }, QOS2, 7));
    assert!(matches!(bed.next(conn), Some(Packet::PubRec(ack)) if !ack.reason.is_error()));
}

fn release(bed: &mut Testbed, conn: ConnId) {
    bed.send(conn, Packet::PubRel(ack(7)));
    assert!(matches!(bed.next(conn), Some(Packet::PubComp(ack)) if ack.reason == ReasonCode::Success));
}

/// Restores the state of a publisher whose message "first" awaits its PUBREL.
fn unreleased_publish(from: ClusterSize, to: ClusterSize) -> (Testbed, ConnId) {
    let mut source = Testbed::new(from);
    source.add_absent_subscriber("logger", "#");
    let sensor = source.connect("sensor", false);
    send_publish(&mut source, sensor, "a", "first", false);
    let mut target = source.restored_on(to);
    target.restart();
    let sensor = target.connect("sensor", true);
    (target, sensor)
}

#[test]
fn resent_publish_is_not_delivered_twice() {
    for (from, to) in MOVES {
        let (mut target, sensor) = unreleased_publish(from, to);
        send_publish(&mut target, sensor, "a", "first", true);
        release(&mut target, sensor);
        // After PUBREL the packet identifier can be reused, on every topic and also with the DUP flag.
        for topic in ["a", "b", "c", "d"] {
            send_publish(&mut target, sensor, topic, topic, true);
            release(&mut target, sensor);
        }
        assert_eq!(target.payloads_of("logger"), ["a", "b", "c", "d", "first"], "{from:?} to {to:?}");
    }
}

#[test]
fn identifier_that_was_released_after_the_backup_suppresses_no_message() {
    for (from, to) in MOVES {
        let (mut target, sensor) = unreleased_publish(from, to);
        send_publish(&mut target, sensor, "a", "second", false);
        release(&mut target, sensor);
        assert_eq!(target.payloads_of("logger"), ["first", "second"], "{from:?} to {to:?}");

        let (mut target, sensor) = unreleased_publish(from, to);
        target.drop_connection(sensor);
        let sensor = target.connect("sensor", true);
        send_publish(&mut target, sensor, "a", "second", true);
        assert_eq!(target.payloads_of("logger"), ["first", "second"], "on a later connection");
    }
}

#[test]
fn subscriber_gets_pubrel_for_the_identifiers_that_it_holds() {
    for (from, to) in MOVES {
        let mut source = Testbed::new(from);
        let (logger, sensor) = (source.connect("logger", false), source.connect("sensor", false));
        source.subscribe(logger, "a");
        let [received, completed, unanswered] = ["received", "completed", "unanswered"].map(|text| {
            send_publish(&mut source, sensor, "a", text, false);
            release(&mut source, sensor);
            source.next_publish(logger).id.expect("QoS 2").get()
        });
        source.send(logger, Packet::PubRec(ack(received)));
        source.send(logger, Packet::PubRec(ack(completed)));
        while source.next(logger).is_some() {}
        source.send(logger, Packet::PubComp(ack(completed)));
        source.drop_connection(logger);

        // A second backup and restore, before the client reconnects, must keep the open QoS 2 exchanges too.
        let mut target = source.restored_on(to).restored_on(to);
        // The first connection fails before the client has answered.
        let logger = target.connect("logger", true);
        target.drop_connection(logger);
        let logger = target.connect("logger", true);
        assert_eq!(target.next(logger), Some(Packet::PubRel(ack(received))), "{from:?} to {to:?}");
        target.send(logger, Packet::PubComp(ack(received)));
        if from.shards != to.shards {
            assert_eq!(target.next(logger), Some(Packet::PubRel(ack(unanswered))));
            target.send(logger, Packet::PubComp(ack(unanswered)));
        }
        let publish = target.next_publish(logger);
        let again = publish.id.expect("QoS 2").get();
        assert_eq!(payload(&publish), "unanswered");
        assert!(from.shards != to.shards || (again == unanswered && publish.dup), "the identifier is kept");
        target.send(logger, Packet::PubRec(ack(again)));
        assert!(target.drain(logger).is_empty());
        target.drop_connection(logger);
        let logger = target.connect("logger", true);
        assert_eq!(target.next(logger), None, "all exchanges are complete");
        target.check();
    }
}
