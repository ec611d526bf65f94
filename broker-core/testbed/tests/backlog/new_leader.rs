//! A new leader lacks a segment file, and needs a lagging replica for its quorum.

use super::expiry::publish_expiring;
use super::{WAIT, corrupt, damaged_files, files, publish_readings, readings, with_logger};
use broker_core::internal::backlog::Overflow;
use quorate_testbed::prelude::*;

/// Three replicas, of which node 1 is down. Also returns the connection of a publisher.
fn with_lagging_replica() -> (Testbed, ConnId) {
    let (mut bed, sensor) = with_logger(ClusterSize::cluster(3, 1, 3), Overflow::DropNewest);
    bed.kill(1);
    bed.advance(WAIT);
    (bed, sensor)
}

/// Deletes the segment file that holds `reading`.
fn remove(bed: &mut Testbed, node: u32, reading: &str) {
    let holds = |bytes: &[u8]| bytes.windows(reading.len()).any(|window| window == reading.as_bytes());
    let (name, _) = files(bed, node).into_iter().find(|(_, bytes)| holds(bytes)).expect("a file");
    bed.files(node).0.remove(&name);
}

#[test]
fn files_deleted_ahead_of_the_durable_commit_index_do_not_block_the_shard() {
    let (mut bed, sensor) = with_lagging_replica();
    publish_expiring(&mut bed, sensor, 200, 20);
    bed.advance(WAIT);
    assert!(!files(&mut bed, 2).is_empty());
    // Restart as soon as the files are deleted, before a later entry records the commit index.
    let is_deleted = (0..500).any(|_| {
        bed.advance(Duration::from_millis(100));
        files(&mut bed, 2).is_empty()
    });
    assert!(is_deleted);
    bed.kill(2);
    bed.kill(3);
    bed.start(2);
    bed.advance(WAIT);
    let queued = bed.health(2).backlog.expect("the health report includes the backlog").bytes;
    let stored = files(&mut bed, 2).values().map(Vec::len).sum::<usize>() as u64;
    assert!(queued > stored + 2_000, "the recovered state must refer to deleted files");
    bed.start(1);
    bed.advance(3 * WAIT);
    assert_eq!(bed.leaders(1), bed.leaders(2));
    assert_eq!((damaged_files(&mut bed, 1), damaged_files(&mut bed, 2)), (0, 0));
    bed.check();
}

#[test]
fn file_that_the_leader_cannot_read_is_fetched_from_another_replica_before_the_snapshot_is_installed() {
    let damages: [fn(&mut Testbed, u32, &str); 2] = [corrupt, remove];
    for damage in damages {
        let (mut bed, sensor) = with_lagging_replica();
        publish_readings(&mut bed, sensor, 0..200);
        bed.advance(WAIT);
        let intact = files(&mut bed, 3);
        // Either node may win the election, and then needs node 1 to commit an entry.
        damage(&mut bed, 2, "reading 0100");
        damage(&mut bed, 3, "reading 0150");
        bed.kill(3);
        bed.restart_node(2);
        bed.start(3);
        bed.unlink(2, 3);
        bed.start(1);
        bed.advance(3 * WAIT);
        assert!(files(&mut bed, 1) == intact);
        let mut events = bed.events.iter().filter(|reported| reported.node == 1);
        let is_repaired = events.any(|reported| matches!(reported.event, Event::SegmentRepaired { .. }));
        assert!(!is_repaired, "installed too early");
    }
}

#[test]
fn snapshot_waits_for_an_intact_copy_of_a_corrupt_file() {
    assert_snapshot_waits_after(corrupt);
}

#[test]
fn snapshot_waits_for_a_copy_of_a_deleted_file() {
    assert_snapshot_waits_after(remove);
}

fn assert_snapshot_waits_after(damage: fn(&mut Testbed, u32, &str)) {
    let (mut bed, sensor) = with_lagging_replica();
    publish_readings(&mut bed, sensor, 0..200);
    bed.advance(WAIT);
    let intact = files(&mut bed, 3);
    damage(&mut bed, 2, "reading 0100");
    bed.kill(3);
    bed.restart_node(2);
    bed.events.clear();
    bed.start(1);
    bed.advance(3 * WAIT);
    assert!(!bed.has_event(|event| matches!(event, Event::StateTaken { shard: ShardId(0), .. })));
    assert_eq!(damaged_files(&mut bed, 2), 1);
    bed.start(3);
    bed.advance(3 * WAIT);
    (1..=3).for_each(|node| assert!(files(&mut bed, node) == intact, "node {node}"));
    assert_eq!(bed.resume("logger"), readings(0..200));
}
