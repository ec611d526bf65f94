//! Recording subscriptions: queued QoS 0, expired messages, and the notices of a full queue.

use crate::backlog::readings;
use broker_core::Broker as _;
use broker_core::auth::{AclEntry, Action, Permissions};
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::annotation::{GAP_TOPIC, MessageOptions};
use broker_core::internal::backlog::Overflow;
use quorate_testbed::prelude::*;
use std::ops::Range;
use std::sync::Arc;

const WAIT: Duration = Duration::from_secs(5);

/// Starts the nodes, with an absent session "recorder" that records `lab/#`.
fn start(shape: ClusterSize, configure: impl FnOnce(&mut Config)) -> Testbed {
    let mut bed = Testbed::with(shape, |config| {
        (config.messages, config.snapshot_log_bytes) = (Some(MessageOptions::default()), 2_000);
        configure(config);
    });
    bed.advance(WAIT);
    let recorder = bed.connect_at(1, durable("recorder"));
    bed.send(recorder, subscribe_recording("lab/#"));
    assert_eq!(bed.drain(recorder), []);
    bed.drop_connection(recorder);
    bed
}

fn limited(overflow: Overflow) -> impl FnOnce(&mut Config) {
    move |config| {
        (config.limits.queue_messages_max, config.backlog.is_unlimited) = (8, false);
        config.backlog.overflow = overflow;
    }
}

/// Publishes readings with QoS 0 at `node`, lets them reach the queues, and returns their arrival time.
fn measure(bed: &mut Testbed, node: u32, numbers: Range<usize>) -> u64 {
    let time = crate::annotations::measure(bed, node, numbers);
    bed.advance(WAIT);
    time
}

fn notice(dropped: u64, from_ms: u64, to_ms: u64) -> String {
    format!(r#"{{"dropped":{dropped},"from_ms":{from_ms},"to_ms":{to_ms}}}"#)
}

#[test]
fn qos0_from_every_node_is_queued_for_the_recorder_alone() {
    for shape in [SINGLE, THREE, FIVE] {
        let mut bed = start(shape, |_| {});
        bed.add_absent_subscriber("pump", "lab/#");
        let display = bed.subscriber_at(1, durable("display"), "lab/#");
        let mut count = 0;
        for node in shape.nodes() {
            measure(&mut bed, node, count..count + 10);
            count += 10;
        }
        let displayed = bed.drain(display);
        assert_eq!(payloads(&displayed), readings(0..count));
        assert!(displayed.iter().all(|it| it.qos == QOS0));
        // A restarted gateway must learn the filters again.
        bed.restart();
        measure(&mut bed, *shape.nodes().end(), count..count + 10);
        let recorded = bed.resume_at(1, "recorder");
        assert_eq!(payloads(&recorded), readings(0..count + 10));
        assert!(recorded.iter().all(|it| it.qos == QOS1));
        assert_eq!(bed.resume_at(1, "pump"), []);
        bed.check();
    }
}

#[test]
fn qos0_is_no_longer_logged_after_the_recorder_is_removed() {
    for shape in [SINGLE, THREE] {
        let mut bed = start(shape, |_| {});
        let sensor = bed.connect_at(1, clean("sensor"));
        let records_for = |bed: &mut Testbed, topic| {
            bed.advance(WAIT);
            let before = bed.work.records;
            bed.send(sensor, publish(topic, "21.5", QOS0, 0));
            bed.advance(WAIT);
            bed.work.records - before
        };
        assert!(records_for(&mut bed, "lab/heat") > 0);
        assert_eq!(records_for(&mut bed, "camera"), 0);
        bed.connect_at(1, clean("recorder"));
        assert_eq!(records_for(&mut bed, "lab/heat"), 0);
    }
}

#[test]
fn a_full_disk_does_not_keep_recorded_qos0_from_connected_subscribers() {
    for shape in [SINGLE, THREE] {
        let mut bed = start(shape, |_| {});
        let (display, sensor) = (bed.connect_with(clean("display")), bed.connect_with(clean("sensor")));
        bed.subscribe(display, "lab/#");
        bed.set_free_space(0);
        bed.send(sensor, publish("lab/heat", "21.5", QOS0, 0));
        assert_eq!(bed.drain_payloads(display), ["21.5"]);
    }
}

#[test]
fn messages_expire_for_everybody_but_the_recorder() {
    for shape in [SINGLE, THREE] {
        let mut bed = start(shape, |_| {});
        bed.add_absent_subscriber("pump", "lab/#");
        let sensor = bed.connect_with(clean("sensor"));
        readings(0..50).iter().for_each(|it| bed.publish(sensor, expiring("lab/heat", it, 2)));
        bed.advance(WAIT);
        bed.restart();
        bed.advance(WAIT);
        assert_eq!(payloads(&bed.resume_at(1, "recorder")), readings(0..50));
        assert_eq!(bed.resume_at(1, "pump"), []);
        bed.check();
    }
}

#[test]
fn a_full_queue_is_reported_once_behind_the_backlog() {
    for (shape, overflow) in
        [(SINGLE, Overflow::DropNewest), (THREE, Overflow::DropNewest), (THREE, Overflow::Refuse)]
    {
        let mut bed = start(shape, limited(overflow));
        measure(&mut bed, 1, 0..8);
        let (from_ms, to_ms) = (measure(&mut bed, 1, 8..10), measure(&mut bed, 1, 10..111));
        bed.restart();
        // The notice needs no permission.
        let rule = AclEntry { allow: true, action: Action::Subscribe, filter: topic_filter("lab/#") };
        bed.permissions = Permissions { rules: vec![rule].into(), otherwise: false };
        let recorded = bed.resume_at(1, "recorder");
        assert_eq!(payloads(&recorded), [readings(0..8), vec![notice(103, from_ms, to_ms)]].concat());
        assert_eq!(recorded[8].topic, GAP_TOPIC);
        bed.advance(WAIT);
        assert_eq!(bed.resume_at(1, "recorder"), []);
        bed.check();
    }
}

#[test]
fn dropping_the_oldest_messages_is_reported() {
    for shape in [SINGLE, THREE] {
        let mut bed = start(shape, limited(Overflow::DropOldest));
        measure(&mut bed, 1, 0..30);
        let recorded = payloads(&bed.resume_at(1, "recorder"));
        assert_eq!(recorded[..8], readings(22..30));
        assert!(matches!(&recorded[8..], [notice] if notice.starts_with(r#"{"dropped":22"#)), "{recorded:?}");
    }
}

#[test]
fn a_slow_recorder_is_told_when_it_has_caught_up() {
    for shape in [SINGLE, THREE] {
        let mut bed = start(shape, limited(Overflow::DropNewest));
        let recorder = bed.connect_at(1, durable("recorder"));
        let time = measure(&mut bed, 1, 0..11);
        let mut recorded = bed.drain_payloads(recorder);
        bed.advance(WAIT);
        recorded.extend(bed.drain_payloads(recorder));
        assert_eq!(recorded, [readings(0..8), vec![notice(3, time, time)]].concat());
        bed.check();
    }
}

#[test]
fn one_node_lists_an_absent_recorder() {
    for shape in [SINGLE, THREE] {
        let mut bed = start(shape, |_| {});
        bed.add_absent_subscriber("pump", "lab/#");
        let absent = |bed: &mut Testbed| {
            bed.advance(WAIT);
            let browsers = bed.nodes().map(|(_, node)| NodeBrowser::of(node, bed.now).expect("a node"));
            browsers
                .flat_map(|it| Vec::from_iter(it.absent_recorders().map(str::to_owned)))
                .collect::<Vec<_>>()
        };
        assert_eq!(absent(&mut bed), ["recorder"]);
        bed.connect_at(1, durable("recorder"));
        assert_eq!(absent(&mut bed), [""; 0]);
    }
}

#[test]
fn a_recorder_is_disconnected_if_it_loses_the_right_to_its_filter() {
    let only = |filter| {
        let rule = AclEntry { allow: true, action: Action::Subscribe, filter: topic_filter(filter) };
        Some(Arc::new(Permissions { rules: vec![rule].into(), otherwise: false }))
    };
    let mut bed = start(SINGLE, |_| {});
    let [recorder, display] = ["recorder", "display"].map(|name| bed.connect_at(1, durable(name)));
    bed.send(recorder, subscribe_recording("lab/#"));
    bed.subscribe(display, "lab/#");
    for (filter, is_allowed) in [("lab/#", true), ("shed/#", false)] {
        for conn in [recorder, display] {
            bed.node_mut(1).set_permissions(conn, only(filter));
        }
        bed.advance(WAIT);
        assert_eq!([recorder, display].map(|conn| bed.is_open(conn)), [is_allowed, true]);
    }
}
