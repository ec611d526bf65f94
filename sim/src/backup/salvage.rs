//! Runs the code of `quorate backup --data` on copies of the nodes' data directories.

use crate::disk::SimDisk;
use crate::history::{DamagedRange, ReportedLosses, SalvageReport};
use crate::markers::CoreHooks;
use crate::scenario::{FaultKind, Scenario};
use broker_core::ids::{Lsn, NodeId, ShardId};
use broker_core::internal::backup::{BackupError, SalvagedData};
use broker_core::internal::markers::install;
use broker_core::time::WallTime;
use broker_core::wal::{DataDirId, Wal, WalOptions};
use sans_io_sim::Rng;
use sans_io_sim::disk::Disk;
use std::io::Cursor;
use std::rc::Rc;

/// The prefixes of the names of the files that can be damaged.
const FILE_KINDS: [&str; 4] = ["wal-", "wal-", "snapshot-", "messages-"];

/// Salvages the `disks` that the fault `kind` leaves, at Unix time `wall`. Returns the report, and the
/// backup's file. The disks are not changed.
pub(crate) fn salvage(
    scenario: &Scenario,
    kind: &FaultKind,
    mut disks: Vec<(NodeId, Disk)>,
    wall: WallTime,
) -> (SalvageReport, Result<Vec<u8>, BackupError>) {
    let FaultKind::Salvage { directories, power, damaged_bytes, .. } = *kind else {
        unreachable!("only a `Salvage` fault selects directories")
    };
    // The replay of a log must not count as the work of a running node.
    let _installed = install(Rc::new(CoreHooks::default()));
    let mut rng = Rng::from_seed(scenario.seed).fork("salvage");
    disks.sort_by_cached_key(|_| rng.next_u64());
    disks.truncate(directories.into());
    for (_, disk) in &mut disks {
        *disk = disk.copy();
        match power {
            true => _ = disk.power_loss(&mut rng),
            false => disk.process_crash(),
        }
    }
    let victim = disks.iter_mut().max_by_key(|_| rng.next_u64()).filter(|_| damaged_bytes > 0);
    let damage = victim.and_then(|(node, disk)| damage(*node, disk, damaged_bytes, &mut rng));

    let (mut salvage, mut usable) =
        (SalvagedData::new(|time| format!("{} ms", time.as_millis())), Vec::new());
    let mut report = SalvageReport { damage, ..SalvageReport::default() };
    for (node, disk) in disks {
        let mut disk = SimDisk::from(disk);
        report.directories.push(node);
        // The operator omits a directory that the command refuses.
        match salvage.add(&format!("node-{node}"), &mut disk) {
            Ok(()) => usable.push(disk),
            Err(error) => report.refused.push((node, error.to_string())),
        }
    }
    let settings = salvage.settings().iter().map(|(key, value)| (key.to_owned(), value.clone())).collect();
    let (mut file, origin) = (Cursor::new(Vec::new()), (rng.next_u64(), wall, "a simulation".to_owned()));
    let result = salvage.write(&mut usable, &mut file, origin, settings, drop).map(|summary| {
        report.losses = read_losses(scenario, &summary.warnings, report.damage.as_ref());
        report.warnings = summary.warnings;
        file.into_inner()
    });
    (report, result)
}

/// Damages consecutive bytes of one file. Changes nothing and returns `None` if the disk has no file of the
/// drawn kind, or if the damage would look like a torn last write, which no reader of the log can report.
fn damage(node: NodeId, disk: &mut Disk, bytes: u16, rng: &mut Rng) -> Option<DamagedRange> {
    let (damaged, prefix) = (disk.copy(), *rng.pick(&FILE_KINDS));
    let (file, offset) = damaged.rot_random(prefix, rng)?;
    for next in 1..u64::from(bytes) {
        damaged.rot(&file, offset + next, 0xa5);
    }
    if bytes > 1 && last_record(node, &damaged).is_some_and(|last| Some(last) != last_record(node, disk)) {
        return None;
    }
    *disk = damaged;
    Some(DamagedRange { node, file, bytes })
}

/// The last record that a starting node would recover. `None` if the node would refuse to start.
fn last_record(node: NodeId, disk: &Disk) -> Option<Lsn> {
    let options = WalOptions { node, data_id: DataDirId(0), segment_bytes: WalOptions::SEGMENT_BYTES };
    let (_, recovered) = Wal::read(SimDisk::from(disk.copy()), options).ok()?;
    let covered = recovered.snapshot.map(|snapshot| snapshot.upto);
    Some(recovered.records.last().map(|record| record.lsn).or(covered).unwrap_or_default())
}

/// Reads the warnings as the operator would. A warning that is not recognized excuses no loss.
fn read_losses(scenario: &Scenario, warnings: &[String], damage: Option<&DamagedRange>) -> ReportedLosses {
    let all = || (0..).map(ShardId).take(scenario.shards());
    let mut losses = ReportedLosses::default();
    for warning in warnings {
        let between = |before: &str, after: &str| Some(warning.split_once(before)?.1.split_once(after)?.0);
        let number =
            |before, after| between(before, after).and_then(|text| text.parse().ok()).unwrap_or(0_u64);
        let shards: Vec<ShardId> = match between(" shards (", ") have") {
            Some(list) => list.split(", ").filter_map(|shard| shard.parse().ok()).map(ShardId).collect(),
            None => all().collect(),
        };
        // The number of records in an unreadable log file is unknown.
        let is_log_unreadable = damage.is_some_and(|DamagedRange { file, .. }| {
            file.starts_with("wal-") && warning.contains(&format!("{file} is unreadable"))
        });
        if warning.contains("have no usable replica") || is_log_unreadable {
            losses.missing_shards.extend(shards);
        } else if warning.contains("have too few intact replicas") {
            losses.stale_shards.extend(shards);
        }
        losses.records += number("are lost, ", " in all");
        losses.messages += number("MISSING: ", " queued messages");
        losses.is_log_truncated |= warning.contains("is lost, so records");
        losses.are_settings_stale |= warning.contains("may lack their latest changes");
    }
    losses
}
