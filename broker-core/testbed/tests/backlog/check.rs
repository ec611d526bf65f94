//! One damaged file makes a node check all its files.

use super::{WAIT, damaged_files, files, publish_readings, with_logger};
use broker_core::Broker as _;
use broker_core::internal::activity::Diagnostics;
use broker_core::internal::backlog::{Overflow, SegmentFiles};
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

type FileContents = BTreeMap<String, Vec<u8>>;

/// Nodes with so many files that the scrub needs minutes. Also returns the intact files.
fn with_backlog(shape: ClusterSize) -> (Testbed, FileContents) {
    let (mut bed, sensor) = with_logger(shape, Overflow::DropNewest);
    publish_readings(&mut bed, sensor, 0..400);
    bed.advance(WAIT);
    let intact = files(&mut bed, 1);
    assert!(intact.len() > 30, "{} files", intact.len());
    (bed, intact)
}

fn segment_files(bed: &mut Testbed) -> &mut SegmentFiles {
    Diagnostics::of(bed.node_mut(1)).expect("the broker is a node").segment_files()
}

/// Deletes, truncates or corrupts each of `names` on node 1.
fn damage<'a>(bed: &mut Testbed, names: impl Iterator<Item = &'a String>) {
    for (nth, name) in names.enumerate() {
        let disk = &mut bed.files(1).0;
        match nth % 3 {
            0 => disk.get_mut(name).expect("the file exists")[0] ^= 1,
            1 => disk.get_mut(name).expect("the file exists").truncate(1),
            _ => drop(disk.remove(name)),
        }
    }
}

fn tolerated_failures(bed: &Testbed) -> usize {
    bed.health(1).tolerance().expect("the voters are known").now
}

/// Advances in small steps until `condition` holds, for at most two intervals of the scrub.
fn advance_until(bed: &mut Testbed, condition: impl Fn(&mut Testbed) -> bool) {
    let holds = (0..1_000).any(|_| {
        bed.advance(Duration::from_millis(10));
        condition(bed)
    });
    assert!(holds, "{:?}", bed.health(1));
}

#[test]
fn member_counts_as_a_copy_again_only_when_all_its_files_are_repaired() {
    let (mut bed, intact) = with_backlog(THREE);
    damage(&mut bed, intact.keys());
    advance_until(&mut bed, |bed| bed.has_event(|event| matches!(event, Event::SegmentDamaged { .. })));
    assert_eq!((tolerated_failures(&bed), bed.health(1).why_unready()), (0, None));
    advance_until(&mut bed, |bed| tolerated_failures(bed) == 1);
    assert!(files(&mut bed, 1) == intact);
    let polls = [(); 2].map(|()| segment_files(&mut bed).poll_damage());
    assert_eq!(polls, [intact.len(), 0]);
}

#[test]
fn one_suspect_file_leads_to_the_others() {
    let (mut bed, intact) = with_backlog(THREE);
    damage(&mut bed, intact.keys().rev().step_by(4));
    let newest = segment_files(&mut bed).expected().last();
    segment_files(&mut bed).check(newest);
    bed.advance(Duration::from_secs(1));
    assert!(files(&mut bed, 1) == intact);
}

#[test]
fn check_has_one_read_in_flight_and_intact_files_raise_no_warning() {
    let (mut bed, _) = with_backlog(THREE);
    segment_files(&mut bed).check_all();
    for _ in 0..3 {
        bed.node_mut(1).drain(&mut Vec::new());
    }
    assert_eq!(bed.node_mut(1).segment_port().expect("a node has a port").requests.len(), 1);
    assert!(segment_files(&mut bed).is_checking() && bed.health(1).is_green());
    bed.advance(Duration::from_secs(1));
    assert!(!segment_files(&mut bed).is_checking() && bed.health(1).is_green());
}

#[test]
fn file_that_is_missing_at_the_start_and_on_all_peers_keeps_the_member_incomplete() {
    let (mut bed, intact) = with_backlog(ClusterSize::cluster(3, 1, 3));
    // Without a recent snapshot, a replay of the log would seal the file again.
    bed.node_mut(1).request_snapshot();
    bed.advance(WAIT);
    let lost = intact.keys().next().expect("a file");
    bed.kill(1);
    (1..=3).for_each(|node| drop(bed.files(node).0.remove(lost)));
    bed.start(1);
    bed.advance(2 * WAIT);
    assert!(!files(&mut bed, 1).contains_key(lost));
    assert_eq!(tolerated_failures(&bed), 0);
    bed.files(2).0.extend(intact.clone());
    bed.advance(3 * WAIT);
    assert!(files(&mut bed, 1) == intact);
    assert_eq!(tolerated_failures(&bed), 1);
}

#[test]
fn single_node_finds_all_damaged_files_and_all_that_are_put_back() {
    let (mut bed, intact) = with_backlog(SINGLE);
    damage(&mut bed, intact.keys());
    bed.advance(2 * WAIT);
    assert_eq!(damaged_files(&mut bed, 1), intact.len());
    bed.files(1).0.extend(intact);
    bed.advance(2 * WAIT);
    assert_eq!(damaged_files(&mut bed, 1), 0);
}
