//! Subscriptions that match more retained messages than one batch.

use broker_core::event::DropReason;
use broker_core::internal::markers::{Threshold, ThresholdGuard, lower_thresholds};
use broker_core::internal::shard::ShardState;
use broker_core::{Federation, RoutingPolicy};
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

const ONE_SHARD: ClusterSize = ClusterSize::cluster(3, 1, 3);
const BATCH: usize = 4;
const TOPICS: usize = 40;
const SESSIONS: [fn(&str) -> Connect; 2] = [clean, durable];

/// The payloads of each topic, in the order of their arrival.
type PayloadsByTopic = BTreeMap<String, Vec<String>>;

fn small_batches() -> ThresholdGuard {
    lower_thresholds(|threshold| (threshold == Threshold::RetainedBatchMessages).then_some(BATCH as u32))
}

fn topic(number: usize) -> String {
    format!("lab/{number:02}")
}

/// Retains "old" on each topic, and returns the publisher.
fn retain_all(bed: &mut Testbed) -> ConnId {
    let sensor = bed.connect_at(1, clean("sensor"));
    (0..TOPICS).for_each(|number| bed.publish(sensor, retained(&topic(number), "old")));
    sensor
}

/// A subscriber that gets one message, and no more until the test acknowledges it.
fn slow_subscriber(bed: &mut Testbed, node: u32, connect: Connect) -> ConnId {
    bed.subscriber_at(node, with_receive_max(1, connect), "lab/#")
}

fn histories(bed: &mut Testbed, conn: ConnId) -> PayloadsByTopic {
    let mut histories = PayloadsByTopic::new();
    for publish in bed.drain(conn) {
        assert_eq!(publish.retain, payload(&publish).starts_with("old"));
        histories.entry(publish.topic.to_string()).or_default().push(payload(&publish));
    }
    histories
}

/// Each topic's retained message, followed by the `later` messages.
fn old_then(later: &[Publish]) -> PayloadsByTopic {
    let mut histories: PayloadsByTopic =
        (0..TOPICS).map(|number| (topic(number), vec!["old".to_owned()])).collect();
    for publish in later {
        histories.entry(publish.topic.to_string()).or_default().push(payload(publish));
    }
    histories
}

#[track_caller]
fn assert_no_cursors(bed: &mut Testbed) {
    bed.advance(Duration::from_secs(1));
    bed.check();
    for (_, node) in bed.nodes() {
        assert!(node.shard_states().iter().all(|state| state.retained_readers() == 0));
    }
}

#[test]
fn slow_subscriber_holds_one_batch_and_unsubscribing_cancels_the_rest() {
    let _lowered = small_batches();
    for (shape, session) in
        [SINGLE, ONE_SHARD].into_iter().flat_map(|it| SESSIONS.map(|session| (it, session)))
    {
        let mut bed = Testbed::new(shape);
        let sensor = retain_all(&mut bed);
        let panel = slow_subscriber(&mut bed, 1, session("panel"));
        bed.advance(Duration::from_secs(3));
        let first = bed.next_publish(panel);
        bed.send(panel, unsubscribe("lab/#"));
        assert!(matches!(bed.next(panel), Some(Packet::UnsubAck(_))));
        bed.send_together(acknowledgement(&first).map(|ack| (panel, ack)));
        assert_eq!(bed.drain(panel).len(), BATCH - 1, "{shape:?}");
        assert_no_cursors(&mut bed);
        bed.subscribe(panel, "door");
        bed.send(sensor, publish("door", "open", QOS0, 1));
        assert_eq!(bed.drain_payloads(panel), ["open"]);
    }
}

#[test]
fn retained_message_precedes_the_later_messages_of_its_topic() {
    let _lowered = small_batches();
    for (shape, qos) in [(SINGLE, QOS0), (SINGLE, QOS1), (THREE, QOS0), (THREE, QOS1)] {
        for session in SESSIONS {
            let mut bed = Testbed::new(shape);
            let sensor = retain_all(&mut bed);
            let panels = ["a", "b"].map(|name| slow_subscriber(&mut bed, 1, session(name)));
            let later = [
                message(&topic(39), "live"),
                message(&topic(39), "again"),
                retained(&topic(38), "new"),
                retained(&topic(37), ""),
                retained(&topic(0), "new"),
                retained(&topic(99), "first"),
            ];
            later.iter().for_each(|publish| bed.send(sensor, with_qos(publish.clone(), qos, 1)));
            for panel in panels {
                assert_eq!(histories(&mut bed, panel), old_then(&later), "{shape:?} {qos:?}");
            }
            assert_no_cursors(&mut bed);
        }
    }
}

#[test]
fn message_that_was_sent_early_still_reaches_a_later_subscriber() {
    let _lowered = small_batches();
    for session in SESSIONS {
        let mut bed = Testbed::new(SINGLE);
        let sensor = retain_all(&mut bed);
        slow_subscriber(&mut bed, 1, session("early"));
        bed.publish(sensor, message(&topic(39), "live"));
        let late = slow_subscriber(&mut bed, 1, session("late"));
        assert_eq!(histories(&mut bed, late), old_then(&[]));
    }
}

#[test]
fn socket_paces_a_subscriber_with_qos0() {
    let _lowered = small_batches();
    for shape in [SINGLE, ONE_SHARD] {
        for session in SESSIONS {
            let mut bed = Testbed::new(shape);
            let (sensor, large) = (bed.connect_at(1, clean("sensor")), "old".repeat(6_000));
            (0..3 * BATCH).for_each(|number| bed.publish(sensor, retained(&topic(number), &large)));
            let panel = bed.connect_at(1, session("panel"));
            bed.stall_sockets();
            bed.send(panel, subscribe("lab/#", QOS0));
            assert_eq!(bed.drain(panel).len(), BATCH, "{shape:?}");
            bed.send(sensor, publish(&topic(9), "first", QOS0, 1));
            bed.publish(sensor, message(&topic(9), "second"));
            bed.resume_sockets();
            let rest = histories(&mut bed, panel);
            assert_eq!(rest.len(), 2 * BATCH);
            assert!(rest[&topic(9)] == [&large, "first", "second"], "{shape:?}");
        }
    }
}

#[test]
fn cursor_survives_a_failover() {
    let _lowered = small_batches();
    let mut bed = Testbed::new(ONE_SHARD);
    retain_all(&mut bed);
    let leader = bed.leaders(1)[0];
    let panels = [clean("a"), durable("b")].map(|connect| slow_subscriber(&mut bed, leader % 3 + 1, connect));
    bed.kill(leader);
    bed.advance(Duration::from_secs(3));
    for panel in panels {
        assert_eq!(histories(&mut bed, panel), old_then(&[]));
    }
    assert_no_cursors(&mut bed);
}

/// Leaves the session "panel" disconnected, with an open cursor and one live message.
fn interrupt_cursor(bed: &mut Testbed) {
    let sensor = retain_all(bed);
    let panel = slow_subscriber(bed, 1, durable("panel"));
    bed.drop_connection(panel);
    bed.publish(sensor, message(&topic(39), "queued"));
}

#[test]
fn cursor_survives_a_snapshot_and_holds_back_qos0_on_the_next_connection() {
    let _lowered = small_batches();
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        interrupt_cursor(&mut bed);
        if shape == SINGLE {
            let state = bed.node(1).shard_states()[0];
            let restored = ShardState::restore_standalone(&state.snapshot()).expect("a valid snapshot");
            assert_eq!(restored.retained_readers(), 1);
            assert!(state.first_difference(&restored).is_none());
        }
        bed.restart();
        let (panel, sensor) =
            (bed.connect_with(with_receive_max(1, durable("panel"))), bed.connect("x", false));
        bed.send(sensor, publish(&topic(38), "live", QOS0, 1));
        let later = [message(&topic(39), "queued"), message(&topic(38), "live")];
        assert_eq!(histories(&mut bed, panel), old_then(&later), "{shape:?}");
        assert_no_cursors(&mut bed);
    }
}

#[test]
fn backup_includes_the_rest_of_a_cursor() {
    let _lowered = small_batches();
    for (from, to) in [(SINGLE, SINGLE), (SINGLE, THREE), (THREE, SINGLE)] {
        let (mut source, mut target) = (Testbed::new(from), Testbed::new(to));
        interrupt_cursor(&mut source);
        target.restore(&source.backup()).expect("restored");
        let panel = target.connect("panel", true);
        assert_eq!(histories(&mut target, panel), old_then(&[message(&topic(39), "queued")]));
    }
}

#[test]
fn migration_includes_the_rest_of_a_cursor() {
    let _lowered = small_batches();
    let federation = Some(Federation { policy: RoutingPolicy::Routes, ..Federation::default() });
    let mut bed = Testbed::with(THREE, |config| config.federation = federation);
    interrupt_cursor(&mut bed);
    let panel = bed.connect_at(2, durable("panel"));
    assert_eq!(histories(&mut bed, panel), old_then(&[message(&topic(39), "queued")]));
    assert_no_cursors(&mut bed);
}

#[test]
fn cursors_end_with_their_connection_session_or_gateway() {
    let _lowered = small_batches();
    let mut bed = Testbed::new(ONE_SHARD);
    retain_all(&mut bed);
    let closed = slow_subscriber(&mut bed, 1, clean("closed"));
    slow_subscriber(&mut bed, 1, durable("replaced"));
    slow_subscriber(&mut bed, 2, clean("lost"));
    assert_eq!(bed.node(bed.leaders(1)[0]).shard_states()[0].retained_readers(), 3);
    bed.drop_connection(closed);
    bed.connect_at(1, clean("replaced"));
    bed.kill(2);
    bed.advance(Duration::from_secs(15));
    assert_no_cursors(&mut bed);
}

#[test]
fn repeated_subscription_keeps_two_cursors() {
    let _lowered = small_batches();
    for shape in [SINGLE, ONE_SHARD] {
        for session in SESSIONS {
            let mut bed = Testbed::new(shape);
            retain_all(&mut bed);
            let panel = slow_subscriber(&mut bed, 1, session("panel"));
            (0..5).for_each(|_| bed.send(panel, subscribe("lab/#", QOS2)));
            assert_eq!(histories(&mut bed, panel)[&topic(39)], ["old", "old"], "{shape:?}");
            assert_no_cursors(&mut bed);
        }
    }
}

#[test]
fn message_that_expires_ahead_of_a_cursor_is_recorded_as_dropped() {
    let _lowered = small_batches();
    for session in SESSIONS {
        let mut bed = Testbed::new(SINGLE);
        let sensor = retain_all(&mut bed);
        bed.publish(sensor, Publish { retain: true, ..expiring(&topic(99), "old", 2) });
        let panel = slow_subscriber(&mut bed, 1, session("panel"));
        bed.advance(Duration::from_secs(3));
        assert_eq!(histories(&mut bed, panel), old_then(&[]));
        assert_eq!(
            bed.count_events(|it| matches!(it, Event::Dropped { reason: DropReason::Expired, .. })),
            1
        );
    }
}

#[test]
fn one_turn_sends_one_batch_to_a_fast_subscriber() {
    let _lowered = small_batches();
    let mut bed = Testbed::new(SINGLE);
    retain_all(&mut bed);
    let panel = bed.connect_with(clean("panel"));
    // Without reports of sent bytes, each input is exactly one turn.
    bed.stall_sockets();
    bed.write(panel, &[subscribe("lab/#", QOS0)]);
    for batches in 1..=TOPICS / BATCH {
        assert_eq!(bed.inbox(panel).len(), 1 + batches * BATCH, "the SUBACK and the messages");
        bed.input(1, broker_core::Input::Wake);
    }
}
