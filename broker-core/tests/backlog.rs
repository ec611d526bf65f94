//! Queues in message segments: their limits, files, damage and transfer.

mod budget;
mod expiry;

use crate::backup::salvage::rescue;
use crate::testbed::{SINGLE, Shape, THREE, Testbed, id, message, payload};
use broker_core::codec::packet::{Connect, Publish, QoS};
use broker_core::codec::{Packet, ReasonCode, Version};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::internal::admin::Command;
use broker_core::internal::backlog::Overflow;
use broker_core::membership::Change;
use broker_core::time::Duration;
use std::collections::BTreeMap;
use std::ops::Range;

const LIMIT: usize = 40;
const WAIT: Duration = Duration::from_secs(5);

/// Nodes with an absent logger, and the connection of a sensor, which is not on node 1.
fn lab(shape: Shape, overflow: Overflow) -> (Testbed, ConnId) {
    let mut lab = Testbed::stopped(shape);
    (lab.limits.queue_messages_max, lab.backlog.overflow) = (LIMIT as u32, overflow);
    (lab.snapshot_log_bytes, lab.groups.kept_entries_max) = (2_000, 8);
    let mut lab = lab.started();
    lab.add_absent_subscriber("logger", "lab/#");
    let sensor = lab.connect("sensor", false);
    (lab, sensor)
}

fn readings(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("reading {number:04}")).collect()
}

fn publish(lab: &mut Testbed, sensor: ConnId, numbers: Range<usize>) {
    readings(numbers).iter().for_each(|reading| lab.publish(sensor, message("lab/heat", reading)));
}

fn logged(lab: &mut Testbed) -> Vec<String> {
    let logger = lab.connect("logger", true);
    lab.drain(logger).iter().map(payload).collect()
}

fn files(lab: &mut Testbed, node: u32) -> BTreeMap<String, Vec<u8>> {
    lab.disk(node).0.clone().into_iter().filter(|(name, _)| name.starts_with("messages-")).collect()
}

fn corrupt(lab: &mut Testbed, node: u32, reading: &str) {
    let (file, at) = lab.disk(node).find("messages-", reading.as_bytes());
    file[at] ^= 1;
}

#[test]
fn queue_grows_beyond_its_limit_on_disk_and_its_files_are_deleted_after_delivery() {
    for shape in [SINGLE, THREE] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        publish(&mut lab, sensor, 0..1_600);
        lab.advance(WAIT);
        let snapshots = lab.disk(1).0.iter().rfind(|(name, _)| name.starts_with("snapshot-"));
        assert!(!String::from_utf8_lossy(snapshots.expect("a snapshot").1).contains("reading 0100"));
        lab.restart();
        lab.check();
        assert_eq!(logged(&mut lab), readings(0..1_600));
        assert_eq!(files(&mut lab, 1).len(), 0);
    }
}

#[test]
fn policy_decides_about_a_full_queue_while_disk_space_is_low() {
    let cases = [
        (Overflow::DropNewest, ReasonCode::Success, [0..60, 61..62]),
        (Overflow::DropOldest, ReasonCode::Success, [1..61, 61..62]),
        (Overflow::Refuse, ReasonCode::QuotaExceeded, [0..60, 61..62]),
    ];
    for shape in [SINGLE, THREE] {
        for (overflow, reason, kept) in cases.clone() {
            let (mut lab, sensor) = lab(shape, overflow);
            publish(&mut lab, sensor, 0..60);
            lab.set_free_space(1 << 29);
            let excess =
                Publish { qos: QoS::AtLeastOnce, id: Some(id(1)), ..message("lab/heat", "reading 0060") };
            lab.send(sensor, Packet::Publish(excess));
            assert!(
                matches!(lab.next(sensor), Some(Packet::PubAck(ack)) if ack.reason == reason),
                "{overflow:?}"
            );
            let is_drop =
                |event: &Event| matches!(event, Event::Dropped { .. } | Event::BacklogDropped { .. });
            assert_eq!(lab.events.iter().any(is_drop), overflow != Overflow::Refuse);
            lab.set_free_space(1 << 32);
            publish(&mut lab, sensor, 61..62);
            lab.check();
            assert_eq!(logged(&mut lab), kept.map(readings).concat(), "{overflow:?}");
        }
    }
}

#[test]
fn few_messages_of_another_session_do_not_keep_whole_segments() {
    for shape in [SINGLE, Shape(3, 1, 3)] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        lab.add_absent_subscriber("guard", "lab/door");
        for (round, reading) in readings(0..20).iter().enumerate() {
            publish(&mut lab, sensor, round * 7..round * 7 + 7);
            lab.publish(sensor, message("lab/door", reading));
        }
        let bytes = |lab: &mut Testbed| files(lab, 1).values().map(Vec::len).sum::<usize>();
        let before = bytes(&mut lab);
        assert_eq!(logged(&mut lab).len(), 160);
        lab.advance(WAIT);
        assert!((1..before / 4).contains(&bytes(&mut lab)));
        lab.restart();
        assert_eq!(lab.payloads_of("guard"), readings(0..20));
    }
}

#[test]
fn deleting_a_session_counts_its_sealed_messages_and_deletes_their_files() {
    let (mut lab, sensor) = lab(SINGLE, Overflow::DropNewest);
    publish(&mut lab, sensor, 0..100);
    lab.execute(Command::DeleteSession { client_id: "logger".into() }).expect("committed");
    lab.advance(WAIT);
    let drops = lab.events.iter().map(|event| match event {
        Event::BacklogDropped { count, .. } => *count,
        event => u64::from(matches!(event, Event::Dropped { .. })),
    });
    assert_eq!((drops.sum::<u64>(), files(&mut lab, 1).len()), (100, 0));
}

#[test]
fn lagging_replica_fetches_the_segments_of_its_snapshot() {
    let (mut lab, sensor) = lab(THREE, Overflow::DropNewest);
    let disk = lab.kill(1);
    lab.advance(WAIT);
    publish(&mut lab, sensor, 0..200);
    lab.start(1, disk);
    lab.advance(WAIT);
    assert!(
        !lab.events.iter().any(|event| matches!(event, Event::SegmentRepaired { .. })),
        "installed too early"
    );
    let (mut target, _) = rescue(&[lab.kill(1)]).expect("salvaged");
    assert_eq!(logged(&mut target), readings(0..200));
}

#[test]
fn snapshot_that_takes_many_turns_to_decode_is_installed_once() {
    for count in [0, 50] {
        let (mut lab, sensor) = lab(Shape(3, 1, 3), Overflow::DropNewest);
        let disk = lab.kill(1);
        lab.advance(WAIT);
        // These stay in the snapshot, and each takes a turn. Only the logger's messages need segments.
        for number in 0..30 {
            let image = message(&format!("images/{number}"), &"x".repeat(130_000));
            lab.publish(sensor, Publish { retain: true, ..image });
        }
        publish(&mut lab, sensor, 0..count);
        lab.events.clear();
        lab.start(1, disk);
        lab.advance(3 * WAIT);
        let is_install = |event: &&Event| matches!(event, Event::StateTaken { .. });
        assert_eq!(lab.events.iter().filter(is_install).count(), 1);
        let (mut target, _) = rescue(&[lab.kill(1)]).expect("salvaged");
        assert_eq!(logged(&mut target), readings(0..count));
        let viewer = target.connect("viewer", false);
        target.subscribe(viewer, "images/#");
        assert_eq!(target.drain(viewer).len(), 30);
    }
}

#[test]
fn members_replace_corrupt_and_missing_files_without_a_reader() {
    let (mut lab, sensor) = lab(THREE, Overflow::DropNewest);
    publish(&mut lab, sensor, 0..60);
    let intact = files(&mut lab, 1);
    corrupt(&mut lab, 1, "reading 0001");
    corrupt(&mut lab, 2, "reading 0020");
    lab.disk(3).0.retain(|name, _| !intact.contains_key(name));
    lab.restart();
    lab.advance(Duration::from_secs(60));
    (1..=3).for_each(|node| assert!(files(&mut lab, node) == intact, "node {node}"));
    (1..=3).for_each(|node| assert_eq!(lab.damaged_files(node), 0));
}

#[test]
fn leader_repairs_a_corrupt_page_during_delivery() {
    let (mut lab, sensor) = lab(THREE, Overflow::DropNewest);
    publish(&mut lab, sensor, 0..100);
    (1..=3).for_each(|node| corrupt(&mut lab, node, &format!("reading 00{}0", 2 * node)));
    assert_eq!(logged(&mut lab), readings(0..100));
}

#[test]
fn single_node_stops_at_a_corrupt_page_and_a_salvage_loses_only_that_page() {
    let (mut lab, sensor) = lab(SINGLE, Overflow::DropNewest);
    publish(&mut lab, sensor, 0..200);
    // Until a snapshot replaces them, the WAL records are a second copy.
    lab.advance(WAIT);
    corrupt(&mut lab, 1, "reading 0020");
    assert_eq!(logged(&mut lab), readings(0..20));
    assert_eq!(lab.events.iter().filter(|event| matches!(event, Event::SegmentDamaged { .. })).count(), 1);
    lab.advance(WAIT);
    assert_eq!(lab.damaged_files(1), 1);
    let (mut target, warnings) = rescue(&[lab.kill(1)]).expect("salvaged");
    assert!(warnings.contains("MISSING: 1 queued messages"), "{warnings}");
    assert_eq!(logged(&mut target), readings(21..200));
}

#[test]
fn refused_publish_of_mqtt_3_is_not_acknowledged() {
    for shape in [SINGLE, THREE] {
        let (mut lab, _) = lab(shape, Overflow::Refuse);
        lab.set_free_space(1 << 29);
        lab.version = Version::V3;
        let (sensor, ..) = lab.connect_with(Connect::new(Version::V3, "old"));
        publish(&mut lab, sensor, 0..LIMIT);
        lab.send(
            sensor,
            Packet::Publish(Publish {
                qos: QoS::AtLeastOnce,
                id: Some(id(1)),
                ..message("lab/heat", "excess")
            }),
        );
        assert_eq!(lab.next(sensor), None);
    }
}

#[test]
fn one_member_with_little_space_causes_no_drop() {
    let (mut lab, sensor) = lab(THREE, Overflow::DropNewest);
    publish(&mut lab, sensor, 0..60);
    for (node, number) in (1..=3).zip(60..) {
        lab.set_free_space_of(node, 1 << 29);
        publish(&mut lab, sensor, number..number + 1);
        lab.set_free_space_of(node, 1 << 32);
    }
    assert_eq!(logged(&mut lab), readings(0..63));
}

#[test]
fn absent_session_is_full_across_shards_until_it_returns() {
    for shape in [SINGLE, THREE] {
        let (mut lab, sensor) = lab(shape, Overflow::DropNewest);
        lab.add_absent_subscriber("guard", "lab/0");
        let spread = |lab: &mut Testbed, count: usize| {
            (0..count).for_each(|number| lab.publish(sensor, message(&format!("lab/{number}"), "21.5")));
        };
        spread(&mut lab, LIMIT);
        lab.set_free_space(1 << 29);
        spread(&mut lab, 10);
        assert_eq!(lab.payloads_of("guard").len(), 2);
        let logger = lab.connect("logger", true);
        assert_eq!(lab.drain(logger).len(), LIMIT, "{shape:?}");
        lab.hang_up(logger);
        spread(&mut lab, 10);
        assert_eq!(logged(&mut lab).len(), 10);
    }
}

#[test]
fn remaining_replica_is_repaired_before_the_others_are_given_up() {
    // A file without any intact copy must not block the change.
    for is_one_lost in [false, true] {
        let (mut lab, sensor) = lab(Shape(3, 1, 3), Overflow::DropNewest);
        publish(&mut lab, sensor, 0..200);
        let mut intact = files(&mut lab, 1);
        for (node, name) in (1..=3).cycle().zip(intact.keys()) {
            lab.disk(node).0.remove(name);
        }
        if is_one_lost {
            let (name, _) = intact.pop_first().expect("a file");
            (1..=3).for_each(|node| drop(lab.disk(node).0.remove(&name)));
        }
        lab.change_members(Change::Replicas(1));
        let left: Vec<String> = (1..=3).flat_map(|node| files(&mut lab, node).into_keys()).collect();
        assert_eq!(left, Vec::from_iter(intact.into_keys()));
    }
}

#[test]
fn file_that_is_put_back_ends_the_alert() {
    let (mut lab, sensor) = lab(SINGLE, Overflow::DropNewest);
    lab.add_absent_subscriber("archive", "lab/#");
    publish(&mut lab, sensor, 0..200);
    let intact = files(&mut lab, 1);
    corrupt(&mut lab, 1, "reading 0150");
    assert_eq!((logged(&mut lab), lab.damaged_files(1)), (readings(0..150), 1));
    lab.disk(1).0.extend(intact);
    lab.advance(2 * WAIT);
    assert_eq!(lab.damaged_files(1), 0);
}
