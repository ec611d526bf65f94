//! Reads as much as possible from a data directory that recovery may refuse. Writes nothing.
//!
//! A damaged byte in a header, a record or a snapshot chunk is corrected by its checksum. Wider
//! damage is skipped, which leaves gaps between the records.

use super::data::{Snapshot, WalRecord};
use super::disk::Disk;
use super::error::WalError;
use super::frame::{self, SalvagedRecords as SalvagedFrames};
use super::header::{HEADER_BYTES, u32_at};
use super::recovery::WalFiles;
use super::repair::repair;
use super::segment::{DATA_START, WalSegment};
use super::snapshot;
use crate::base::ids::{Lsn, NodeId};
use bytes::Bytes;

/// The readable contents of a data directory.
#[derive(Debug, Default)]
pub(crate) struct SalvagedWal {
    /// The node that the directory belongs to. `None` if no file is readable.
    pub(crate) node: Option<NodeId>,
    /// The snapshot from which the records continue.
    pub(crate) snapshot: Option<Snapshot>,
    /// The readable records after the snapshot, in order.
    pub(crate) records: Vec<WalRecord>,
    /// The last record that is known to have been durable. It may be lost.
    pub(crate) last: Lsn,
    /// Whether the newest WAL file is unreadable, so that records after `last` may be lost too.
    pub(crate) is_end_unreadable: bool,
    /// Human-readable descriptions of the damage that was found.
    pub(crate) findings: Vec<String>,
}

/// Reads the data directory on `disk`.
///
/// # Errors
/// If the directory cannot be listed, or a file has a newer format.
pub(crate) fn salvage(disk: &mut impl Disk) -> Result<SalvagedWal, WalError> {
    let files = WalFiles::list(disk)?;
    let mut found = SalvagedWal::default();
    let mut segments = Vec::new();
    for name in &files.segments {
        let decoded = found
            .read_file(disk, name, DATA_START)
            .and_then(|(node, sector)| Ok((WalSegment::decode(node, name, &sector, disk.len(name)?)?, node)));
        if let Some(((segment, _), node)) = found.tolerate(name, decoded)? {
            found.node = Some(node);
            segments.push(segment);
        }
    }
    found.is_end_unreadable = files.segments.last() != segments.last().map(|segment| &segment.name);
    found.choose_snapshot(disk, &files.snapshots, segments.first().map(|segment| segment.first))?;
    let base = found.snapshot.as_ref().map_or(Lsn(0), |snapshot| snapshot.upto);
    let named = files.snapshots.iter().filter_map(|name| snapshot::upto(name));
    found.last =
        named.chain(segments.last().map(|segment| Lsn(segment.first.0 - 1))).max().unwrap_or_default();
    for (index, segment) in segments.iter().enumerate() {
        if segments.get(index + 1).is_none_or(|next| next.first > base.next()) {
            let is_read = found.read_segment(disk, segment, base)?;
            found.is_end_unreadable |= !is_read && index + 1 == segments.len();
        }
    }
    // After a power loss, unsynced records can survive beyond a torn one. None was acknowledged.
    let mut previous = base;
    let last = found.last;
    found.records.retain(|record| {
        let is_kept = record.lsn > previous && (record.lsn <= last || record.lsn == previous.next());
        previous = if is_kept { record.lsn } else { previous };
        is_kept
    });
    found.last = last.max(previous);
    Ok(found)
}

impl SalvagedWal {
    /// Records the error of an unreadable file, unless the file is merely too new.
    fn tolerate<T>(&mut self, file: &str, result: Result<T, WalError>) -> Result<Option<T>, WalError> {
        let why = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error @ WalError::NewerFormat { .. }) => return Err(error),
            Err(WalError::Unreadable { reason, .. }) => reason.to_owned(),
            Err(WalError::Disk(error)) => error.to_string(),
            Err(_) => "its header is invalid".to_owned(),
        };
        self.findings.push(format!("{file} is unreadable: {why}"));
        Ok(None)
    }

    /// Reads up to `limit` bytes of a file, corrects its header, and returns the header's node ID.
    fn read_file(
        &mut self,
        disk: &mut impl Disk,
        name: &str,
        limit: usize,
    ) -> Result<(NodeId, Vec<u8>), WalError> {
        let length = usize::try_from(disk.len(name)?).unwrap_or(usize::MAX);
        let mut bytes = disk.read_at(name, 0, length.min(limit))?;
        let Some(header) = bytes.first_chunk_mut::<HEADER_BYTES>() else {
            return Ok((NodeId::default(), bytes));
        };
        let (mut zeroed, stored) = (*header, u32_at(header, 12));
        zeroed[12..16].fill(0);
        if crc32c::crc32c(&zeroed) != stored && repair(&mut zeroed, 0, stored) {
            let crc = crc32c::crc32c(&zeroed);
            zeroed[12..16].copy_from_slice(&crc.to_le_bytes());
            *header = zeroed;
            self.findings.push(format!("a damaged byte in the header of {name} was corrected"));
        }
        Ok((NodeId(u32_at(header, 24)), bytes))
    }

    /// Selects the newest readable snapshot. Error correction is tried on a damaged snapshot only if neither
    /// an older snapshot nor the log, which starts at `first`, can replace it.
    fn choose_snapshot(
        &mut self,
        disk: &mut impl Disk,
        names: &[String],
        first: Option<Lsn>,
    ) -> Result<(), WalError> {
        for (index, name) in names.iter().enumerate().rev() {
            let older = names[..index].last().and_then(|name| snapshot::upto(name)).unwrap_or_default();
            let is_replaceable = first.is_some_and(|first| first <= older.next());
            let decoded = self.read_file(disk, name, usize::MAX).and_then(|(node, mut bytes)| {
                let corrected = if is_replaceable { 0 } else { snapshot::repair_chunks(&mut bytes) };
                Ok((snapshot::decode(node, name, &Bytes::from(bytes))?.0, node, corrected))
            });
            if let Some((snapshot, node, corrected)) = self.tolerate(name, decoded)? {
                if corrected > 0 {
                    self.findings
                        .push(format!("a damaged byte was corrected in {corrected} of the chunks of {name}"));
                }
                (self.snapshot, self.node) = (Some(snapshot), Some(node));
                break;
            }
        }
        Ok(())
    }

    /// Adds the records of `segment` after `base`. Returns false if the file cannot be read.
    fn read_segment(
        &mut self,
        disk: &mut impl Disk,
        segment: &WalSegment,
        base: Lsn,
    ) -> Result<bool, WalError> {
        let length = usize::try_from(segment.bytes).unwrap_or(usize::MAX);
        let bytes = disk.read_at(&segment.name, 0, length).map_err(WalError::from);
        let Some(bytes) = self.tolerate(&segment.name, bytes)? else { return Ok(false) };
        let SalvagedFrames { records, corrected, durable } =
            frame::salvage(bytes, DATA_START, segment.salt, segment.first);
        for lsn in corrected.into_iter().filter(|lsn| *lsn > base) {
            self.findings.push(format!("a damaged byte in record {lsn} of {} was corrected", segment.name));
        }
        self.last = self.last.max(durable);
        self.records.extend(records.into_iter().filter(|record| record.lsn > base));
        Ok(true)
    }
}
