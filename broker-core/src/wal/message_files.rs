//! The files of message segments, and the requests with which the core has a driver access them.
//!
//! A file is immutable, and its name holds its length and checksum. Its content is opaque here.

use super::disk::{Disk, DiskError, DiskErrorKind, if_present};
use crate::base::backlog_policy::BacklogOptions;
use crate::base::ids::{Offset, ShardId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::Range;

/// The name of a file while it is being written.
const TEMPORARY: &str = "messages.tmp";

/// The cost of accessing or deleting a file, as the bytes that a slow device transfers in that time.
const ACCESS_BYTES: usize = 8 << 10;
/// The same for the syncs of a file and its directory.
const SYNC_BYTES: usize = 64 << 10;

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
    pub(crate) fn whole(self) -> SegmentExtent {
        SegmentExtent { segment: self, start: 0, len: self.len, checksum: self.checksum }
    }
}

/// A byte range of a segment, with its expected CRC32C.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentExtent {
    pub(crate) segment: SegmentId,
    pub(crate) start: u32,
    pub(crate) len: u32,
    pub(crate) checksum: u32,
}

impl SegmentExtent {
    pub(crate) fn matches(self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.checksum
    }

    /// Reads and verifies the range.
    pub(crate) fn read(self, disk: &mut impl Disk) -> Result<Bytes, DiskError> {
        self.verify(disk.read_at(&self.segment.file_name(), self.start.into(), self.len as usize)?)
    }

    fn verify(self, bytes: Vec<u8>) -> Result<Bytes, DiskError> {
        if self.matches(&bytes) {
            return Ok(bytes.into());
        }
        let file = self.segment.file_name();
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
    Read(SegmentExtent),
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
    Read(SegmentExtent, Result<Bytes, String>),
}

/// The queues between the core and its driver. After each `drain`, the driver executes `requests`
/// with `Wal::execute`. It appends the outcomes to `completions`, and runs another turn.
#[derive(Debug, Default)]
pub struct SegmentIoQueues {
    pub(crate) options: Option<BacklogOptions>,
    /// The requests that the driver has not taken yet.
    pub requests: Vec<SegmentRequest>,
    /// The outcomes that the core has not handled yet.
    pub completions: Vec<SegmentCompletion>,
    /// The number of files that the core has reported as damaged, and still needs.
    pub damaged_files: usize,
}

impl SegmentIoQueues {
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

/// The requests that a driver has accepted. They are executed in order, and a large one in several slices.
#[derive(Debug, Default)]
pub struct SegmentQueue {
    requests: VecDeque<SegmentRequest>,
    /// The progress of the first request, in bytes or in deleted files.
    done: usize,
    /// The bytes that the first request has read.
    read: Vec<u8>,
}

impl SegmentQueue {
    /// Queues a request.
    pub fn push(&mut self, request: SegmentRequest) {
        self.requests.push_back(request);
    }

    /// Whether all requests are finished.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Executes requests until they have cost `budget` bytes. A full disk and an unreadable file are
    /// outcomes; all errors are fatal.
    pub(super) fn execute(
        &mut self,
        disk: &mut impl Disk,
        mut budget: usize,
    ) -> Result<Vec<SegmentCompletion>, DiskError> {
        let mut completions = Vec::new();
        while budget > 0
            && let Some(request) = self.requests.pop_front()
        {
            let (total, unit_bytes, overhead_bytes) = match &request {
                SegmentRequest::Write(_, bytes) => (bytes.len(), 1, SYNC_BYTES),
                SegmentRequest::Read(extent) => (extent.len as usize, 1, ACCESS_BYTES),
                SegmentRequest::Remove(ids) => (ids.len(), ACCESS_BYTES, SYNC_BYTES),
            };
            let part = self.done..self.done + (total - self.done).min(budget.div_ceil(unit_bytes));
            budget = budget.saturating_sub(part.len() * unit_bytes + overhead_bytes);
            self.done = part.end;
            let completion = match &request {
                SegmentRequest::Write(id, bytes) => write_part(disk, *id, bytes, part)?,
                SegmentRequest::Read(extent) => self.read_part(disk, *extent, part)?,
                SegmentRequest::Remove(ids) => {
                    remove(disk, ids[part].iter().map(|id| id.file_name()))?;
                    None
                }
            };
            if completion.is_none() && self.done < total {
                self.requests.push_front(request);
            } else {
                self.done = 0;
                completions.extend(completion);
            }
        }
        Ok(completions)
    }

    fn read_part(
        &mut self,
        disk: &mut impl Disk,
        extent: SegmentExtent,
        part: Range<usize>,
    ) -> Result<Option<SegmentCompletion>, DiskError> {
        let offset = u64::from(extent.start) + part.start as u64;
        let earlier = std::mem::take(&mut self.read);
        let read = disk.read_at(&extent.segment.file_name(), offset, part.len());
        let read = read.map(|bytes| if earlier.is_empty() { bytes } else { append(earlier, &bytes) });
        let result = match read {
            Ok(bytes) if part.end < extent.len as usize => {
                self.read = bytes;
                return Ok(None);
            }
            Ok(bytes) => extent.verify(bytes),
            Err(error) if error.kind == DiskErrorKind::Crashed => return Err(error),
            Err(error) => Err(error),
        };
        Ok(Some(SegmentCompletion::Read(extent, result.map_err(|error| error.reason))))
    }
}

fn append(mut bytes: Vec<u8>, later: &[u8]) -> Vec<u8> {
    bytes.extend_from_slice(later);
    bytes
}

fn write_part(
    disk: &mut impl Disk,
    id: SegmentId,
    bytes: &[u8],
    part: Range<usize>,
) -> Result<Option<SegmentCompletion>, DiskError> {
    match write(disk, id, bytes, part) {
        Ok(is_complete) => Ok(is_complete.then_some(SegmentCompletion::Written(id))),
        Err(error) if error.is_refusal() => {
            remove(disk, [TEMPORARY.to_owned()])?;
            Ok(Some(SegmentCompletion::Refused(id)))
        }
        Err(error) => Err(error),
    }
}

/// Writes and syncs a part of `bytes`. Returns whether the file is complete.
fn write(disk: &mut impl Disk, id: SegmentId, bytes: &[u8], part: Range<usize>) -> Result<bool, DiskError> {
    let is_last = part.end == bytes.len();
    if part.start == 0 {
        disk.create(TEMPORARY, 0)?;
    }
    disk.write_at(TEMPORARY, part.start as u64, &bytes[part])?;
    // Sync before the rename, or a crash could leave a torn file under the final name.
    disk.sync(TEMPORARY)?;
    if is_last {
        disk.rename(TEMPORARY, &id.file_name())?;
        disk.sync_dir()?;
    }
    Ok(is_last)
}

fn remove(disk: &mut impl Disk, names: impl IntoIterator<Item = String>) -> Result<(), DiskError> {
    for name in names {
        if_present(disk.remove(&name))?;
    }
    disk.sync_dir()
}

#[cfg(test)]
mod tests {
    use super::{
        Bytes, Disk, DiskError, Offset, SegmentCompletion, SegmentId, SegmentQueue, SegmentRequest, ShardId,
    };

    /// A disk on which every file has the same content. It counts the bytes read and the files deleted.
    struct CountingDisk {
        content: Bytes,
        count: usize,
    }

    impl Disk for CountingDisk {
        fn read_at(&mut self, _: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
            self.count += len;
            Ok(self.content.iter().skip(offset as usize).take(len).copied().collect())
        }
        fn remove(&mut self, _: &str) -> Result<(), DiskError> {
            self.count += 1;
            Ok(())
        }
        fn sync_dir(&mut self) -> Result<(), DiskError> {
            Ok(())
        }
        fn list(&mut self) -> Result<Vec<String>, DiskError> {
            unreachable!()
        }
        fn create(&mut self, _: &str, _: u64) -> Result<(), DiskError> {
            unreachable!()
        }
        fn len(&mut self, _: &str) -> Result<u64, DiskError> {
            unreachable!()
        }
        fn write_at(&mut self, _: &str, _: u64, _: &[u8]) -> Result<(), DiskError> {
            unreachable!()
        }
        fn sync(&mut self, _: &str) -> Result<(), DiskError> {
            unreachable!()
        }
        fn rename(&mut self, _: &str, _: &str) -> Result<(), DiskError> {
            unreachable!()
        }
    }

    #[test]
    fn reads_and_deletions_are_sliced() {
        let content: Bytes = (0..=250).cycle().take(100_000).collect();
        let id = SegmentId {
            shard: ShardId(0),
            first: Offset(0),
            len: 100_000,
            checksum: crc32c::crc32c(&content),
        };
        let run = |content: Bytes, request| {
            let mut disk = CountingDisk { content, count: 0 };
            let mut queue = SegmentQueue::default();
            queue.push(request);
            let mut counts = Vec::new();
            let mut completions = Vec::new();
            while !queue.is_empty() {
                completions.extend(queue.execute(&mut disk, 40_000).expect("the disk works"));
                counts.push(std::mem::take(&mut disk.count));
            }
            (counts, completions)
        };
        let read = SegmentRequest::Read(id.whole());
        let intact = SegmentCompletion::Read(id.whole(), Ok(content.clone()));
        assert!(run(content.clone(), read.clone()) == (vec![40_000, 40_000, 20_000], vec![intact]));
        assert!(matches!(run(content.slice(..50_000), read).1[..], [SegmentCompletion::Read(_, Err(_))]));
        assert_eq!(run(content, SegmentRequest::Remove(vec![id; 12])), (vec![5, 5, 2], Vec::new()));
    }
}
