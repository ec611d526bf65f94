//! The queues of a node share one disk budget.

use super::{LIMIT, WAIT, lab, logged};
use crate::testbed::{SINGLE, Shape, THREE, Testbed, message};
use broker_core::ids::ConnId;
use broker_core::internal::backlog::Overflow;

/// The free space below which the limits apply in a testbed.
const MARGIN: u64 = 1 << 30;
const BYTES_MAX: u64 = 64_000;

/// Nodes with `queue_bytes_max` of about 64 images, and the connection of a camera.
fn studio(shape: Shape, viewers: &[&str]) -> (Testbed, ConnId) {
    let mut lab = Testbed::stopped(shape);
    lab.limits.queue_bytes_max = BYTES_MAX;
    let mut lab = lab.started();
    viewers.iter().for_each(|viewer| lab.add_absent_subscriber(viewer, &format!("{viewer}/#")));
    let camera = lab.connect("camera", false);
    (lab, camera)
}

fn send_images(lab: &mut Testbed, camera: ConnId, viewer: &str, count: usize) {
    (0..count)
        .for_each(|number| lab.publish(camera, message(&format!("{viewer}/{number}"), &"x".repeat(1_000))));
}

#[test]
fn connected_client_that_acknowledges_nothing_is_full_across_shards() {
    for shape in [SINGLE, THREE] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        let spread = |lab: &mut Testbed, count: usize| {
            (0..count).for_each(|number| lab.publish(sensor, message(&format!("lab/{number}"), "21.5")));
        };
        let mut logger = lab.connect("logger", true);
        spread(&mut lab, LIMIT);
        lab.set_free_space(MARGIN / 2);
        spread(&mut lab, 10);
        // A client that crashes in a loop gains nothing either.
        lab.hang_up(logger);
        logger = lab.connect("logger", true);
        spread(&mut lab, 10);
        assert_eq!(lab.drain(logger).len(), LIMIT, "{shape:?}");
        spread(&mut lab, 10);
        lab.hang_up(logger);
        assert_eq!(logged(&mut lab).len(), 10);
    }
}

#[test]
fn queues_below_their_limit_stop_growing_in_the_order_of_their_size() {
    for shape in [SINGLE, THREE] {
        let sizes = [("large", 50), ("medium", 10), ("modest", 8), ("small", 0)];
        let (mut lab, camera) = studio(shape, &sizes.map(|(viewer, _)| viewer));
        sizes.iter().for_each(|(viewer, count)| send_images(&mut lab, camera, viewer, *count));
        // The thresholds are above all queues, about 15 images, and about 4.
        for free_bytes in [2 * MARGIN, MARGIN / 2, MARGIN / 4] {
            lab.set_free_space(free_bytes);
            sizes.iter().for_each(|(viewer, _)| send_images(&mut lab, camera, viewer, 1));
        }
        lab.check();
        lab.set_free_space(4 * MARGIN);
        assert_eq!(sizes.map(|(viewer, _)| lab.payloads_of(viewer).len()), [51, 12, 10, 3], "{shape:?}");
    }
}

#[test]
fn queues_that_together_are_below_one_limit_lose_nothing_on_a_small_disk() {
    for shape in [SINGLE, THREE] {
        let (mut lab, camera) = studio(shape, &["viewer"]);
        send_images(&mut lab, camera, "viewer", 40);
        lab.set_free_space(MARGIN / 16);
        send_images(&mut lab, camera, "viewer", 5);
        assert_eq!(lab.payloads_of("viewer").len(), 45);
    }
}

#[test]
fn every_node_names_the_largest_queue_before_any_message_is_dropped() {
    for shape in [SINGLE, THREE] {
        let (mut lab, camera) = studio(shape, &["archive", "viewer"]);
        send_images(&mut lab, camera, "archive", 70);
        send_images(&mut lab, camera, "viewer", 30);
        for (room, percents) in [(MARGIN, 0..1), (100_000, 45..55), (15_000, 81..95)] {
            lab.set_free_space(MARGIN + room);
            lab.advance(WAIT);
            for node in 1..=shape.0.max(1) {
                let usage = lab.health(node).backlog.expect("the disk bounds the queues");
                let largest = usage.largest_queue.as_ref().expect("the backlog is not small");
                assert_eq!((&*largest.client, largest.messages), ("archive", 70));
                assert!(percents.contains(&usage.percent), "{usage:?}");
            }
        }
        send_images(&mut lab, camera, "archive", 1);
        assert_eq!(lab.payloads_of("archive").len(), 71);
    }
}
