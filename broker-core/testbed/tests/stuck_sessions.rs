//! A subscriber that closes its connection on one message: the report, and skipping that message.

use broker_core::internal::admin::browse::{NodeBrowser, QueuedMessageId};
use broker_core::internal::admin::{AdminCommand, AdminOutcome};
use quorate_testbed::prelude::*;
use std::collections::BTreeSet;

const POISON: &str = "poison";
const READINGS: usize = 24;

/// Queues readings in all shards for the absent logger, and the poison message among them.
fn with_backlog(shape: ClusterSize, filter: &str, qos: QoS) -> Testbed {
    let mut bed = Testbed::new(shape);
    bed.add_absent_subscriber("logger", filter);
    let sensor = bed.connect_at(1, clean("sensor"));
    for number in 0..=READINGS {
        let text = if number == 3 { POISON.to_owned() } else { format!("{number:0100}") };
        let reading = message(&format!("room-{number}/heat"), &text);
        bed.publish_with(sensor, reading, qos);
    }
    bed
}

/// Runs the logger, which closes on the poison message, and returns the readings that it has stored.
fn run_logger(bed: &mut Testbed, resubscribes: bool) -> Vec<String> {
    let (conn, mut stored) = (bed.connect("logger", true), Vec::new());
    if resubscribes {
        bed.send(conn, subscribe("#", QOS1));
    }
    while let Some(packet) = bed.next(conn) {
        match packet {
            Packet::Publish(publish) if payload(&publish) == POISON => break,
            Packet::Publish(publish) => {
                bed.send_together(acknowledgement(&publish).map(|ack| (conn, ack)));
                stored.push(payload(&publish));
            }
            Packet::PubRel(release) => bed.send(conn, Packet::PubComp(ack(release.id.get()))),
            _ => {}
        }
    }
    bed.drop_connection(conn);
    bed.advance(TICK);
    stored
}

/// The messages at which connections have ended, with the number of those connections.
fn stuck(bed: &Testbed) -> Vec<(QueuedMessageId, u32, Option<bytes::Bytes>)> {
    let mut all = Vec::new();
    for (_, node) in bed.nodes() {
        let browser = NodeBrowser::of(node, bed.now).expect("a node can be browsed");
        all.extend(
            browser.stuck_messages().map(|it| (it.id, it.closes, it.message.map(|it| it.payload.clone()))),
        );
    }
    all
}

#[test]
fn the_message_is_found_at_any_node_and_skipped_without_losing_the_others() {
    for shape in [SINGLE, THREE] {
        for (filter, qos) in [("#", QOS1), ("#", QOS2), ("$share/store/#", QOS1)] {
            let mut bed = with_backlog(shape, filter, qos);
            let mut stored = BTreeSet::from_iter(run_logger(&mut bed, false));
            assert_eq!(stuck(&bed), [], "one close proves nothing");
            (0..2).for_each(|_| stored.extend(run_logger(&mut bed, false)));
            bed.restart();
            stuck(&bed);
            bed.advance(Duration::from_secs(1));
            let [(id, 2, Some(payload))] = &stuck(&bed)[..] else { panic!("{:?}", stuck(&bed)) };
            assert_eq!(payload, POISON);
            assert_eq!(bed.execute(AdminCommand::SkipMessage(*id)), Ok(AdminOutcome::Skipped));
            stored.extend(run_logger(&mut bed, false));
            assert_eq!((stored.len(), stuck(&bed)), (READINGS, Vec::new()), "{shape:?} {filter} {qos:?}");
            bed.check();
        }
    }
}

#[test]
fn a_message_that_is_skipped_during_a_connection_leaves_when_that_ends() {
    for shape in [SINGLE, THREE] {
        let mut bed = with_backlog(shape, "#", QOS1);
        let mut stored = BTreeSet::from_iter((0..2).flat_map(|_| run_logger(&mut bed, false)));
        let (hung, (id, ..)) = (bed.connect("logger", true), stuck(&bed).remove(0));
        bed.execute(AdminCommand::SkipMessage(id)).expect("the shard is available");
        assert!(bed.is_open(hung) && stuck(&bed).len() == 1);
        stored.extend(run_logger(&mut bed, false));
        assert_eq!((stored.len(), stuck(&bed)), (READINGS, Vec::new()));
    }
}

#[test]
fn the_message_is_found_although_a_reset_loses_the_acknowledgements_before_it() {
    for shape in [SINGLE, THREE] {
        let mut bed = with_backlog(shape, "#", QOS1);
        let is_poison = |packet: &Packet| matches!(packet, Packet::Publish(it) if payload(it) == POISON);
        for _ in 0..12 {
            let conn = bed.connect("logger", true);
            while !bed.inbox(conn).iter().any(is_poison) {
                let publish = bed.next_publish(conn);
                bed.send_together(acknowledgement(&publish).map(|ack| (conn, ack)));
            }
            bed.drop_connection(conn);
            bed.advance(TICK);
        }
        let worst = stuck(&bed).into_iter().max_by_key(|(_, closes, _)| *closes);
        assert_eq!(worst.and_then(|(.., payload)| payload), Some(POISON.into()));
    }
}

#[test]
fn a_client_that_acknowledges_in_batches_gets_its_window_back() {
    let mut bed = with_backlog(SINGLE, "#", QOS1);
    for _ in 0..2 {
        let conn = bed.connect("logger", true);
        bed.drop_connection(conn);
    }
    let conn = bed.connect("logger", true);
    assert_eq!(bed.inbox(conn).len(), 1);
    bed.advance(Duration::from_secs(2));
    assert_eq!(bed.inbox(conn).len(), READINGS + 1);
}

#[test]
fn all_queued_copies_of_a_retained_message_are_skipped_together() {
    let mut bed = Testbed::new(SINGLE);
    let sensor = bed.connect_at(1, clean("sensor"));
    bed.publish(sensor, retained("pump", POISON));
    bed.add_absent_subscriber("logger", "#");
    (0..3).for_each(|_| assert_eq!(run_logger(&mut bed, true), [""; 0]));
    bed.publish(sensor, message("heat", "21"));
    let (id, ..) = stuck(&bed).remove(0);
    bed.execute(AdminCommand::SkipMessage(id)).expect("the shard is available");
    assert_eq!(run_logger(&mut bed, false), ["21"]);
}

#[test]
fn the_report_ends_when_the_client_accepts_the_message() {
    let mut bed = with_backlog(THREE, "#", QOS1);
    (0..3).for_each(|_| drop(run_logger(&mut bed, false)));
    assert_eq!(stuck(&bed).len(), 1);
    assert!(bed.payloads_of("logger").contains(&POISON.to_owned()));
    assert_eq!(stuck(&bed), []);
}
