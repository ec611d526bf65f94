//! Expired messages leave their queues before their turn.

use super::{LIMIT, WAIT, files, lab, logged, publish, readings};
use crate::testbed::{SINGLE, Shape, THREE, Testbed, durable, message, payload};
use broker_core::codec::Packet;
use broker_core::event::{DropReason, Event};
use broker_core::ids::ConnId;
use broker_core::internal::backlog::Overflow;

fn publish_expiring(lab: &mut Testbed, sensor: ConnId, count: usize, expiry_s: u32) {
    for _ in 0..count {
        let mut publish = message("lab/heat", "short-lived");
        publish.properties.message_expiry_s = Some(expiry_s);
        lab.publish(sensor, publish);
    }
}

fn has_dropped(lab: &Testbed, wanted: DropReason) -> bool {
    lab.events.iter().any(|event| {
        matches!(event, Event::Dropped { reason, .. } | Event::BacklogDropped { reason, .. } if *reason == wanted)
    })
}

#[test]
fn expired_messages_count_against_no_limit() {
    for shape in [SINGLE, THREE] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        lab.set_free_space(1 << 29);
        publish(&mut lab, sensor, 0..1);
        publish_expiring(&mut lab, sensor, LIMIT - 2, 2);
        publish(&mut lab, sensor, 1..2);
        lab.advance(WAIT);
        publish(&mut lab, sensor, 2..LIMIT);
        lab.check();
        assert!(has_dropped(&lab, DropReason::Expired) && !has_dropped(&lab, DropReason::QueueFull));
        assert_eq!(logged(&mut lab), readings(0..LIMIT));
    }
}

#[test]
fn expired_messages_free_their_files_after_a_restart() {
    for shape in [SINGLE, THREE] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        publish(&mut lab, sensor, 0..1);
        // The gap is longer than the span, and reaches into the packed slots.
        publish_expiring(&mut lab, sensor, 1_400, 20);
        publish(&mut lab, sensor, 1..3);
        lab.restart();
        assert!(files(&mut lab, 1).len() > 100);
        lab.advance(5 * WAIT);
        lab.check();
        assert_eq!(files(&mut lab, 1).len(), 1, "the first reading is compacted");
        assert_eq!(logged(&mut lab), readings(0..3));
    }
}

#[test]
fn replicas_that_took_a_snapshot_expire_its_messages_after_a_failover() {
    let (mut lab, sensor) = lab(Shape(3, 1, 3), Overflow::DropNewest);
    let disk = lab.kill(1);
    lab.advance(WAIT);
    publish_expiring(&mut lab, sensor, 200, 20);
    lab.start(1, disk);
    lab.advance(WAIT);
    assert!(files(&mut lab, 1).len() > 10);
    let leader = lab.leaders(1)[0];
    lab.kill(if leader == 1 { 2 } else { leader });
    lab.advance(4 * WAIT);
    assert_eq!(files(&mut lab, 1).len(), 0);
}

#[test]
fn client_that_acknowledges_nothing_keeps_only_the_messages_that_may_have_been_sent() {
    for shape in [SINGLE, THREE] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        let mut connect = durable("logger");
        connect.properties.receive_max = 2.try_into().ok();
        let (logger, ..) = lab.connect_with(connect);
        publish_expiring(&mut lab, sensor, 200, 2);
        assert!((0..2).all(|_| matches!(lab.next(logger), Some(Packet::Publish(_)))));
        lab.advance(WAIT);
        assert!(files(&mut lab, 1).len() <= 3);
        lab.hang_up(logger);
        publish(&mut lab, sensor, 0..1);
        lab.advance(WAIT);
        let logger = lab.connect("logger", true);
        let resent: Vec<String> = lab.drain(logger).iter().map(payload).collect();
        assert_eq!(resent, ["short-lived", "short-lived", "reading 0000"]);
    }
}
