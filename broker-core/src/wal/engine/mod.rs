//! The write-ahead log: appends and syncs records, stores snapshots, and recovers both on startup.

mod compaction;
mod erasure;
mod opening;
mod rewrite;
mod scrub;
mod slices;

pub use opening::ScannedWal;
pub use scrub::ScrubState;

use super::capacity::DiskSpace;
use super::data::{DataDirId, Recovered, RecoveryReport, Snapshot, WalRecord};
use super::disk::{Disk, DiskError};
use super::error::WalError;
use super::frame::{self, ATTEST_BYTES};
use super::message_files::{self, SegmentCompletion, SegmentId, SegmentQueue, SegmentRequest};
use super::segment::DATA_START;
use super::snapshot::{self, SnapshotJob};
use super::space::SegmentAllocator;
use crate::base::ids::{Lsn, NodeId};
use erasure::Erasure;

/// Maximum capacity that the frame buffer keeps between appends.
const FRAME_BUFFER_BYTES_MAX: usize = 1 << 20;

/// Size of the test write that checks whether a full disk accepts writes again.
const PROBE_BYTES: usize = 64 << 10;

/// Options for opening a WAL.
#[derive(Clone, Copy, Debug)]
pub struct WalOptions {
    /// The node that owns the log. Another node's data is rejected.
    pub node: NodeId,
    /// The ID to use if the data directory is new. It should be random, so that files from
    /// different directories can be told apart.
    pub data_id: DataDirId,
    /// The segment length in bytes, rounded up to at least 4,096 and to a multiple of 512. A larger
    /// record gets a segment sized to fit it.
    pub segment_bytes: u64,
}

impl WalOptions {
    /// A segment length for real disks: long enough that segment rollover is rare, and short enough
    /// that zeroing a segment on startup is fast.
    pub const SEGMENT_BYTES: u64 = 16 << 20;
}

/// The write-ahead log of a node.
///
/// ```text
/// append ──> readable ──sync──> durable ──store_snapshot, twice──> recycled
/// ```
/// After a fatal disk error the on-disk state is unknown. Every later call fails with the same
/// error, and the log must be reopened.
#[derive(Debug)]
pub struct Wal<D> {
    disk: D,
    space: SegmentAllocator,
    /// The byte offset of the next frame in the active segment.
    end: usize,
    last: Lsn,
    durable: Lsn,
    /// The highest LSN that recovery could prove to have been synced, from a marker frame written
    /// by [`Wal::attest`] or from the existence of a later segment.
    attested: Lsn,
    /// The last LSN covered by each snapshot on disk, oldest first. There are at most two
    /// snapshots.
    snapshots: Vec<Lsn>,
    /// The number of the current snapshot job. Jobs with a lower number are abandoned.
    snapshot_job: u64,
    /// Set while the files that hold the records before this one are damaged.
    rewrite_before: Option<Lsn>,
    erasure: Option<Erasure>,
    failed: Option<DiskError>,
    frames: Vec<u8>,
    report: RecoveryReport,
}

impl<D: Disk> Wal<D> {
    /// Opens the log on `disk`, or creates one if there is none.
    ///
    /// Discards a torn tail (see [`Wal::report`]) and makes all returned records durable. To
    /// validate the records before any file is modified, use [`Wal::read`].
    ///
    /// # Errors
    /// If the data is corrupt, belongs to another node or has a newer format; nothing is modified
    /// in these cases. Also if a disk operation fails.
    pub fn open(disk: D, options: WalOptions) -> Result<(Wal<D>, Recovered), WalError> {
        let (found, recovered) = Wal::read(disk, options)?;
        Ok((found.repair()?, recovered))
    }

    /// Reads the log on `disk` without modifying it. The returned records may still be lost in a
    /// power failure, so their effects must not be exposed before [`ScannedWal::repair`].
    ///
    /// # Errors
    /// If the data is corrupt, belongs to another node or has a newer format, or if a disk
    /// operation fails.
    pub fn read(disk: D, options: WalOptions) -> Result<(ScannedWal<D>, Recovered), WalError> {
        ScannedWal::read(disk, options)
    }

    /// Appends `records` to the log. They are readable immediately and durable after [`Wal::sync`].
    ///
    /// # Errors
    /// If a disk operation fails or the disk is full. Some of the records may still be recovered
    /// when the log is reopened.
    ///
    /// # Panics
    /// If the LSNs do not continue consecutively from [`Wal::last_lsn`].
    pub fn append(&mut self, records: &[WalRecord]) -> Result<(), WalError> {
        self.guard(|wal| {
            wal.space.last_refusal = None;
            if wal.append_frames(records)? == records.len() {
                return Ok(());
            }
            Err(wal.space.last_refusal.clone().expect("a partial append implies a disk error"))
        })
    }

    /// Like [`Wal::append`], but on a full disk appends only the records that fit. Returns the
    /// number appended. The remaining records must be retried unchanged, because recovery may find
    /// some of them. After a failed allocation, call [`Wal::prepare`] to try allocating again.
    ///
    /// # Errors
    /// If a disk operation fails for a reason other than a full disk.
    ///
    /// # Panics
    /// If the LSNs do not continue consecutively from [`Wal::last_lsn`].
    pub fn append_fitting(&mut self, records: &[WalRecord]) -> Result<usize, WalError> {
        self.guard(|wal| wal.append_frames(records))
    }

    /// The remaining capacity of the log.
    pub fn disk_space(&self) -> DiskSpace {
        self.space.disk_space(if self.space.is_write_refused() {
            0
        } else {
            self.segment_bytes_left() as u64
        })
    }

    /// Refreshes the disk's free space, which other programs also affect. [`Wal::disk_space`] uses the
    /// result.
    pub fn refresh_free_space(&mut self) {
        self.space.refresh_free_space(&mut self.disk);
    }

    /// Whether the disk lacks space for the next segment, or has little space for new data. If so,
    /// call [`Wal::prepare`] again after a delay.
    pub fn is_low_on_space(&self) -> bool {
        self.space.is_low_on_space() || !self.disk_space().has_margin()
    }

    /// Makes all records durable.
    ///
    /// # Errors
    /// If a disk operation fails. The unsynced records may or may not be recovered when the log is
    /// reopened.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.guard(Self::sync_frames)
    }

    /// Syncs, then writes an attestation frame stating that all records are durable, so that
    /// recovery cannot mistake corruption of the last records for a torn tail. Call this when the
    /// log becomes idle and before closing it. Does nothing if all records are already attested.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn attest(&mut self) -> Result<(), WalError> {
        self.guard(Self::write_attest)
    }

    /// Preallocates the next segment unless one can be recycled, so that an append need not wait
    /// for it. Call this when the log is idle. A full disk is not an error.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn prepare(&mut self) -> Result<(), WalError> {
        self.guard(|wal| {
            wal.refresh_free_space();
            wal.release_fallback_if_low()?;
            if wal.is_writable()? { wal.space.prepare(&mut wal.disk) } else { Ok(()) }
        })
    }

    /// Stores `snapshot`, which replaces all records up to `snapshot.upto`. The log retains the
    /// last two snapshots and the records after the older one, or only the last snapshot if disk
    /// space is low. Has no effect if an equally new or newer snapshot is already stored.
    ///
    /// # Errors
    /// If a disk operation fails. Previously stored data remains recoverable. After a
    /// [refusal](WalError::is_refusal), such as a full disk, the log remains usable without the
    /// snapshot.
    ///
    /// # Panics
    /// If `snapshot.upto` is above [`Wal::last_lsn`].
    pub fn store_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), WalError> {
        let mut job = self.begin_snapshot(snapshot.clone())?;
        while !self.step_snapshot(&mut job)? {}
        Ok(())
    }

    /// The incremental form of [`Wal::store_snapshot`]. Call [`Wal::step_snapshot`] until it
    /// returns true; records can be appended between steps. Abandons any unfinished snapshot.
    ///
    /// # Errors
    /// Same as [`Wal::store_snapshot`]. After a recoverable error the snapshot is abandoned.
    ///
    /// # Panics
    /// If `snapshot.upto` is above [`Wal::last_lsn`].
    pub fn begin_snapshot(&mut self, snapshot: Snapshot) -> Result<SnapshotJob, WalError> {
        assert!(
            snapshot.upto <= self.last,
            "the snapshot covers record {}, which was not appended",
            snapshot.upto
        );
        self.snapshot_job += 1;
        self.guard_snapshot(|wal| {
            wal.free_space_for_snapshot(snapshot.upto, snapshot::file_bytes(&snapshot))?;
            SnapshotJob::begin(&mut wal.disk, wal.space.identity, snapshot, wal.snapshot_job)
        })
    }

    /// Writes the next part of a snapshot, about one megabyte. Returns true when the snapshot is
    /// stored.
    ///
    /// # Errors
    /// Same as [`Wal::begin_snapshot`].
    ///
    /// # Panics
    /// If `job` was abandoned, for example because another snapshot was started.
    pub fn step_snapshot(&mut self, job: &mut SnapshotJob) -> Result<bool, WalError> {
        self.advance_snapshot(job, threshold!(SnapshotStepBytes, snapshot::STEP_BYTES), usize::MAX)
    }

    fn advance_snapshot(
        &mut self,
        job: &mut SnapshotJob,
        bytes_min: usize,
        bytes_max: usize,
    ) -> Result<bool, WalError> {
        assert_eq!(job.number(), self.snapshot_job, "this snapshot job was superseded by a later one");
        self.guard_snapshot(|wal| {
            let written = job.step(&mut wal.disk, bytes_min, bytes_max)?;
            if written {
                wal.finalize_snapshot(job)?;
            } else {
                wal.space.temporary_bytes = job.bytes();
                wal.refresh_free_space();
            }
            Ok(written)
        })
    }

    /// Removes an unfinished message segment, and lists the others.
    pub fn recover_message_segments(&mut self) -> Result<Vec<SegmentId>, WalError> {
        self.guard(|wal| message_files::recover(&mut wal.disk))
    }

    /// Executes a request for a message segment. An error is fatal.
    pub fn execute(&mut self, request: SegmentRequest) -> Result<Option<SegmentCompletion>, WalError> {
        let is_read = matches!(request, SegmentRequest::Read(_));
        let mut queue = SegmentQueue::default();
        queue.push(request);
        let completion = self.guard(|wal| queue.execute(&mut wal.disk, usize::MAX))?.pop();
        if !is_read {
            self.refresh_free_space();
        }
        Ok(completion)
    }

    /// The LSN of the last appended record, or 0 if none was ever appended.
    pub fn last_lsn(&self) -> Lsn {
        self.last
    }

    /// The LSN of the last durable record.
    pub fn durable_lsn(&self) -> Lsn {
        self.durable
    }

    /// The number of the segment that receives appends.
    pub fn active_segment(&self) -> u64 {
        self.space.active().seq
    }

    /// The ID of the data directory.
    pub fn data_id(&self) -> DataDirId {
        self.space.identity.data
    }

    /// The summary of the recovery that ran when the log was opened.
    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// The underlying disk.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Returns the underlying disk, without syncing.
    pub fn into_disk(self) -> D {
        self.disk
    }

    fn guard<T>(&mut self, call: impl FnOnce(&mut Self) -> Result<T, DiskError>) -> Result<T, WalError> {
        if let Some(error) = &self.failed {
            return Err(error.clone().into());
        }
        call(self).map_err(|error| {
            // A retry after a failed fsync could report success for pages that the kernel has dropped.
            self.failed = Some(error.clone());
            error.into()
        })
    }

    /// Like [`Wal::guard`], but a recoverable disk error only abandons the snapshot and does not
    /// fail the log.
    fn guard_snapshot<T>(
        &mut self,
        call: impl FnOnce(&mut Self) -> Result<T, DiskError>,
    ) -> Result<T, WalError> {
        let refused = self.guard(|wal| match call(wal) {
            Err(error) if error.is_refusal() => {
                // Free the space taken by the partial snapshot.
                snapshot::discard(&mut wal.disk)?;
                wal.snapshot_job += 1;
                wal.space.temporary_bytes = 0;
                wal.refresh_free_space();
                Ok(Err(error.into()))
            }
            result => result.map(Ok),
        });
        refused?
    }

    /// Appends as many records as fit on the disk, and returns their count.
    fn append_frames(&mut self, records: &[WalRecord]) -> Result<usize, DiskError> {
        let begun = self.last;
        let mut written = begun;
        for (index, record) in records.iter().enumerate() {
            assert_eq!(record.lsn, self.last.next(), "LSNs must be consecutive");
            let frame = frame::frame_bytes(record.body.len());
            if self.segment_bytes_left() < self.frames.len() + frame {
                self.write_records(&mut written)?;
                // Sync before the rollover: recovery takes a later segment as proof that this one is durable.
                self.sync_frames()?;
                let batch = records[index..].iter().map(|record| frame::frame_bytes(record.body.len())).sum();
                if written.next() != record.lsn || !self.begin_segment(record.lsn, frame, batch)? {
                    break;
                }
            }
            let salt = self.space.active().salt;
            // The frame names the durable LSN, by which recovery tells corruption from a torn tail.
            frame::put_record(&mut self.frames, salt, record.lsn, self.durable, &record.body);
            self.last = record.lsn;
        }
        self.write_records(&mut written)?;
        Ok(usize::try_from(written.0 - begun.0).expect("the count is at most the number of records"))
    }

    /// Rolls over to a new segment that can hold a frame of `frame` bytes. Returns false if the
    /// disk has no space for one. All records must be durable. See [`SegmentAllocator::add_segment`] for
    /// `batch`.
    fn begin_segment(&mut self, first: Lsn, frame: usize, batch: usize) -> Result<bool, DiskError> {
        self.release_fallback_if_low()?;
        let is_added = self.space.add_segment(&mut self.disk, first, frame, batch)?;
        marker!(WalSegmentAdded, if is_added);
        if is_added {
            self.end = DATA_START;
            self.attested = self.durable;
        }
        Ok(is_added)
    }

    /// Writes the buffered frames and sets `written`, the last LSN written to the file,
    /// accordingly. If the disk is full, drops the frames and resets the log's last LSN to
    /// `written`.
    fn write_records(&mut self, written: &mut Lsn) -> Result<(), DiskError> {
        let bytes = self.frames.len() as u64;
        match self.write_frames() {
            Ok(()) => {
                *written = self.last;
                self.space.estimate.on_append(self.last, bytes);
            }
            Err(error) if error.is_refusal() => {
                self.frames.clear();
                self.last = *written;
                self.space.last_refusal = Some(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the disk accepts writes to the active segment. Even a write to a preallocated file
    /// can fail for lack of space, on file systems that use copy-on-write or do not store zeros.
    fn is_writable(&mut self) -> Result<bool, DiskError> {
        if !self.space.is_write_refused() {
            return Ok(true);
        }
        let zeros = vec![0; self.segment_bytes_left().min(PROBE_BYTES)];
        match self.disk.write_at(&self.space.active().name, self.end as u64, &zeros) {
            Ok(()) => Ok(true),
            Err(error) if error.is_refusal() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Writes the buffered frames in a single call.
    fn write_frames(&mut self) -> Result<(), DiskError> {
        if !self.frames.is_empty() {
            let name = &self.space.active().name;
            self.disk.write_at(name, self.end as u64, &self.frames)?;
            self.end += self.frames.len();
            self.frames.clear();
            // Shrink the buffer, so that one huge record does not pin its memory forever.
            self.frames.shrink_to(FRAME_BUFFER_BYTES_MAX);
        }
        Ok(())
    }

    fn sync_frames(&mut self) -> Result<(), DiskError> {
        if self.durable < self.last {
            self.disk.sync(&self.space.active().name)?;
            self.durable = self.last;
        }
        Ok(())
    }

    fn write_attest(&mut self) -> Result<(), DiskError> {
        // Sync first: the attestation frame claims that all earlier records are already durable.
        self.sync_frames()?;
        // Skip the attestation frame, which marks the records as synced, if the segment has no
        // space for it. The next append then creates a new segment, whose existence proves the
        // same.
        if self.attested < self.durable
            && self.segment_bytes_left() >= ATTEST_BYTES
            && !self.space.is_write_refused()
        {
            let salt = self.space.active().salt;
            frame::put_attest(&mut self.frames, salt, self.durable);
            let mut last = self.last;
            self.write_records(&mut last)?;
            if !self.space.is_write_refused() {
                self.disk.sync(&self.space.active().name)?;
                self.attested = self.durable;
            }
        }
        Ok(())
    }

    /// The bytes left in the active segment.
    fn segment_bytes_left(&self) -> usize {
        usize::try_from(self.space.active().bytes).expect("a segment fits into memory") - self.end
    }
}
