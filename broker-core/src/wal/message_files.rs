//! The files of message segments, and the requests with which the core has a driver access them.
//!
//! A file is immutable, and its name holds its length and checksum. Its content is opaque here.

use super::disk::{Disk, DiskError, DiskErrorKind};
use crate::base::backlog_policy::BacklogOptions;
use crate::base::ids::{Offset, ShardId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The name of a file while it is being written.
const TEMPORARY: &str = "messages.tmp";

/// Identifies the content of a message segment. All replicas of a shard compute the same IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SegmentId {
    pub(crate) shard: ShardId,
    /// The offset of the first message.
    pub(crate) first: Offset,
    pub(crate) len: u32,
    pub(crate) checksum: u32,
}

impl SegmentId {
    pub(crate) fn file_name(self) -> String {
        format!("messages-{:02x}-{:016x}-{:08x}-{:08x}", self.shard.0, self.first.0, self.len, self.checksum)
    }

    /// The segment that a file of this name holds.
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix("messages-")?.split('-');
        let mut next = || u64::from_str_radix(fields.next()?, 16).ok();
        let id = SegmentId {
            shard: ShardId(next()?.try_into().ok()?),
            first: Offset(next()?),
            len: next()?.try_into().ok()?,
            checksum: next()?.try_into().ok()?,
        };
        (id.file_name() == name).then_some(id)
    }

    /// The extent of the whole file.
    pub(crate) fn whole(self) -> Extent {
        Extent { segment: self, start: 0, len: self.len, checksum: self.checksum }
    }
}

/// A byte range of a segment, with its expected CRC32C.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    pub(crate) segment: SegmentId,
    pub(crate) start: u32,
    pub(crate) len: u32,
    pub(crate) checksum: u32,
}

impl Extent {
    pub(crate) fn matches(self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.checksum
    }

    /// Reads and verifies the range.
    pub(crate) fn read(self, disk: &mut impl Disk) -> Result<Bytes, DiskError> {
        let file = self.segment.file_name();
        let bytes = disk.read_at(&file, self.start.into(), self.len as usize)?;
        if self.matches(&bytes) {
            return Ok(bytes.into());
        }
        let reason = format!("the checksum of {} bytes at offset {} does not match", self.len, self.start);
        Err(DiskError { call: "read_at", file, kind: DiskErrorKind::Other, reason })
    }
}

/// A request to the driver. Requests are executed in order, except that reads may overtake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentRequest {
    /// Creates or replaces a file, atomically and durably.
    Write(SegmentId, Bytes),
    /// Reads and verifies a part of a file.
    Read(Extent),
    /// Deletes files. There is no completion.
    Remove(Vec<SegmentId>),
}

/// The outcome of a [`SegmentRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentCompletion {
    /// The file is durable.
    Written(SegmentId),
    /// The disk has no space for the file.
    Refused(SegmentId),
    /// The verified bytes, or the reason why they cannot be read.
    Read(Extent, Result<Bytes, String>),
}

/// The queues between the core and its driver. After each `drain`, the driver executes `requests`
/// with `Wal::execute`. It appends the outcomes to `completions`, and runs another turn.
#[derive(Debug, Default)]
pub struct SegmentPort {
    pub(crate) options: Option<BacklogOptions>,
    /// The requests that the driver has not taken yet.
    pub requests: Vec<SegmentRequest>,
    /// The outcomes that the core has not handled yet.
    pub completions: Vec<SegmentCompletion>,
    /// The number of files that the core has reported as damaged, and still needs.
    pub damaged_files: usize,
}

impl SegmentPort {
    /// Enables message segments, before the first turn. `stored` is the result of
    /// `Wal::recover_message_segments`. Without this call, all queued messages stay in memory.
    pub fn connect(&mut self, options: BacklogOptions, stored: Vec<SegmentId>) {
        self.options = Some(options);
        self.completions.extend(stored.into_iter().map(SegmentCompletion::Written));
    }
}

/// Removes an unfinished file, and lists the others.
pub(super) fn recover(disk: &mut impl Disk) -> Result<Vec<SegmentId>, DiskError> {
    let names = disk.list()?;
    if names.iter().any(|name| name == TEMPORARY) {
        remove(disk, [TEMPORARY.to_owned()])?;
    }
    Ok(names.iter().filter_map(|name| SegmentId::parse(name)).collect())
}

/// Executes a request. A full disk and an unreadable file are outcomes; all errors are fatal.
pub(super) fn execute(
    disk: &mut impl Disk,
    request: SegmentRequest,
) -> Result<Option<SegmentCompletion>, DiskError> {
    Ok(match request {
        SegmentRequest::Write(id, bytes) => match write(disk, id, &bytes) {
            Ok(()) => Some(SegmentCompletion::Written(id)),
            Err(error) if error.is_refusal() => {
                remove(disk, [TEMPORARY.to_owned()])?;
                Some(SegmentCompletion::Refused(id))
            }
            Err(error) => return Err(error),
        },
        SegmentRequest::Read(extent) => match extent.read(disk) {
            Err(error) if error.kind == DiskErrorKind::Crashed => return Err(error),
            result => Some(SegmentCompletion::Read(extent, result.map_err(|error| error.reason))),
        },
        SegmentRequest::Remove(ids) => {
            remove(disk, ids.into_iter().map(SegmentId::file_name))?;
            None
        }
    })
}

fn write(disk: &mut impl Disk, id: SegmentId, bytes: &[u8]) -> Result<(), DiskError> {
    disk.create(TEMPORARY, 0)?;
    disk.write_at(TEMPORARY, 0, bytes)?;
    // Sync before the rename, or a crash could leave a torn file under the final name.
    disk.sync(TEMPORARY)?;
    disk.rename(TEMPORARY, &id.file_name())?;
    disk.sync_dir()
}

fn remove(disk: &mut impl Disk, names: impl IntoIterator<Item = String>) -> Result<(), DiskError> {
    for name in names {
        match disk.remove(&name) {
            Err(error) if error.kind == DiskErrorKind::NotFound => {}
            result => result?,
        }
    }
    disk.sync_dir()
}
