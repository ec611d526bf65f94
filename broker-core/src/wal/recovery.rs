//! Crash recovery: reads and validates the data directory without modifying it.
//!
//! The log ends at the first invalid frame of the last segment. The record expected there was
//! either never written, or unsynced at a power loss (*later* records may have survived, because
//! sectors reach the disk in any order), or durable and then corrupted. Recovery decides from the
//! highest LSN that is *proven* to have been durable, using three invariants:
//! - all records of a segment are synced before the next segment is created;
//! - each frame states the LSN that was durable when the frame was written;
//! - a snapshot gets its final name only after all records that it covers are durable.
//!
//! An invalid frame at or below the proven LSN is corruption; above it, a torn tail. The proven LSN
//! is never too high, so a torn tail is never reported as corruption. However, corruption of the
//! last synced batch looks like a torn tail if nothing was written after it. `Wal::attest` closes
//! that gap when the log is idle.

use super::data::{DataDirId, Recovered, RecoveryReport, Snapshot, TornTail, UnreadableSnapshot, WalRecord};
use super::disk::Disk;
use super::error::WalError;
use super::frame::{self, SegmentScan};
use super::header::FileIdentity;
use super::segment::{self, DATA_START, WalSegment};
use super::{snapshot, space};
use crate::base::ids::{Lsn, NodeId};
use bytes::Bytes;

/// The validated contents of a data directory.
#[derive(Debug)]
pub(super) struct RecoveryScan {
    /// The ID of the data directory, which is the same in the headers of all its files.
    pub(super) data: DataDirId,
    /// All segments, in order; at least one.
    pub(super) segments: Vec<WalSegment>,
    /// The snapshots to keep: the one that was loaded, and its predecessor if there is one.
    pub(super) kept: Vec<Lsn>,
    /// The directory listing, used to find spares and an unfinished snapshot.
    pub(super) files: WalFiles,
    /// The snapshot and records to pass to the core.
    pub(super) recovered: Recovered,
    /// The on-disk size of the records in `recovered`.
    pub(super) log_bytes: u64,
    /// The last record of the log.
    pub(super) last: Lsn,
    /// The highest LSN that is proven to be durable.
    pub(super) proven: Lsn,
    /// The frames at the end of the log that may be unsynced.
    pub(super) tail: UnsyncedTail,
    /// A summary for the node's diagnostic log.
    pub(super) report: RecoveryReport,
}

/// The valid frames at the end of the last segment that are not proven to be durable.
#[derive(Debug)]
pub(super) struct UnsyncedTail {
    /// The offset in the segment of the first frame that is not proven to have been synced.
    pub(super) unproven_at: usize,
    /// The bytes of the frames that are valid but not proven to have been synced.
    pub(super) unproven: Bytes,
}

/// The file names in the data directory, grouped by file type.
#[derive(Debug, Default)]
pub(super) struct WalFiles {
    /// Segment files, oldest first.
    pub(super) segments: Vec<String>,
    /// Snapshot files, oldest first.
    pub(super) snapshots: Vec<String>,
    /// Spare files (preallocated or recycled segments), sorted by number.
    pub(super) spares: Vec<String>,
    /// Whether the temporary file of an unfinished snapshot exists.
    pub(super) temporary: bool,
    /// Whether the temporary file of an unfinished spare exists.
    pub(super) unfinished_spare: bool,
}

impl WalFiles {
    pub(super) fn list<D: Disk>(disk: &mut D) -> Result<WalFiles, WalError> {
        let mut files = WalFiles::default();
        for name in disk.list()? {
            if segment::number(&name).is_some() {
                files.segments.push(name);
            } else if snapshot::upto(&name).is_some() {
                files.snapshots.push(name);
            } else if space::spare_number(&name).is_some() {
                files.spares.push(name);
            } else if name == snapshot::TEMPORARY {
                files.temporary = true;
            } else if name == space::TEMPORARY {
                files.unfinished_spare = true;
            }
        }
        Ok(files)
    }

    /// Whether the directory has no log: it is unused, or the first start was interrupted before
    /// the first segment was renamed into place.
    pub(super) fn is_new(&self) -> bool {
        self.segments.is_empty() && self.snapshots.is_empty()
    }
}

/// Reads and validates the data directory of `node`, which must not be new.
pub(super) fn scan_directory<D: Disk>(
    disk: &mut D,
    node: NodeId,
    files: WalFiles,
) -> Result<RecoveryScan, WalError> {
    let mut owner = FileIdentityCheck { node, data: None };
    let segments = read_headers(disk, &mut owner, &files.segments)?;
    let (base, unreadable) = read_snapshot(disk, &mut owner, &files.snapshots)?;
    let base_upto = base.as_ref().map_or(Lsn(0), |snapshot| snapshot.upto);
    let named: Vec<Lsn> = files.snapshots.iter().filter_map(|name| snapshot::upto(name)).collect();
    let needed = first_needed(&segments, base_upto, &named, unreadable.first())?;

    let (active, sealed) = segments.split_last().expect("the needed segment exists");
    let mut records = Vec::new();
    for (one, next) in sealed[needed.min(sealed.len())..].iter().zip(&segments[needed + 1..]) {
        records.extend(read_sealed(disk, one, next)?);
    }
    let bytes = Bytes::from(disk.read_at(&active.name, 0, to_usize(active.bytes))?);
    let scan = frame::scan(&bytes, DATA_START, active.salt, active.first, None);
    let beyond = frame::beyond(&bytes, scan.end, active.salt, scan.next);
    let known = Lsn(active.first.0 - 1).max(named.last().copied().unwrap_or_default());
    let proven = known.max(scan.durable).max(beyond.durable);
    if scan.next <= proven {
        let (file, offset) = (active.name.clone(), scan.end as u64);
        return Err(WalError::Damaged { file, offset, lsn: scan.next, proven });
    }
    let torn = (beyond.end > scan.end).then(|| TornTail {
        file: active.name.clone(),
        offset: scan.end as u64,
        bytes: (beyond.end - scan.end) as u64,
        lsn: scan.next,
    });
    let (last, tail) = (Lsn(scan.next.0 - 1), UnsyncedTail::of(&bytes, &scan, proven));
    records.extend(scan.records.into_iter().map(|(_, record)| record));
    records.retain(|record| record.lsn > base_upto);

    let report = RecoveryReport { segments: segments.len(), records: records.len(), torn, unreadable };
    let kept: Vec<Lsn> = named.into_iter().filter(|upto| *upto <= base_upto).collect();
    let kept = kept[kept.len().saturating_sub(2)..].to_vec();
    let log_bytes = records.iter().map(|record| frame::frame_bytes(record.body.len()) as u64).sum();
    let recovered = Recovered { snapshot: base, records };
    let data = owner.data.expect("a segment header has supplied the data ID");
    Ok(RecoveryScan { data, segments, kept, files, recovered, log_bytes, last, proven, tail, report })
}

impl UnsyncedTail {
    fn of(bytes: &Bytes, scan: &SegmentScan, proven: Lsn) -> UnsyncedTail {
        let first_unproven = scan.records.iter().find(|(_, record)| record.lsn > proven);
        let unproven_at = first_unproven.map_or(scan.end, |(at, _)| *at);
        UnsyncedTail { unproven_at, unproven: bytes.slice(unproven_at..scan.end) }
    }
}

/// Checks that the headers of all files have the same data directory ID.
struct FileIdentityCheck {
    node: NodeId,
    data: Option<DataDirId>,
}

impl FileIdentityCheck {
    fn agree(&mut self, file: &str, identity: FileIdentity) -> Result<(), WalError> {
        let expected = *self.data.get_or_insert(identity.data);
        if expected == identity.data {
            Ok(())
        } else {
            Err(WalError::OtherData { file: file.into(), found: identity.data, expected })
        }
    }
}

fn read_headers<D: Disk>(
    disk: &mut D,
    owner: &mut FileIdentityCheck,
    names: &[String],
) -> Result<Vec<WalSegment>, WalError> {
    let mut segments = Vec::with_capacity(names.len());
    for name in names {
        let first_sector = disk.read_at(name, 0, DATA_START)?;
        let (segment, identity) = WalSegment::decode(owner.node, name, &first_sector, disk.len(name)?)?;
        owner.agree(name, identity)?;
        segments.push(segment);
    }
    Ok(segments)
}

type UnreadableSnapshots = Vec<UnreadableSnapshot>;

/// Returns the newest readable snapshot, and any newer snapshots that are unreadable.
fn read_snapshot<D: Disk>(
    disk: &mut D,
    owner: &mut FileIdentityCheck,
    names: &[String],
) -> Result<(Option<Snapshot>, UnreadableSnapshots), WalError> {
    let mut unreadable = Vec::new();
    for name in names.iter().rev() {
        let bytes = disk.len(name)?;
        let bytes = Bytes::from(disk.read_at(name, 0, to_usize(bytes))?);
        match snapshot::decode(owner.node, name, &bytes) {
            Ok((snapshot, identity)) => {
                owner.agree(name, identity)?;
                return Ok((Some(snapshot), unreadable));
            }
            Err(WalError::Unreadable { file, reason }) => {
                unreadable.push(UnreadableSnapshot { file, reason: reason.into() });
            }
            Err(WalError::NotOurs { file }) => {
                unreadable.push(UnreadableSnapshot {
                    file,
                    reason: "the file does not start with a snapshot's magic number".into(),
                });
            }
            Err(fatal) => return Err(fatal),
        }
    }
    Ok((None, unreadable))
}

/// Returns the index of the segment that holds the first record after `base`, and checks that no
/// later segment is missing. Earlier gaps are harmless: a power loss during recycling can leave
/// them.
fn first_needed(
    segments: &[WalSegment],
    base: Lsn,
    named: &[Lsn],
    unreadable: Option<&UnreadableSnapshot>,
) -> Result<usize, WalError> {
    let from = base.next();
    let unreadable = unreadable.map(|snapshot| snapshot.file.clone());
    let Some(first) = segments.first() else {
        return Err(WalError::NoSegments { newest: named.last().copied().unwrap_or_default() });
    };
    let Some(needed) = segments.iter().rposition(|segment| segment.first <= from) else {
        let (upto, before) = (Lsn(first.first.0 - 1), first.name.clone());
        return Err(WalError::Missing { from, upto, before, unreadable });
    };
    for pair in segments[needed..].windows(2) {
        let [one, next] = pair else { continue };
        if one.seq + 1 != next.seq {
            // A segment is missing. Its first LSN is unknown without reading the preceding segment,
            // so report a range that includes the preceding segment's records.
            let (from, upto) = (one.first.max(from), Lsn(next.first.0 - 1));
            return Err(WalError::Missing { from, upto, before: next.name.clone(), unreadable });
        }
    }
    Ok(needed)
}

/// Reads the segment `one`, which is followed by the segment `next`. All records of `one` were
/// synced before `next` was created, so any invalid frame is corruption.
fn read_sealed<D: Disk>(
    disk: &mut D,
    one: &WalSegment,
    next: &WalSegment,
) -> Result<Vec<WalRecord>, WalError> {
    let bytes = Bytes::from(disk.read_at(&one.name, 0, to_usize(one.bytes))?);
    let scan = frame::scan(&bytes, DATA_START, one.salt, one.first, Some(next.first));
    if scan.next != next.first {
        let (file, offset, proven) = (one.name.clone(), scan.end as u64, Lsn(next.first.0 - 1));
        return Err(WalError::Damaged { file, offset, lsn: scan.next, proven });
    }
    Ok(scan.records.into_iter().map(|(_, record)| record).collect())
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a file's length fits usize")
}
