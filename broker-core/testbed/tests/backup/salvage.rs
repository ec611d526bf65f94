//! Backups from the disks of stopped nodes.

use super::restore::{assert_is_populated, populated};
use broker_core::internal::backup::{BackupError, SalvagedData};
use quorate_testbed::prelude::*;
use quorate_testbed::{MemoryDisk, START};
use std::io::Cursor;

/// Salvages `disks`, and restores the result. Returns the target and the warnings.
pub(crate) fn rescue(disks: &[MemoryDisk]) -> Result<(Testbed, String), BackupError> {
    let mut salvage = SalvagedData::new(|time| format!("{} ms", time.as_millis()));
    for original in disks {
        let mut disk = original.clone();
        salvage.add("DIR", &mut disk)?;
        assert!(disk == *original, "salvage has changed the disk");
    }
    let settings = salvage.settings().iter().map(|(key, value)| (key.to_owned(), value.clone())).collect();
    let mut file = Cursor::new(Vec::new());
    let summary =
        salvage.write(&mut disks.to_vec(), &mut file, (1, START, "test".to_owned()), settings, drop)?;
    let mut target = Testbed::new(THREE);
    target.restore(file.get_ref())?;
    Ok((target, summary.warnings.join("\n")))
}

#[test]
fn last_survivor_has_everything_but_cannot_prove_it() {
    let mut source = populated(THREE);
    // A standby gets the last entries with a heartbeat.
    source.advance(2 * TICK);
    let disks = [1, 2].map(|node| source.take_files(node));
    let (mut target, warnings) = rescue(&disks[..1]).expect("salvaged");
    assert!(
        warnings.contains("Possibly stale: all 4 shards") && warnings.contains("nodes: 2, 3."),
        "{warnings}"
    );
    assert!(warnings.contains("access rules may lack their latest changes"), "{warnings}");
    assert_is_populated(&mut target);
    let (mut target, warnings) = rescue(&disks).expect("salvaged");
    assert_eq!(warnings, "", "two of three replicas have every committed entry");
    assert_is_populated(&mut target);
}

#[test]
fn member_whose_last_wal_file_is_unreadable_is_not_intact() {
    let mut source = Testbed::with(THREE, |config| config.snapshot_log_bytes = 2_000);
    source.add_absent_subscriber("logger", "a");
    let sensor = source.connect("sensor", false);
    (0..50).for_each(|n| source.publish(sensor, message("a", &n.to_string())));
    source.advance(Duration::from_secs(5));
    // A directory without any readable WAL file cannot be salvaged, so node 2 needs two.
    let has_two_files = (0..1_000).any(|_| {
        source.publish(sensor, message("a", &"more".repeat(250)));
        source.files(2).0.keys().filter(|name| name.starts_with("wal-")).count() > 1
    });
    assert!(has_two_files);
    // Node 2 fails first. Otherwise it would log the other failure, and compact its log.
    let mut disks = [2, 1].map(|node| source.take_files(node));
    disks.reverse();
    assert_eq!(rescue(&disks).expect("salvaged").1, "");
    let (_, last) = disks[1].0.iter_mut().rfind(|(name, _)| name.starts_with("wal-")).expect("a WAL file");
    last[..64].fill(0xee);
    let (_, warnings) = rescue(&disks).expect("salvaged");
    assert!(
        warnings.contains("Possibly stale: all 4 shards") && warnings.contains("nodes: 2, 3."),
        "{warnings}"
    );
}

#[test]
fn most_recent_replica_wins_in_either_order() {
    let mut source = Testbed::new(THREE);
    source.add_absent_subscriber("logger", "#");
    let stale = source.take_files(3);
    source.advance(Duration::from_secs(5));
    let sensor = source.connect("sensor", false);
    source.publish(sensor, message("a", "late"));
    let current = source.take_files(1);
    for disks in [[stale.clone(), current.clone()], [current, stale]] {
        assert_eq!(rescue(&disks).expect("salvaged").0.payloads_of("logger"), ["late"]);
    }
}

#[test]
fn missing_shards_are_named_and_surviving_queues_are_kept() {
    let mut source = Testbed::new(FIVE);
    let names: Vec<String> = (0..12).map(|n| format!("logger{n}")).collect();
    names.iter().for_each(|name| source.add_absent_subscriber(name, "#"));
    let sensor = source.connect("sensor", false);
    (0..30).for_each(|n| source.publish(sensor, message(&format!("t{n}"), &n.to_string())));
    let (mut target, warnings) = rescue(&[source.take_files(1)]).expect("salvaged");
    assert!(warnings.contains("MISSING") && warnings.contains("were rebuilt"), "{warnings}");
    let first = target.payloads_of(&names[0]);
    assert!((1..30).contains(&first.len()), "{first:?}");
    names[1..].iter().for_each(|name| assert_eq!(target.payloads_of(name), first, "{name}"));
}

#[test]
fn unrelated_directories_are_not_merged() {
    let mut other = Testbed::with(THREE, |config| config.wall_at_zero = START + Duration::from_secs(1));
    let (member, foreign, single) =
        (populated(THREE).take_files(1), other.take_files(2), populated(SINGLE).take_files(1));
    for disks in [&[member.clone(), foreign][..], &[member, single], &[MemoryDisk::default()]] {
        assert!(matches!(rescue(disks), Err(BackupError::Unsalvageable(_))));
    }
}

#[test]
fn one_damaged_byte_anywhere_in_a_record_or_header_loses_nothing() {
    let mut disk = populated(SINGLE).take_files(1);
    let (_, record) = disk.find("wal-", b"030");
    for at in (0..64).step_by(3).chain(record - 64..record + 16) {
        let mut damaged = disk.clone();
        damaged.find("wal-", b"030").0[at] ^= 0xa5;
        let (mut target, warnings) = rescue(&[damaged]).expect("salvaged");
        assert!(!warnings.contains("lost"), "byte {at}: {warnings}");
        assert_is_populated(&mut target);
    }
}

#[test]
fn damaged_byte_in_every_snapshot_loses_nothing() {
    let mut source = Testbed::with(SINGLE, |config| config.snapshot_log_bytes = 4 << 10);
    source.add_absent_subscriber("logger", "a");
    let sensor = source.connect("sensor", false);
    for n in 0..200 {
        source.publish(sensor, message("a", &format!("{n:03}{}", "x".repeat(2_000))));
        source.advance(Duration::from_millis(100));
    }
    let mut disk = source.take_files(1);
    disk.0
        .iter_mut()
        .filter(|(name, _)| name.starts_with("snapshot-"))
        .for_each(|(_, file)| file[1_000] ^= 1);
    let (mut target, warnings) = rescue(&[disk]).expect("salvaged");
    assert!(warnings.contains("was corrected") && !warnings.contains("lost"), "{warnings}");
    assert_eq!(target.payloads_of("logger").len(), 200);
}

#[test]
fn lost_records_cost_only_their_own_contents() {
    let mut source = Testbed::new(SINGLE);
    let (logger, sensor) = (source.connect("logger", false), source.connect("sensor", false));
    source.subscribe(logger, "a");
    // The lost records hold a message, a new session and a reconnect of the publisher.
    source.publish(sensor, message("a", "lost-message"));
    source.connect("lost-session", false);
    let sensor = source.connect("sensor", true);
    source.connect("lost-last", false);
    source.drain(logger);
    source.drop_connection(logger);
    source.add_absent_subscriber("late", "a");
    ["1", "2"].into_iter().for_each(|text| source.publish(sensor, message("a", text)));
    let mut disk = source.take_files(1);
    let (_, from) = disk.find("wal-", b"lost-message");
    let (file, to) = disk.find("wal-", b"lost-last");
    file[from..to + 4].fill(0xee);
    let (mut target, warnings) = rescue(&[disk]).expect("salvaged");
    assert!(warnings.contains("are lost, 4 in all, written after 180000000"), "{warnings}");
    assert_eq!(target.payloads_of("logger"), ["1", "2"]);
    assert_eq!(target.payloads_of("late"), ["1", "2"]);
}
