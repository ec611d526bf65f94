//! Which dropped messages a node counts for the alert `messages_dropped`.

use broker_core::internal::admin::AdminCommand;
use broker_core::view::health::DropCause;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

const GROUP: &str = "$share/store/lab/#";

/// The drops of all nodes, by cause and by the client that they name.
fn drops(bed: &Testbed) -> Vec<((DropCause, String), u64)> {
    let mut sums = BTreeMap::new();
    for node in bed.running() {
        for (cause, drops) in bed.health(node).drops() {
            let client = drops.last_client.as_deref().unwrap_or_default().to_owned();
            *sums.entry((cause, client)).or_default() += drops.count;
        }
    }
    sums.into_iter().collect()
}

/// Publishes enough to move a queue to disk.
fn publish_readings(bed: &mut Testbed) {
    let sensor = bed.connect_at(1, clean("sensor"));
    (0..60).for_each(|number| bed.publish(sensor, message(&format!("lab/{number}"), &"x".repeat(100))));
}

#[test]
fn the_queue_of_a_session_or_a_group_counts_however_it_ends() {
    let endings: [fn(&mut Testbed); 3] = [
        |bed| bed.advance(Duration::from_secs(70)),
        |bed| _ = bed.connect_at(1, clean("logger")),
        |bed| _ = bed.execute(AdminCommand::DeleteSession { client_id: "logger".into() }).expect("it exists"),
    ];
    let queues = [("lab/#", DropCause::SessionEnded, "logger"), (GROUP, DropCause::GroupEnded, GROUP)];
    for shape in [SINGLE, THREE] {
        for (end, (filter, cause, name)) in endings.iter().flat_map(|end| queues.map(|queue| (end, queue))) {
            let mut bed = Testbed::new(shape);
            let logger = bed.subscriber_at(1, durable_for("logger", 60), filter);
            bed.drop_connection(logger);
            publish_readings(&mut bed);
            assert_eq!(drops(&bed), []);
            end(&mut bed);
            bed.advance(Duration::from_secs(2));
            assert_eq!(drops(&bed), [((cause, name.to_owned()), 60)]);
        }
    }
}

#[test]
fn qos_2_in_flight_to_a_member_that_ends_counts() {
    let mut bed = Testbed::new(THREE);
    bed.add_absent_subscriber("spare", GROUP);
    let (worker, sensor) = (bed.connect_at(1, clean("worker")), bed.connect_at(2, clean("sensor")));
    bed.subscribe(worker, GROUP);
    bed.publish_qos2(sensor, message("lab/a", "1"));
    assert!(matches!(bed.next(worker), Some(Packet::Publish(_))));
    bed.drop_connection(worker);
    assert_eq!(drops(&bed), [((DropCause::SessionEnded, "worker".to_owned()), 1)]);
}

#[test]
fn a_message_that_is_too_large_counts_if_it_was_acknowledged_and_so_does_a_retained_one() {
    let mut bed = Testbed::with(SINGLE, |config| config.limits.retained_messages_max = 1);
    let small = with_packet_size_max(200, durable("display"));
    let (display, camera) = (bed.connect_at(1, small), bed.connect_at(1, clean("camera")));
    bed.subscribe(display, "lab/#");
    bed.send(camera, publish("lab/image", &"x".repeat(300), QoS::AtMostOnce, 0));
    bed.publish(camera, retained("lab/image", &"x".repeat(300)));
    let pump = bed.connect_at(1, with_will(Will { retain: true, ..will("state", "off", 0) }, clean("pump")));
    bed.drop_connection(pump);
    let expected = [(DropCause::PacketTooLarge, "display"), (DropCause::RetainedFull, "")];
    assert_eq!(drops(&bed), expected.map(|(cause, client)| ((cause, client.to_owned()), 1)));
}

#[test]
fn clean_sessions_and_expired_messages_do_not_count() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        bed.add_absent_subscriber("valve", "commands/#");
        let [viewer, worker] = ["viewer", "worker"].map(|name| bed.connect_at(1, clean(name)));
        bed.subscribe(viewer, "lab/#");
        bed.subscribe(worker, GROUP);
        publish_readings(&mut bed);
        assert_eq!(bed.drain(worker).len(), 60);
        bed.publish(worker, expiring("commands/open", "1", 5));
        [viewer, worker].into_iter().for_each(|conn| bed.drop_connection(conn));
        bed.advance(Duration::from_secs(30));
        assert_eq!(bed.payloads_of("valve"), [""; 0]);
        assert_eq!(drops(&bed), []);
    }
}
