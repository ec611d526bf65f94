//! Expired messages are removed from their queues without waiting until they are due for delivery.

use super::{LIMIT, WAIT, files, publish_readings, readings, with_logger};
use broker_core::event::DropReason;
use broker_core::internal::backlog::Overflow;
use quorate_testbed::prelude::*;

pub(super) fn publish_expiring(bed: &mut Testbed, sensor: ConnId, count: usize, expiry_s: u32) {
    (0..count).for_each(|_| bed.publish(sensor, expiring("lab/heat", "short-lived", expiry_s)));
}

fn has_dropped(bed: &Testbed, wanted: DropReason) -> bool {
    bed.has_event(|event| {
        matches!(event, Event::Dropped { reason, .. } | Event::BacklogDropped { reason, .. } if *reason == wanted)
    })
}

#[test]
fn expired_messages_count_against_no_limit() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        bed.set_free_space(1 << 29);
        publish_readings(&mut bed, sensor, 0..1);
        publish_expiring(&mut bed, sensor, LIMIT - 2, 2);
        publish_readings(&mut bed, sensor, 1..2);
        bed.advance(WAIT);
        publish_readings(&mut bed, sensor, 2..LIMIT);
        bed.check();
        assert!(has_dropped(&bed, DropReason::Expired) && !has_dropped(&bed, DropReason::QueueFull));
        assert_eq!(bed.resume("logger"), readings(0..LIMIT));
    }
}

#[test]
fn expired_messages_free_their_files_after_a_restart() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        publish_readings(&mut bed, sensor, 0..1);
        // The expired messages exceed the send window (`span`), and reach into the compactly stored (packed)
        // part of the queue.
        publish_expiring(&mut bed, sensor, 1_400, 20);
        publish_readings(&mut bed, sensor, 1..3);
        bed.restart();
        assert!(files(&mut bed, 1).len() > 100);
        bed.advance(5 * WAIT);
        bed.check();
        assert_eq!(files(&mut bed, 1).len(), 1, "compaction leaves one segment file");
        assert_eq!(bed.resume("logger"), readings(0..3));
    }
}

#[test]
fn replicas_that_took_a_snapshot_expire_its_messages_after_a_failover() {
    let (mut bed, sensor) = with_logger(ClusterSize::cluster(3, 1, 3), Overflow::DropNewest);
    bed.kill(1);
    bed.advance(WAIT);
    publish_expiring(&mut bed, sensor, 200, 20);
    bed.start(1);
    bed.advance(WAIT);
    assert!(files(&mut bed, 1).len() > 10);
    let leader = bed.leaders(1)[0];
    bed.kill(if leader == 1 { 2 } else { leader });
    bed.advance(4 * WAIT);
    assert_eq!(files(&mut bed, 1).len(), 0);
}

#[test]
fn client_that_acknowledges_nothing_keeps_only_the_messages_that_may_have_been_sent() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        let logger = bed.connect_with(with_receive_max(2, durable("logger")));
        publish_expiring(&mut bed, sensor, 200, 2);
        assert!((0..2).all(|_| matches!(bed.next(logger), Some(Packet::Publish(_)))));
        bed.advance(WAIT);
        assert!(files(&mut bed, 1).len() <= 3);
        bed.drop_connection(logger);
        publish_readings(&mut bed, sensor, 0..1);
        bed.advance(WAIT);
        assert_eq!(bed.resume("logger"), ["short-lived", "short-lived", "reading 0000"]);
    }
}
