//! Opens a WAL in two phases: a read-only recovery, then a repair of the log's tail. In between,
//! the caller can check that it is able to decode the records.

use super::{Wal, WalOptions};
use crate::base::ids::Lsn;
use crate::wal::data::{Recovered, RecoveryReport};
use crate::wal::disk::{Disk, DiskError, remove_durably};
use crate::wal::error::WalError;
use crate::wal::header::FileIdentity;
use crate::wal::recovery;
use crate::wal::recovery::{RecoveryScan, WalFiles};
use crate::wal::segment::{DATA_START, SECTOR, WalSegment};
use crate::wal::snapshot;
use crate::wal::space;
use crate::wal::space::{SegmentAllocator, SpareFile};

/// The minimum segment length. Smaller configured values are raised to it.
const SEGMENT_BYTES_MIN: u64 = 4096;
/// The buffer for zeroing a segment; its length is the size of one write.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A log that has been read but not yet modified.
///
/// Dropping it leaves the data directory untouched, for example when the records turn out to have a
/// newer format.
#[derive(Debug)]
pub struct ScannedWal<D> {
    disk: D,
    options: WalOptions,
    content: DirectoryContent,
}

/// The contents of the data directory.
#[derive(Debug)]
enum DirectoryContent {
    /// No log yet, but possibly files left by an interrupted first start.
    Nothing(WalFiles),
    /// An existing log.
    Log(Box<RecoveryScan>),
}

impl<D: Disk> ScannedWal<D> {
    /// The damaged snapshots that recovery has skipped, newest first.
    pub fn unreadable_snapshots(&self) -> &[crate::wal::UnreadableSnapshot] {
        match &self.content {
            DirectoryContent::Log(scan) => &scan.report.unreadable,
            DirectoryContent::Nothing(_) => &[],
        }
    }

    pub(super) fn read(mut disk: D, mut options: WalOptions) -> Result<(Self, Recovered), WalError> {
        options.segment_bytes = options.segment_bytes.max(SEGMENT_BYTES_MIN).next_multiple_of(SECTOR);
        let files = WalFiles::list(&mut disk)?;
        if files.is_new() {
            let content = DirectoryContent::Nothing(files);
            return Ok((ScannedWal { disk, options, content }, Recovered::default()));
        }
        let mut scan = recovery::scan_directory(&mut disk, options.node, files)?;
        let recovered = std::mem::take(&mut scan.recovered);
        Ok((ScannedWal { disk, options, content: DirectoryContent::Log(Box::new(scan)) }, recovered))
    }

    /// The underlying disk.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Makes the recovered records durable, discards a torn tail, and returns the log, ready for
    /// appends.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn repair(self) -> Result<Wal<D>, WalError> {
        let ScannedWal { disk, options, content } = self;
        match content {
            DirectoryContent::Nothing(files) => begin(disk, options, files).map_err(WalError::from),
            DirectoryContent::Log(scan) => resume(disk, options, *scan),
        }
    }
}

fn begin<D: Disk>(mut disk: D, options: WalOptions, files: WalFiles) -> Result<Wal<D>, DiskError> {
    let identity = FileIdentity { data: options.data_id, node: options.node };
    let mut space = clean(&mut disk, identity, options.segment_bytes, files)?;
    if !space.add_segment(&mut disk, Lsn(1), 0, 0)? {
        return Err(space.last_refusal.expect("a failed segment allocation implies a disk error"));
    }
    let report = RecoveryReport { segments: 1, ..RecoveryReport::default() };
    Ok(Wal {
        disk,
        space,
        end: DATA_START,
        last: Lsn(0),
        durable: Lsn(0),
        attested: Lsn(0),
        snapshots: Vec::new(),
        snapshot_job: 0,
        rewrite_before: None,
        erasure: None,
        failed: None,
        frames: Vec::new(),
        report,
    })
}

fn resume<D: Disk>(mut disk: D, options: WalOptions, scan: RecoveryScan) -> Result<Wal<D>, WalError> {
    let identity = FileIdentity { data: scan.data, node: options.node };
    let mut space = clean(&mut disk, identity, options.segment_bytes, scan.files)?;
    space.segments.extend(scan.segments);
    if let Some(newest) = scan.kept.last() {
        space.estimate.on_snapshot(*newest, disk.len(&snapshot::name(*newest))?);
    }
    space.estimate.on_append(scan.last, scan.log_bytes);
    space.refresh_free_space(&mut disk);
    let end = scan.tail.unproven_at + scan.tail.unproven.len();
    let mut wal = Wal {
        disk,
        space,
        end,
        last: scan.last,
        durable: scan.last,
        attested: scan.proven,
        snapshots: scan.kept,
        snapshot_job: 0,
        rewrite_before: None,
        erasure: None,
        failed: None,
        frames: Vec::new(),
        report: scan.report,
    };
    // The recovered records may be only in the page cache, and must be durable before they are attested.
    wal.rewrite_tail(scan.tail.unproven_at, &scan.tail.unproven)?;
    wal.write_attest()?;
    wal.release_fallback_if_low()?;
    wal.space.allocate_reserve(&mut wal.disk)?;
    Ok(wal)
}

impl<D: Disk> Wal<D> {
    /// Makes the recovered records durable, and ensures that discarded records cannot reappear.
    ///
    /// A killed process leaves writes in the page cache, where they are readable but can still be
    /// lost in a power failure. After a failed fsync the kernel may even mark those pages clean, so
    /// that a sync alone would not write them. Frames not proven durable are therefore rewritten.
    /// The rest of the segment is always zeroed, so that unsynced or recycled bytes never follow a
    /// new record.
    fn rewrite_tail(&mut self, at: usize, unproven: &[u8]) -> Result<(), DiskError> {
        let WalSegment { name, bytes, .. } = self.space.active();
        if !unproven.is_empty() {
            self.disk.write_at(name, at as u64, unproven)?;
        }
        let mut zero_at = self.end as u64;
        while zero_at < *bytes {
            let len = (*bytes - zero_at).min(ZEROS.len() as u64);
            let zeros = &ZEROS[..usize::try_from(len).expect("the length is at most that of ZEROS")];
            self.disk.write_at(name, zero_at, zeros)?;
            zero_at += len;
        }
        self.disk.sync(name)?;
        self.disk.sync_dir()
    }
}

/// Removes files that a crash left unfinished, and registers the spares.
fn clean<D: Disk>(
    disk: &mut D,
    identity: FileIdentity,
    segment_bytes: u64,
    files: WalFiles,
) -> Result<SegmentAllocator, DiskError> {
    if files.temporary {
        remove_durably(disk, snapshot::TEMPORARY)?;
    }
    if files.unfinished_spare {
        remove_durably(disk, space::TEMPORARY)?;
    }
    let mut space = SegmentAllocator::new(identity, segment_bytes);
    let numbers = files.spares.iter().filter_map(|name| space::spare_number(name));
    space.spare_next = numbers.max().map_or(1, |number| number + 1);
    for name in files.spares {
        let bytes = disk.len(&name)?;
        if let Some(useless) = space.adopt(SpareFile { name, bytes }) {
            remove_durably(disk, &useless.name)?;
        }
    }
    Ok(space)
}
