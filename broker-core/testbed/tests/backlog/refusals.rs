//! By default, a publish is not acknowledged if all who want it must drop it.

use super::{LIMIT, WAIT, publish_readings, readings, with_logger, with_logger_at};
use broker_core::FeatureLevel;
use broker_core::internal::admin::{AdminCommand, AdminError};
use broker_core::internal::backlog::Overflow;
use broker_core::internal::message::Message;
use quorate_testbed::prelude::*;

const LOW_SPACE: u64 = 1 << 29;
const AMPLE_SPACE: u64 = 1 << 32;
const GROUP: &str = "$share/workers/jobs/#";

/// Starts nodes whose only subscriber, "logger", has a full queue.
fn with_full_logger(shape: ClusterSize) -> (Testbed, ConnId) {
    let (mut bed, sensor) = with_logger(shape, Overflow::default());
    bed.set_free_space(LOW_SPACE);
    publish_readings(&mut bed, sensor, 0..LIMIT);
    (bed, sensor)
}

fn refusals_by(bed: &Testbed, name: &str) -> usize {
    bed.count_events(|event| matches!(event, Event::PublishRefused { queue } if queue == name))
}

#[test]
fn the_only_subscriber_gets_every_acknowledged_message() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = with_full_logger(shape);
        let sensor = bed.connect_with(clean("new"));
        assert_eq!(bed.try_publish(sensor, message("lab/heat", "excess")), Some(ReasonCode::QuotaExceeded));
        let old = bed.connect_with(v3(clean("old")));
        assert_eq!(bed.try_publish(old, message("lab/heat", "excess")), None);
        bed.advance(WAIT);
        assert!(!bed.is_open(old));
        assert_eq!(refusals_by(&bed, "logger"), 2);
        assert!(!bed.has_event(|event| matches!(event, Event::Dropped { .. })));

        bed.set_free_space(AMPLE_SPACE);
        publish_readings(&mut bed, sensor, LIMIT..LIMIT + 1);
        bed.check();
        assert_eq!(bed.resume("logger"), readings(0..LIMIT + 1));
    }
}

#[test]
fn a_full_queue_misses_a_message_that_another_subscriber_takes() {
    let takers = [
        (clean("taker"), "lab/#", QOS1),
        (durable("taker"), "lab/#", QOS0),
        (durable("taker"), "lab/#", QOS1),
        (clean("taker"), "$share/viewers/lab/#", QOS1),
    ];
    for shape in [SINGLE, THREE] {
        for (connect, filter, qos) in takers.clone() {
            let (mut bed, sensor) = with_full_logger(shape);
            let has_queue = !connect.clean_start && qos == QOS1;
            let taker = bed.connect_with(connect);
            bed.subscribe_expecting_nothing(taker, filter, qos);
            assert_eq!(bed.try_publish(sensor, message("lab/heat", "taken")), Some(ReasonCode::Success));
            assert_eq!(bed.drain_payloads(taker), ["taken"]);

            bed.drop_connection(taker);
            bed.advance(WAIT);
            let expected = if has_queue { ReasonCode::Success } else { ReasonCode::QuotaExceeded };
            assert_eq!(
                bed.try_publish(sensor, message("lab/heat", "later")),
                Some(expected),
                "{filter} {qos:?}"
            );
        }
    }
}

#[test]
fn on_a_single_node_a_clean_subscriber_with_a_full_queue_takes_nothing() {
    let (mut bed, sensor) = with_full_logger(SINGLE);
    let viewer = bed.subscriber(with_receive_max(1, clean("viewer")), "lab/#");
    let is_taken =
        |_: &usize| bed.try_publish(sensor, message("lab/heat", "new")) == Some(ReasonCode::Success);
    let taken = (0..2 * LIMIT).take_while(is_taken).count();
    assert_eq!((taken, bed.drain(viewer).len()), (LIMIT + 1, LIMIT + 1));
}

#[test]
fn a_refused_clean_publisher_completes_its_accepted_qos2_publishes() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::default());
        bed.set_free_space(LOW_SPACE);
        publish_readings(&mut bed, sensor, 1..LIMIT);
        let old = bed.connect_with(v3(clean("old")));
        bed.write(old, &[publish("lab/heat", "last", QOS2, 1), publish("lab/heat", "excess", QOS2, 2)]);
        assert_eq!(bed.next(old), Some(Packet::PubRec(ack(1))));
        bed.send(old, Packet::PubRel(ack(1)));
        assert_eq!(bed.next(old), Some(Packet::PubComp(ack(1))));
        bed.advance(WAIT);
        assert_eq!((bed.next(old), bed.is_open(old)), (None, false));
    }
}

#[test]
fn qos0_and_wills_are_never_refused() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = with_full_logger(shape);
        let pump = bed.connect_with(with_will(will("lab/heat", "off", 0), v3(clean("pump"))));
        bed.send(pump, retain("lab/heat", "warm", QOS0, 0));
        assert!(bed.is_open(pump));
        bed.drop_connection(pump);
        bed.advance(WAIT);
        assert!(bed.has_event(|event| matches!(event, Event::WillSent { .. })));
        assert_eq!(refusals_by(&bed, "logger"), 0);
    }
}

#[test]
fn a_refusal_does_not_publish_the_will_of_a_client_that_has_sent_disconnect() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = with_full_logger(shape);
        let pump = bed.connect_with(with_will(will("state", "off", 0), v3(clean("pump"))));
        bed.write(pump, &[publish("lab/heat", "excess", QOS1, 1), disconnect()]);
        bed.advance(WAIT);
        assert_eq!((refusals_by(&bed, "logger"), bed.next(pump), bed.is_open(pump)), (1, None, false));
        assert!(!bed.has_event(|event| matches!(event, Event::WillSent { .. })));
    }
}

#[test]
fn only_a_group_with_a_durable_member_refuses() {
    for shape in [SINGLE, THREE] {
        for (connect, refusals) in [(clean("worker"), 0), (durable("worker"), 1)] {
            let (mut bed, sensor) = with_logger(shape, Overflow::default());
            bed.set_free_space(LOW_SPACE);
            bed.subscriber(with_receive_max(1, connect), GROUP);
            let is_refused =
                |_: &usize| bed.try_publish(sensor, message("jobs/a", "job")) != Some(ReasonCode::Success);
            assert_eq!((0..2 * LIMIT).find(is_refused).is_some(), refusals > 0);
            assert_eq!(refusals_by(&bed, GROUP), refusals);
            bed.check();
        }
    }
}

#[test]
fn a_durable_publisher_reconnects_before_a_later_message_can_overtake_a_refused_one() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = with_full_logger(shape);
        let sensor = bed.connect_with(durable("durable sensor"));
        assert_eq!(bed.try_publish(sensor, message("lab/heat", "first")), Some(ReasonCode::QuotaExceeded));
        bed.set_free_space(AMPLE_SPACE);
        assert_eq!(bed.try_publish(sensor, message("lab/heat", "second")), None);
        assert!(!bed.is_open(sensor));

        let sensor = bed.connect("durable sensor", true);
        for payload in ["first", "second"] {
            bed.publish(sensor, message("lab/heat", payload));
        }
        assert_eq!(bed.resume("logger")[LIMIT..], ["first", "second"]);
    }
}

#[test]
fn an_administrator_is_told_of_the_refusal() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = with_full_logger(shape);
        let message = Message { publisher: "operator".into(), ..stored_message("lab/heat", "excess", QOS1) };
        assert_eq!(bed.execute(AdminCommand::Publish(message)), Err(AdminError::QueueFull));
    }
}

#[test]
fn a_cluster_with_older_members_still_drops() {
    let (mut bed, sensor) = with_logger_at(FeatureLevel::new(6), THREE, Overflow::default());
    bed.set_free_space(LOW_SPACE);
    publish_readings(&mut bed, sensor, 0..LIMIT + 1);
    assert_eq!(bed.resume("logger"), readings(0..LIMIT));
}

#[test]
fn a_retained_publish_beyond_the_limits_is_delivered_unless_it_is_refused() {
    for shape in [SINGLE, ClusterSize::cluster(3, 1, 3)] {
        let mut bed = Testbed::with(shape, |config| config.limits.retained_messages_max = 1);
        bed.add_absent_subscriber("logger", "lab/#");
        let (new, old) = (bed.connect_with(clean("new")), bed.connect_with(v3(clean("old"))));
        let viewer = bed.connect_with(clean("viewer"));
        bed.publish(new, retained("other", "fills the store"));
        bed.subscribe(viewer, "lab/#");

        assert_eq!(bed.try_publish(new, retained("lab/a", "refused")), Some(ReasonCode::QuotaExceeded));
        bed.publish(old, retained("lab/a", "acknowledged"));
        bed.send(new, retain("lab/a", "QoS 0", QOS0, 0));
        assert_eq!(bed.drain_payloads(viewer), ["acknowledged", "QoS 0"]);
        assert_eq!(bed.resume("logger"), ["acknowledged"]);

        let late = bed.subscriber(clean("late"), "lab/#");
        assert_eq!(bed.drain(late), []);
    }
}
