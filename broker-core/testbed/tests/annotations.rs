//! Queued and upgraded QoS 0, and arrival times.

use crate::backlog::{files, readings};
use broker_core::codec::packet::PublishProperties;
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::admin::{AdminCommand, Message};
use broker_core::internal::annotation::{ARRIVAL_PROPERTY, MessageOptions};
use broker_core::internal::backlog::Overflow;
use broker_core::{Federation, RoutingPolicy};
use quorate_testbed::prelude::*;
use std::ops::Range;

const WAIT: Duration = Duration::from_secs(5);

fn recording(shape: ClusterSize, configure: impl FnOnce(&mut Config)) -> Testbed {
    let mut options = MessageOptions::default();
    (options.queue_qos0, options.arrival_property) = (vec![topic_filter("lab/#")], true);
    Testbed::with(shape, |config| {
        (config.messages, config.snapshot_log_bytes) = (Some(options), 2_000);
        configure(config);
    })
}

fn routes(config: &mut Config) {
    config.federation = Some(Federation { policy: RoutingPolicy::Routes, ..Federation::default() });
}

/// Publishes readings with QoS 0 at `node`, and returns their arrival time.
pub(crate) fn measure(bed: &mut Testbed, node: u32, numbers: Range<usize>) -> u64 {
    let sensor = bed.connect_at(node, v3(clean("sensor")));
    let time = bed.wall().as_millis();
    bed.send_together(readings(numbers).iter().map(|it| (sensor, publish("lab/heat", it, QOS0, 0))));
    bed.drop_connection(sensor);
    time
}

/// Leaves a durable session "logger" with one subscription at `node`.
fn add_logger(bed: &mut Testbed, node: u32, filter: &str, qos: QoS) {
    let logger = bed.connect_at(node, durable("logger"));
    bed.subscribe_expecting_nothing(logger, filter, qos);
    bed.drop_connection(logger);
}

fn timestamped(time: u64) -> PublishProperties {
    PublishProperties { user: vec![(ARRIVAL_PROPERTY.into(), time.to_string().into())], ..Default::default() }
}

#[track_caller]
fn assert_readings(delivered: &[Publish], numbers: Range<usize>, time: u64) {
    assert_eq!(payloads(delivered), readings(numbers));
    delivered.iter().for_each(|it| assert_eq!((it.qos, &it.properties), (QOS0, &timestamped(time))));
}

fn retained_time(bed: &Testbed, node: u32) -> Option<u64> {
    let browser = NodeBrowser::of(bed.node(node), bed.now).expect("a node");
    let message = browser.retained(Some(&topic_filter("lab/#"))).next().expect("a retained message");
    message.arrived_at().map(|time| time.as_millis())
}

#[test]
fn a_backlog_on_disk_survives_a_restart_and_a_restore() {
    for (from, to, filter, qos) in [
        (SINGLE, THREE, "lab/#", QOS0),
        (THREE, THREE, "lab/#", QOS1),
        (THREE, SINGLE, "$share/g/lab/#", QOS1),
        (SINGLE, THREE, "$share/g/lab/#", QOS0),
        (THREE, SINGLE, "$share/g/lab/#", QOS0),
    ] {
        let mut bed = recording(from, |_| {});
        add_logger(&mut bed, 1, filter, qos);
        let time = measure(&mut bed, 1, 0..300);
        bed.restart();
        assert!(!files(&mut bed, 1).is_empty());
        let mut target = recording(to, |_| {});
        target.restore(&bed.backup()).expect("restored");
        for mut bed in [bed, target] {
            assert_readings(&bed.resume_at(1, "logger"), 0..300, time);
            bed.check();
        }
    }
}

#[test]
fn a_new_member_delivers_the_backlog_after_a_failover() {
    let mut bed = recording(THREE, |_| {});
    add_logger(&mut bed, 1, "lab/#", QOS1);
    let time = measure(&mut bed, 1, 0..20);
    bed.add_member(4);
    bed.kill(1);
    bed.advance(WAIT);
    assert_readings(&bed.resume_at(4, "logger"), 0..20, time);
}

#[test]
fn qos0_is_not_sent_again_after_a_crash() {
    for shape in [SINGLE, THREE] {
        let mut bed = recording(shape, |_| {});
        add_logger(&mut bed, 1, "lab/#", QOS1);
        let (logger, sensor) = (bed.connect_at(1, durable("logger")), bed.connect_at(1, clean("sensor")));
        bed.send(sensor, publish("lab/heat", "once", QOS0, 0));
        assert!(matches!(bed.next(logger), Some(Packet::Publish(_))));
        bed.restart();
        assert_eq!(bed.resume_at(1, "logger"), []);
    }
}

#[test]
fn the_first_queued_message_does_not_overtake_a_buffered_one() {
    let mut bed = recording(THREE, |_| {});
    add_logger(&mut bed, 2, "lab/#", QOS1);
    let queueing = bed.config.messages.clone().expect("options");
    for (number, options) in [(0, MessageOptions::default()), (1, queueing)] {
        bed.node_mut(1).annotate_messages(options);
        measure(&mut bed, 1, number..number + 1);
    }
    assert_eq!(payloads(&bed.resume_at(2, "logger")), readings(1..2));
}

#[test]
fn a_qos0_subscription_queues_only_the_selected_topics() {
    for shape in [SINGLE, THREE] {
        let mut bed = recording(shape, |_| {});
        add_logger(&mut bed, 1, "#", QOS0);
        let sensor = bed.connect_with(clean("sensor"));
        bed.publish(sensor, message("camera", "frame"));
        bed.publish(sensor, message("lab/heat", "21.5"));
        bed.advance(WAIT);
        assert_eq!(bed.payloads_of("logger"), ["21.5"]);
    }
}

#[test]
fn by_default_the_time_is_stored_but_subscribers_see_no_change() {
    let mut bed = recording(SINGLE, |config| config.messages = Some(MessageOptions::default()));
    add_logger(&mut bed, 1, "lab/#", QOS1);
    measure(&mut bed, 1, 0..1);
    let (sensor, time) = (bed.connect_with(clean("sensor")), bed.wall().as_millis());
    bed.publish(sensor, Publish { properties: timestamped(1), ..retained("lab/heat", "21.5") });
    bed.restart();
    assert_eq!(retained_time(&bed, 1), Some(time));
    let properties: Vec<_> = bed.resume_at(1, "logger").into_iter().map(|it| it.properties).collect();
    assert_eq!(properties, [PublishProperties::default()]);
}

#[test]
fn times_follow_a_clock_step_and_cannot_be_forged() {
    for shape in [SINGLE, THREE] {
        let mut bed = recording(shape, |_| {});
        add_logger(&mut bed, 1, "lab/#", QOS1);
        let mut will = Will { qos: QOS0, ..will("lab/a", "will", 0) };
        will.properties.user = timestamped(1).user;
        let sensor = bed.connect_with(with_will(will, clean("sensor")));
        bed.config.wall_at_zero = bed.config.wall_at_zero + Duration::from_secs(30 * 86_400);
        bed.advance(WAIT);
        let from = bed.wall().as_millis();
        let properties = PublishProperties { topic_alias: 1.try_into().ok(), ..timestamped(1) };
        bed.publish(sensor, Publish { properties, ..message("lab/a", "publish") });
        let forged = Message { properties: timestamped(1), ..stored_message("lab/a", "admin", QOS0) };
        bed.execute(AdminCommand::Publish(forged)).expect("published");
        bed.drop_connection(sensor);
        let possible: Vec<_> = (from..=bed.wall().as_millis()).map(timestamped).collect();
        bed.advance(WAIT);
        let delivered = bed.resume_at(1, "logger");
        assert_eq!(payloads(&delivered), ["publish", "admin", "will"]);
        assert!(delivered.iter().all(|it| possible.contains(&it.properties)), "{from}: {delivered:?}");
    }
}

#[test]
fn the_time_is_omitted_if_it_exceeds_the_maximum_packet_size() {
    // The packet has 25 bytes, and the property 36.
    for (bytes_max, properties) in [(60, 0), (61, 1)] {
        let mut bed = recording(SINGLE, |_| {});
        add_logger(&mut bed, 1, "lab/#", QOS1);
        measure(&mut bed, 1, 0..1);
        let logger = bed.connect_with(with_packet_size_max(bytes_max, durable("logger")));
        assert_eq!(bed.drain(logger)[0].properties.user.len(), properties);
    }
}

#[test]
fn a_migrating_session_takes_its_qos0_backlog_along() {
    let mut bed = recording(THREE, routes);
    add_logger(&mut bed, 2, "lab/#", QOS1);
    let time = measure(&mut bed, 1, 0..50);
    bed.advance(WAIT);
    assert_readings(&bed.resume_at(3, "logger"), 0..50, time);
}

#[test]
fn a_message_that_waits_for_a_federated_peer_keeps_its_time() {
    let mut bed = recording(THREE, |config| {
        routes(config);
        config.messages = Some(MessageOptions::default());
    });
    let sensor = bed.connect_at(1, clean("sensor"));
    bed.isolate(3);
    let time = bed.wall().as_millis();
    bed.publish(sensor, retained("lab/heat", "21.5"));
    bed.advance(WAIT);
    bed.rejoin(3);
    bed.advance(WAIT);
    assert_eq!([1, 2, 3].map(|node| retained_time(&bed, node)), [Some(time); 3]);
}

/// Starts to migrate the logger from node 2 to node 3. The chunk is sent, and stays in flight.
fn start_migration(bed: &mut Testbed) -> ConnId {
    bed.network.delayed = Some((2, 3));
    let logger = bed.send_connect(3, durable("logger"));
    bed.settle();
    logger
}

fn finish_migration(bed: &mut Testbed, logger: ConnId) -> Vec<String> {
    bed.network.delayed = None;
    bed.advance(WAIT);
    assert!(matches!(bed.next(logger), Some(Packet::ConnAck(_))));
    payloads(&bed.drain(logger))
}

#[test]
fn a_lost_chunk_acknowledgement_does_not_repeat_qos0() {
    let mut bed = recording(THREE, routes);
    add_logger(&mut bed, 2, "lab/#", QOS1);
    measure(&mut bed, 1, 0..5);
    let logger = start_migration(&mut bed);
    bed.network.delayed = Some((3, 2));
    bed.settle();
    assert!(bed.network.in_flight.iter().any(|frame| frame.kind() == 8), "no ChunkAck is in flight");
    bed.unlink(2, 3);
    bed.link(2, 3);
    assert_eq!(finish_migration(&mut bed, logger), readings(0..5));
}

#[test]
fn shared_qos0_follows_a_migrating_member() {
    let mut bed = recording(THREE, routes);
    add_logger(&mut bed, 2, "$share/g/lab/#", QOS1);
    let sensor = bed.connect_at(1, clean("sensor"));
    let logger = start_migration(&mut bed);
    bed.send(sensor, publish("lab/heat", "21.5", QOS0, 0));
    bed.settle();
    assert_eq!(finish_migration(&mut bed, logger), ["21.5"]);
}

#[test]
fn a_federated_group_queues_and_reassigns_qos0() {
    for other_node in [2, 3] {
        let mut bed = recording(THREE, routes);
        add_logger(&mut bed, 2, "$share/g/lab/#", QOS1);
        let time = measure(&mut bed, 1, 0..4);
        let other = bed.connect_at(other_node, durable("other"));
        bed.subscribe_expecting_nothing(other, "$share/g/lab/#", QOS1);
        bed.drop_connection(other);
        bed.connect_at(2, clean("logger"));
        bed.advance(WAIT);
        assert_readings(&bed.resume_at(other_node, "other"), 0..4, time);
    }
}

#[test]
fn the_property_is_not_reserved_unless_the_driver_annotates() {
    let mut bed = Testbed::new(SINGLE);
    add_logger(&mut bed, 1, "lab/#", QOS1);
    let sensor = bed.connect_with(clean("sensor"));
    bed.publish(sensor, Publish { properties: timestamped(1), ..message("lab/heat", "21.5") });
    assert_eq!(bed.resume_at(1, "logger")[0].properties, timestamped(1));
}

#[test]
fn a_retained_value_is_not_overtaken_after_queueing_is_disabled() {
    let mut bed = recording(SINGLE, |_| {});
    let sensor = bed.connect_with(clean("sensor"));
    bed.send(sensor, Packet::Publish(retained("lab/heat", "old")));
    add_logger(&mut bed, 1, "door", QOS1);
    bed.publish(sensor, message("door", "open"));
    bed.node_mut(1).annotate_messages(MessageOptions::default());
    let logger = bed.connect_with(with_receive_max(1, durable("logger")));
    bed.send(logger, subscribe("lab/#", QOS1));
    bed.send(sensor, publish("lab/heat", "new", QOS0, 0));
    assert_eq!(payloads(&bed.drain(logger)), ["open", "old", "new"]);
}

#[test]
fn a_member_with_qos0_gets_the_backlog_only_if_no_member_would_acknowledge_it() {
    for shape in [SINGLE, THREE] {
        let mut bed = recording(shape, |_| {});
        bed.add_absent_subscriber("worker", "$share/g/#");
        add_logger(&mut bed, 1, "$share/g/#", QOS0);
        measure(&mut bed, 1, 0..3);
        let logger = bed.connect_at(1, durable("logger"));
        assert_eq!(bed.drain(logger), []);
        bed.connect_with(clean("worker"));
        assert_eq!(bed.drain_payloads(logger), readings(0..3));

        bed.drop_connection(logger);
        let sensor = bed.connect_with(clean("camera"));
        bed.publish(sensor, message("camera", "not selected"));
        measure(&mut bed, 1, 3..5);
        assert_eq!(payloads(&bed.resume_at(1, "logger")), readings(3..5));
        bed.check();
    }
}

fn upgrading(config: &mut Config) {
    let mut options = MessageOptions::default();
    options.upgrade_qos0.push(topic_filter("lab/#"));
    config.messages = Some(options);
}

#[test]
fn an_upgraded_backlog_survives_a_visit_without_acknowledgements() {
    for (shape, filter, is_federated) in
        [(SINGLE, "#", false), (THREE, "#", false), (THREE, "$share/g/#", false), (THREE, "#", true)]
    {
        let mut bed = Testbed::with(shape, |config| {
            upgrading(config);
            if is_federated {
                routes(config);
            }
        });
        add_logger(&mut bed, 1, filter, QOS2);
        bed.advance(WAIT);
        measure(&mut bed, 1, 0..150);
        let camera = bed.connect_with(clean("camera"));
        bed.send(camera, publish("camera", "not selected", QOS0, 0));
        assert_eq!(bed.next(camera), None);
        let visit = bed.connect_at(1, durable("logger"));
        assert!(matches!(bed.next(visit), Some(Packet::Publish(_))));
        bed.drop_connection(visit);
        bed.restart();
        let delivered = bed.resume_at(1, "logger");
        assert_eq!(payloads(&delivered), readings(0..150));
        assert!(delivered.iter().all(|it| it.qos == QOS1 && it.properties == PublishProperties::default()));
        bed.check();
    }
}

#[test]
fn an_upgraded_message_is_not_acknowledged_and_stays_in_order_for_clean_sessions() {
    for (shape, qos) in [(SINGLE, QOS0), (THREE, QOS0), (THREE, QOS1)] {
        let mut bed = Testbed::with(shape, upgrading);
        let (display, sensor) = (bed.connect_with(clean("display")), bed.connect_with(clean("sensor")));
        bed.subscribe_expecting_nothing(display, "lab/#", qos);
        bed.publish(sensor, message("lab/heat", "0"));
        let packets =
            [("1", QOS0), ("2", QOS1), ("3", QOS0)].map(|(text, qos)| publish("lab/heat", text, qos, 1));
        bed.send_together(packets.map(|packet| (sensor, packet)));
        let delivered = bed.drain(display);
        assert_eq!(payloads(&delivered), ["0", "1", "2", "3"]);
        assert!(delivered.iter().all(|it| it.qos == qos));
        assert!(matches!((bed.next(sensor), bed.next(sensor)), (Some(Packet::PubAck(_)), None)));
        bed.check();
    }
}

#[test]
fn a_full_queue_does_not_refuse_an_upgraded_message_for_other_subscribers() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| {
            upgrading(config);
            (config.limits.queue_messages_max, config.backlog.is_unlimited) = (8, false);
            config.backlog.overflow = Overflow::Refuse;
        });
        add_logger(&mut bed, 1, "lab/#", QOS1);
        measure(&mut bed, 1, 0..8);
        bed.add_absent_subscriber("other", "lab/#");
        measure(&mut bed, 1, 8..9);
        assert_eq!(bed.payloads_of("other"), readings(8..9));
    }
}

#[test]
fn only_a_client_that_asks_gets_arrival_times_and_it_cannot_forge_them() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| config.messages = Some(MessageOptions::default()));
        add_logger(&mut bed, 1, "lab/#", QOS1);
        let mut connect = durable("recorder");
        connect.properties.user.push((ARRIVAL_PROPERTY.into(), "".into()));
        let mut connect_sensor = clean("sensor");
        connect_sensor.properties.user.clone_from(&connect.properties.user);
        let (sensor, recorder) = (bed.connect_at(1, connect_sensor), bed.connect_at(1, connect));
        bed.subscribe_expecting_nothing(recorder, "lab/#", QOS1);
        let time = bed.wall().as_millis();
        let forged = Publish { properties: timestamped(1), ..retained("lab/heat", "21.5") };
        bed.publish(sensor, forged);
        let properties = |all: Vec<Publish>| all.into_iter().map(|it| it.properties).collect::<Vec<_>>();
        assert_eq!(properties(bed.drain(recorder)), [timestamped(time)]);
        assert_eq!(properties(bed.resume_at(1, "logger")), [PublishProperties::default()]);
    }
}

#[test]
fn upgrades_can_be_added_and_removed_while_a_node_runs() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| config.messages = Some(MessageOptions::default()));
        add_logger(&mut bed, 1, "lab/#", QOS1);
        measure(&mut bed, 1, 0..1);
        bed.node_mut(1).set_qos0_upgrades(vec![topic_filter("lab/#")]);
        measure(&mut bed, 1, 1..3);
        bed.node_mut(1).set_qos0_upgrades(Vec::new());
        measure(&mut bed, 1, 3..7);
        bed.advance(WAIT);
        assert_eq!(bed.resume_at(1, "logger").iter().map(|it| it.qos).collect::<Vec<_>>(), [QOS1; 2]);
    }
}
