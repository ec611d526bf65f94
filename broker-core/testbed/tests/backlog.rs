//! Queues in message segments: their limits, files, damage and transfer.

mod budget;
mod check;
mod expiry;
mod new_leader;
mod refusals;

use crate::backup::salvage::rescue;
use broker_core::Broker as _;
use broker_core::FeatureLevel;
use broker_core::internal::admin::AdminCommand;
use broker_core::internal::backlog::Overflow;
use broker_core::membership::MemberChange;
use broker_core::wal::DiskSpace;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;
use std::ops::Range;

const LIMIT: usize = 40;
const WAIT: Duration = Duration::from_secs(5);

/// Starts nodes with an offline durable subscriber, "logger". Also returns the connection of a publisher,
/// which is not on node 1.
fn with_logger(shape: ClusterSize, overflow: Overflow) -> (Testbed, ConnId) {
    with_logger_at(FeatureLevel::NEWEST, shape, overflow)
}

/// Like [`with_logger`], with binaries whose highest feature level is `max_level`.
fn with_logger_at(max_level: FeatureLevel, shape: ClusterSize, overflow: Overflow) -> (Testbed, ConnId) {
    let mut bed = Testbed::with(shape, |config| {
        config.max_level = max_level;
        (config.limits.queue_messages_max, config.backlog.overflow) = (LIMIT as u32, overflow);
        (config.snapshot_log_bytes, config.groups.kept_entries_max) = (2_000, 8);
    });
    bed.add_absent_subscriber("logger", "lab/#");
    let sensor = bed.connect("sensor", false);
    (bed, sensor)
}

pub(crate) fn readings(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("reading {number:04}")).collect()
}

pub(crate) fn publish_readings(bed: &mut Testbed, sensor: ConnId, numbers: Range<usize>) {
    readings(numbers).iter().for_each(|reading| bed.publish(sensor, message("lab/heat", reading)));
}

/// Publishes one message to each of `count` topics, which belong to different shards.
fn spread(bed: &mut Testbed, sensor: ConnId, count: usize) {
    (0..count).for_each(|number| bed.publish(sensor, message(&format!("lab/{number}"), "21.5")));
}

/// The message segments of a node.
pub(crate) fn files(bed: &mut Testbed, node: u32) -> BTreeMap<String, Vec<u8>> {
    bed.files(node).0.clone().into_iter().filter(|(name, _)| name.starts_with("messages-")).collect()
}

/// The number of segment files for which a node raises an alert.
fn damaged_files(bed: &mut Testbed, node: u32) -> usize {
    bed.node_mut(node).segment_port().expect("a node has a port").damaged_files
}

fn corrupt(bed: &mut Testbed, node: u32, reading: &str) {
    let (file, at) = bed.files(node).find("messages-", reading.as_bytes());
    file[at] ^= 1;
}

#[test]
fn queue_grows_beyond_its_limit_on_disk_and_its_files_are_deleted_after_delivery() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        publish_readings(&mut bed, sensor, 0..1_600);
        // A snapshot is encoded in steps, of which the testbed takes one in each tick.
        bed.advance(4 * WAIT);
        let snapshots = bed.files(1).0.iter().rfind(|(name, _)| name.starts_with("snapshot-"));
        assert!(!String::from_utf8_lossy(snapshots.expect("a snapshot").1).contains("reading 0100"));
        bed.restart();
        bed.check();
        assert_eq!(bed.resume("logger"), readings(0..1_600));
        assert_eq!(files(&mut bed, 1).len(), 0);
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
            let (mut bed, sensor) = with_logger(shape, overflow);
            publish_readings(&mut bed, sensor, 0..60);
            bed.set_free_space(1 << 29);
            let answer = bed.try_publish(sensor, message("lab/heat", "reading 0060"));
            assert_eq!(answer, Some(reason), "{overflow:?}");
            let is_drop =
                |event: &Event| matches!(event, Event::Dropped { .. } | Event::BacklogDropped { .. });
            assert_eq!(bed.has_event(is_drop), overflow != Overflow::Refuse);
            bed.set_free_space(1 << 32);
            let sensor = bed.connect("sensor", true);
            publish_readings(&mut bed, sensor, 61..62);
            bed.check();
            assert_eq!(bed.resume("logger"), kept.map(readings).concat(), "{overflow:?}");
        }
    }
}

#[test]
fn few_messages_of_another_session_do_not_keep_whole_segments() {
    for shape in [SINGLE, ClusterSize::cluster(3, 1, 3)] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        bed.add_absent_subscriber("guard", "lab/door");
        for (round, reading) in readings(0..20).iter().enumerate() {
            publish_readings(&mut bed, sensor, round * 7..round * 7 + 7);
            bed.publish(sensor, message("lab/door", reading));
        }
        let bytes = |bed: &mut Testbed| files(bed, 1).values().map(Vec::len).sum::<usize>();
        let before = bytes(&mut bed);
        assert_eq!(bed.resume("logger").len(), 160);
        bed.advance(WAIT);
        assert!((1..before / 4).contains(&bytes(&mut bed)));
        bed.restart();
        assert_eq!(bed.payloads_of("guard"), readings(0..20));
    }
}

#[test]
fn deleting_a_session_counts_its_sealed_messages_and_deletes_their_files() {
    let (mut bed, sensor) = with_logger(SINGLE, Overflow::DropNewest);
    publish_readings(&mut bed, sensor, 0..100);
    bed.execute(AdminCommand::DeleteSession { client_id: "logger".into() }).expect("committed");
    bed.advance(WAIT);
    let drops = bed.events.iter().map(|reported| match &reported.event {
        Event::BacklogDropped { count, .. } => *count,
        event => u64::from(matches!(event, Event::Dropped { .. })),
    });
    assert_eq!((drops.sum::<u64>(), files(&mut bed, 1).len()), (100, 0));
}

#[test]
fn lagging_replica_fetches_the_segments_of_its_snapshot() {
    let (mut bed, sensor) = with_logger(THREE, Overflow::DropNewest);
    bed.kill(1);
    bed.advance(WAIT);
    publish_readings(&mut bed, sensor, 0..200);
    bed.start(1);
    bed.advance(WAIT);
    assert!(!bed.has_event(|event| matches!(event, Event::SegmentRepaired { .. })), "installed too early");
    let (mut target, _) = rescue(&[bed.take_files(1)]).expect("salvaged");
    assert_eq!(target.resume("logger"), readings(0..200));
}

#[test]
fn snapshot_that_takes_many_turns_to_decode_is_installed_once() {
    for count in [0, 50] {
        let (mut bed, sensor) = with_logger(ClusterSize::cluster(3, 1, 3), Overflow::DropNewest);
        bed.kill(1);
        bed.advance(WAIT);
        // These retained messages are stored in the snapshot, and decoding each takes one event-loop turn.
        // Only the logger's queued messages are stored in segment files.
        for number in 0..30 {
            let image = message(&format!("images/{number}"), &"x".repeat(130_000));
            bed.publish(sensor, Publish { retain: true, ..image });
        }
        publish_readings(&mut bed, sensor, 0..count);
        bed.events.clear();
        bed.start(1);
        bed.advance(3 * WAIT);
        let is_install = |event: &Event| matches!(event, Event::StateTaken { .. });
        assert_eq!(bed.count_events(is_install), 1);
        let (mut target, _) = rescue(&[bed.take_files(1)]).expect("salvaged");
        assert_eq!(target.resume("logger"), readings(0..count));
        let viewer = target.connect("viewer", false);
        target.subscribe(viewer, "images/#");
        assert_eq!(target.drain(viewer).len(), 30);
    }
}

#[test]
fn members_replace_corrupt_and_missing_files_without_a_reader() {
    let (mut bed, sensor) = with_logger(THREE, Overflow::DropNewest);
    publish_readings(&mut bed, sensor, 0..60);
    let intact = files(&mut bed, 1);
    corrupt(&mut bed, 1, "reading 0001");
    corrupt(&mut bed, 2, "reading 0020");
    bed.files(3).0.retain(|name, _| !intact.contains_key(name));
    bed.restart();
    bed.advance(Duration::from_secs(60));
    (1..=3).for_each(|node| assert!(files(&mut bed, node) == intact, "node {node}"));
    (1..=3).for_each(|node| assert_eq!(damaged_files(&mut bed, node), 0));
}

#[test]
fn leader_repairs_a_corrupt_page_during_delivery() {
    let (mut bed, sensor) = with_logger(THREE, Overflow::DropNewest);
    publish_readings(&mut bed, sensor, 0..100);
    (1..=3).for_each(|node| corrupt(&mut bed, node, &format!("reading 00{}0", 2 * node)));
    assert_eq!(bed.resume("logger"), readings(0..100));
}

#[test]
fn single_node_stops_at_a_corrupt_page_and_a_salvage_loses_only_that_page() {
    let (mut bed, sensor) = with_logger(SINGLE, Overflow::DropNewest);
    publish_readings(&mut bed, sensor, 0..200);
    // Wait for a snapshot to replace the WAL records, which hold a second copy of the messages.
    bed.advance(WAIT);
    corrupt(&mut bed, 1, "reading 0020");
    assert_eq!(bed.resume("logger"), readings(0..20));
    assert_eq!(bed.count_events(|event| matches!(event, Event::SegmentDamaged { .. })), 1);
    bed.advance(WAIT);
    assert_eq!(damaged_files(&mut bed, 1), 1);
    let (mut target, warnings) = rescue(&[bed.take_files(1)]).expect("salvaged");
    assert!(warnings.contains("MISSING: 1 queued messages"), "{warnings}");
    assert_eq!(target.resume("logger"), readings(21..200));
}

#[test]
fn refused_publish_of_mqtt_3_is_not_acknowledged() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = with_logger(shape, Overflow::Refuse);
        bed.set_free_space(1 << 29);

        let sensor = bed.connect_with(v3(clean("old")));
        publish_readings(&mut bed, sensor, 0..LIMIT);
        bed.send(sensor, publish("lab/heat", "excess", QOS1, 1));
        assert_eq!(bed.next(sensor), None);
    }
}

#[test]
fn refused_mqtt_3_publisher_can_drain_its_own_full_queue() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::Refuse);
        bed.set_free_space(1 << 29);
        publish_readings(&mut bed, sensor, 0..LIMIT);

        let logger = bed.connect_with(v3(durable("logger")));
        bed.send(logger, publish("lab/heat", "excess", QOS1, 1));
        // A PUBACK would fail this call.
        assert_eq!(bed.drain_payloads(logger), readings(0..LIMIT));
        bed.send(logger, publish("lab/heat", "later", QOS1, 2));
        bed.advance(WAIT);
        assert_eq!(bed.next(logger), None);
        assert!(!bed.is_open(logger));
        assert!(bed.payloads_of("logger").is_empty());
    }
}

#[test]
fn one_member_with_little_space_causes_no_drop() {
    let (mut bed, sensor) = with_logger(THREE, Overflow::DropNewest);
    publish_readings(&mut bed, sensor, 0..60);
    for (node, number) in (1..=3).zip(60..) {
        bed.set_disk_space(&[node], DiskSpace { bytes: 1 << 29, reserve: 0 });
        publish_readings(&mut bed, sensor, number..number + 1);
        bed.set_disk_space(&[node], DiskSpace { bytes: 1 << 32, reserve: 0 });
    }
    assert_eq!(bed.resume("logger"), readings(0..63));
}

#[test]
fn full_voter_supports_a_new_leader_during_a_replica_move() {
    let (mut bed, sensor) = with_logger(ClusterSize::cluster(3, 1, 3), Overflow::DropNewest);
    let leader = bed.leaders(1)[0];
    let (full, lost) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    bed.start(4);
    bed.set_disk_space(&[full], DiskSpace { bytes: 1 << 20, reserve: 3 << 19 });
    publish_readings(&mut bed, sensor, 0..3);
    // The leader and node 4 are a majority of the assignment, but node 4 has no vote yet.
    bed.request_change(MemberChange::Replace { old: NodeId(lost), new: NodeId(4), address: String::new() });
    assert!(!bed.metadata(full).assignments()[&ShardId(0)].settled);
    bed.kill(leader);
    bed.kill(lost);
    bed.start(leader);
    bed.advance(4 * WAIT);
    assert!(bed.metadata(full).assignments()[&ShardId(0)].settled, "{:?}", bed.health(full));
    assert_eq!(bed.resume("logger"), readings(0..3));
}

#[test]
fn absent_session_is_full_across_shards_until_it_returns() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
        bed.add_absent_subscriber("guard", "lab/0");
        spread(&mut bed, sensor, LIMIT);
        bed.set_free_space(1 << 29);
        spread(&mut bed, sensor, 10);
        assert_eq!(bed.payloads_of("guard").len(), 2);
        let logger = bed.connect("logger", true);
        assert_eq!(bed.drain(logger).len(), LIMIT, "{shape:?}");
        bed.drop_connection(logger);
        spread(&mut bed, sensor, 10);
        assert_eq!(bed.resume("logger").len(), 10);
    }
}

#[test]
fn remaining_replica_is_repaired_before_the_others_are_given_up() {
    // A segment file that is lost on all replicas must not block the reduction to one replica.
    for is_one_lost in [false, true] {
        let (mut bed, sensor) = with_logger(ClusterSize::cluster(3, 1, 3), Overflow::DropNewest);
        publish_readings(&mut bed, sensor, 0..200);
        // The standby gets the last readings with a heartbeat.
        bed.advance(2 * TICK);
        let mut intact = files(&mut bed, 1);
        for (node, name) in (1..=3).cycle().zip(intact.keys()) {
            bed.files(node).0.remove(name);
        }
        if is_one_lost {
            let (name, _) = intact.pop_first().expect("a file");
            (1..=3).for_each(|node| drop(bed.files(node).0.remove(&name)));
        }
        bed.change_members(MemberChange::Replicas(1));
        let left: Vec<String> = (1..=3).flat_map(|node| files(&mut bed, node).into_keys()).collect();
        assert_eq!(left, Vec::from_iter(intact.into_keys()));
    }
}

#[test]
fn file_that_is_put_back_ends_the_alert() {
    let (mut bed, sensor) = with_logger(SINGLE, Overflow::DropNewest);
    bed.add_absent_subscriber("archive", "lab/#");
    publish_readings(&mut bed, sensor, 0..200);
    let intact = files(&mut bed, 1);
    corrupt(&mut bed, 1, "reading 0150");
    assert_eq!((bed.resume("logger"), damaged_files(&mut bed, 1)), (readings(0..150), 1));
    bed.files(1).0.extend(intact);
    bed.advance(2 * WAIT);
    assert_eq!(damaged_files(&mut bed, 1), 0);
}
