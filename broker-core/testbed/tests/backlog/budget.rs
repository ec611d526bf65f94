//! The queues of a node share one disk budget and one memory budget.

use super::{LIMIT, WAIT, spread, with_logger};
use broker_core::internal::backlog::Overflow;
use quorate_testbed::prelude::*;

/// The free disk space below which the queue limits apply in a testbed.
const MARGIN: u64 = 1 << 30;
const BYTES_MAX: u64 = 64_000;

/// Starts nodes whose queues hold about 64 test messages, and returns them with a publisher's connection.
fn with_viewers(shape: ClusterSize, viewers: &[&str]) -> (Testbed, ConnId) {
    let mut bed = Testbed::with(shape, |config| config.limits.queue_bytes_max = BYTES_MAX);
    viewers.iter().for_each(|viewer| bed.add_absent_subscriber(viewer, &format!("{viewer}/#")));
    let camera = bed.connect("camera", false);
    (bed, camera)
}

fn send_images(bed: &mut Testbed, camera: ConnId, viewer: &str, count: usize) {
    (0..count)
        .for_each(|number| bed.publish(camera, message(&format!("{viewer}/{number}"), &"x".repeat(1_000))));
}

#[test]
fn connected_client_that_acknowledges_nothing_is_full_across_shards() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        let mut logger = bed.connect("logger", true);
        spread(&mut bed, sensor, LIMIT);
        bed.set_free_space(MARGIN / 2);
        spread(&mut bed, sensor, 10);
        // Reconnecting does not let the client's queue grow beyond its limit either.
        bed.drop_connection(logger);
        logger = bed.connect("logger", true);
        spread(&mut bed, sensor, 10);
        assert_eq!(bed.drain(logger).len(), LIMIT, "{shape:?}");
        spread(&mut bed, sensor, 10);
        bed.drop_connection(logger);
        assert_eq!(bed.resume("logger").len(), 10);
    }
}

#[test]
fn queues_below_their_limit_stop_growing_in_the_order_of_their_size() {
    for shape in [SINGLE, THREE] {
        let sizes = [("large", 50), ("medium", 10), ("modest", 8), ("small", 0)];
        let (mut bed, camera) = with_viewers(shape, &sizes.map(|(viewer, _)| viewer));
        sizes.iter().for_each(|(viewer, count)| send_images(&mut bed, camera, viewer, *count));
        // As free space falls, the size at which a queue stops growing is first above all queues, then about
        // 15 messages, then about 4.
        for free_bytes in [2 * MARGIN, MARGIN / 2, MARGIN / 4] {
            bed.set_free_space(free_bytes);
            sizes.iter().for_each(|(viewer, _)| send_images(&mut bed, camera, viewer, 1));
        }
        bed.check();
        bed.set_free_space(4 * MARGIN);
        assert_eq!(sizes.map(|(viewer, _)| bed.payloads_of(viewer).len()), [51, 12, 10, 3], "{shape:?}");
    }
}

#[test]
fn queues_that_together_are_below_one_limit_lose_nothing_on_a_small_disk() {
    for shape in [SINGLE, THREE] {
        let (mut bed, camera) = with_viewers(shape, &["viewer"]);
        send_images(&mut bed, camera, "viewer", 40);
        bed.set_free_space(MARGIN / 16);
        send_images(&mut bed, camera, "viewer", 5);
        assert_eq!(bed.payloads_of("viewer").len(), 45);
    }
}

#[test]
fn every_node_names_the_largest_queue_before_any_message_is_dropped() {
    for shape in [SINGLE, THREE] {
        let (mut bed, camera) = with_viewers(shape, &["archive", "viewer"]);
        send_images(&mut bed, camera, "archive", 70);
        send_images(&mut bed, camera, "viewer", 30);
        for (headroom, percents) in [(MARGIN, 0..1), (100_000, 45..55), (15_000, 81..95)] {
            bed.set_free_space(MARGIN + headroom);
            bed.advance(WAIT);
            for node in shape.nodes() {
                let usage = bed.health(node).backlog.expect("the health report includes the backlog");
                let largest = usage.largest_queue.as_ref().expect("the largest queue is reported");
                assert_eq!((&*largest.client, largest.messages), ("archive", 70));
                assert!(percents.contains(&usage.percent), "{usage:?}");
            }
        }
        send_images(&mut bed, camera, "archive", 1);
        assert_eq!(bed.payloads_of("archive").len(), 71);
    }
}

#[test]
fn memory_budget_warns_then_stops_the_longest_queue_until_it_is_drained() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| {
            (config.limits.queue_messages_max, config.memory_budget_bytes) = (20, 100_000);
        });
        bed.add_absent_subscriber("forgotten", "forgotten/#");
        bed.add_absent_subscriber("viewer", "viewer/#");
        let (camera, mut warned_at) = (bed.connect("camera", false), None);
        for round in 1..=20 {
            send_images(&mut bed, camera, "forgotten", 10);
            bed.advance(WAIT);
            let usage = bed.health(1).backlog.expect("the health report includes the backlog");
            assert!(usage.memory_bytes < 100_000, "{usage:?}");
            warned_at = warned_at.or((usage.percent > 80).then_some(10 * round));
        }
        send_images(&mut bed, camera, "viewer", 5);
        assert_eq!(bed.payloads_of("viewer").len(), 5, "{shape:?}");
        let kept = bed.payloads_of("forgotten").len();
        assert!((100..200).contains(&kept) && warned_at.is_some_and(|at| at < kept), "{kept}, {warned_at:?}");
        bed.advance(WAIT);
        send_images(&mut bed, camera, "forgotten", 50);
        assert_eq!(bed.payloads_of("forgotten").len(), 50, "{shape:?}");
    }
}
