//! The write-ahead log: appends records, syncs them, stores snapshots, finds everything again.

mod compaction;
mod opening;

pub use opening::Found;

use super::data::{DataId, Record, Recovered, RecoveryReport, Snapshot};
use super::disk::{Disk, DiskError};
use super::error::WalError;
use super::frame::{self, ATTEST_BYTES};
use super::room::Room;
use super::segment::DATA_START;
use super::snapshot::{self, SnapshotJob};
use super::space::Space;
use crate::base::ids::{Lsn, NodeId};

/// The room for gathered frames that is kept between appends.
const FRAMES_BYTES_KEPT: usize = 1 << 20;

/// Bytes written to see whether the disk takes any again.
const PROBE_BYTES: usize = 64 << 10;

/// How a log is opened.
#[derive(Clone, Copy, Debug)]
pub struct WalOptions {
    /// Whose log it is; another node's data is refused.
    pub node: NodeId,
    /// The id of the data folder if it is new: random, so that files of two folders are never mixed
    /// up.
    pub data_id: DataId,
    /// The length of a segment in bytes, taken as at least 4,096 and a multiple of 512. A record
    /// that needs more gets a segment of its own length.
    pub segment_bytes: u64,
}

impl WalOptions {
    /// A length of segments that suits a real disk: long enough that a change of segments is rare,
    /// short enough that zeroing one when the log is opened is not noticed.
    pub const SEGMENT_BYTES: u64 = 16 << 20;
}

/// The write-ahead log of a node.
///
/// ```text
/// append ──> readable ──sync──> durable ──store_snapshot, twice──> recycled
/// ```
/// After a failed call to the disk nothing is known of what is on it: every later call fails with
/// the same error, and the log is to be opened again.
#[derive(Debug)]
pub struct Wal<D> {
    disk: D,
    space: Space,
    /// Where the next frame goes in the last segment, in bytes.
    end: usize,
    last: Lsn,
    durable: Lsn,
    /// The highest statement of durability that is itself on disk.
    attested: Lsn,
    /// The snapshots that are kept, oldest first; at most two.
    snapshots: Vec<Lsn>,
    /// The number of the newest snapshot job; older ones are abandoned.
    snapshot_job: u64,
    failed: Option<DiskError>,
    frames: Vec<u8>,
    report: RecoveryReport,
}

impl<D: Disk> Wal<D> {
    /// Opens the log in `disk`, or begins one if there is none.
    ///
    /// Discards what a crash left torn at the end ([`Wal::report`] tells), and makes durable
    /// whatever it hands out. Whoever has to judge the records before anything is changed uses
    /// [`Wal::read`].
    ///
    /// # Errors
    /// If what is there cannot be trusted, is another node's or a newer program's: nothing was
    /// changed then. If a call to the disk fails.
    pub fn open(disk: D, options: WalOptions) -> Result<(Wal<D>, Recovered), WalError> {
        let (found, recovered) = Wal::read(disk, options)?;
        Ok((found.settle()?, recovered))
    }

    /// Reads the log in `disk`, and changes nothing. What it hands out may still be lost with the
    /// next power loss: nobody may be told of it before [`Found::settle`].
    ///
    /// # Errors
    /// If what is there cannot be trusted, is another node's or a newer program's. If a call to the
    /// disk fails.
    pub fn read(disk: D, options: WalOptions) -> Result<(Found<D>, Recovered), WalError> {
        Found::read(disk, options)
    }

    /// Writes `records` behind the last one. They are readable at once and durable after
    /// [`Wal::sync`].
    ///
    /// # Errors
    /// If a call to the disk fails, or it has no room; some of the records may then be found when
    /// the log is opened again.
    ///
    /// # Panics
    /// If the records are not numbered on from [`Wal::last_lsn`].
    pub fn append(&mut self, records: &[Record]) -> Result<(), WalError> {
        self.guard(|wal| {
            wal.space.obstacle = None;
            if wal.append_frames(records)? == records.len() {
                return Ok(());
            }
            Err(wal.space.obstacle.clone().expect("what does not fit was refused by the disk"))
        })
    }

    /// As [`Wal::append`], but if the disk has no room for all of them, writes those that fit and
    /// says how many these are. The others are to be appended again as they are: some of them may
    /// be found when the log is opened. Where there was no room, the disk is not asked for more
    /// before [`Wal::prepare`].
    ///
    /// # Errors
    /// If a call to the disk fails otherwise.
    ///
    /// # Panics
    /// If the records are not numbered on from [`Wal::last_lsn`].
    pub fn append_fitting(&mut self, records: &[Record]) -> Result<usize, WalError> {
        self.guard(|wal| wal.append_frames(records))
    }

    /// How much it can still take.
    pub fn room(&self) -> Room {
        self.space.room(if self.space.takes_nothing() { 0 } else { self.rest() as u64 })
    }

    /// Asks the disk how much it has left: others use it, too. [`Wal::room`] tells.
    pub fn look(&mut self) {
        self.space.look(&mut self.disk);
    }

    /// Whether the disk has no room for the next segment, or little for new data: [`Wal::prepare`]
    /// is to be called again, after some time.
    pub fn is_cramped(&self) -> bool {
        self.space.is_cramped() || !self.room().has_margin()
    }

    /// Makes all records durable.
    ///
    /// # Errors
    /// If a call to the disk fails; the records may then be found or not when the log is opened
    /// again.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.guard(Self::sync_frames)
    }

    /// Syncs, and writes down that everything is durable, so that damage to the last records is
    /// never taken for a torn tail. To be called when the log becomes idle, and before it is
    /// closed. Does nothing if it is written already.
    ///
    /// # Errors
    /// If a call to the disk fails.
    pub fn attest(&mut self) -> Result<(), WalError> {
        self.guard(Self::write_attest)
    }

    /// Creates the segment that will be needed next, if no old one can be used again: creating it
    /// takes time, which an append would have to wait for. To be called when the log is idle. That
    /// the disk has no room for it is no error.
    ///
    /// # Errors
    /// If a call to the disk fails.
    pub fn prepare(&mut self) -> Result<(), WalError> {
        self.guard(|wal| {
            wal.look();
            wal.release_fallback_if_low()?;
            if wal.is_writable()? { wal.space.prepare(&mut wal.disk) } else { Ok(()) }
        })
    }

    /// Stores `snapshot`, which takes the place of all records up to `snapshot.upto`. The last two
    /// snapshots are kept, and the records after the older one; only the last one if disk space is
    /// low. Does nothing if a snapshot that is as new is stored.
    ///
    /// # Errors
    /// If a call to the disk fails. What was stored before is not touched. After a
    /// [refusal](WalError::is_refusal), for want of room, the log goes on without the snapshot.
    ///
    /// # Panics
    /// If `snapshot.upto` is above [`Wal::last_lsn`].
    pub fn store_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), WalError> {
        let mut job = self.begin_snapshot(snapshot.clone())?;
        while !self.step_snapshot(&mut job)? {}
        Ok(())
    }

    /// As [`Wal::store_snapshot`], in steps of [`Wal::step_snapshot`] between which records can be
    /// appended. Beginning another one abandons one that is not done.
    ///
    /// # Errors
    /// As [`Wal::store_snapshot`]. One that was refused is abandoned.
    ///
    /// # Panics
    /// If `snapshot.upto` is above [`Wal::last_lsn`].
    pub fn begin_snapshot(&mut self, snapshot: Snapshot) -> Result<SnapshotJob, WalError> {
        assert!(
            snapshot.upto <= self.last,
            "a snapshot of records that were not appended: {}",
            snapshot.upto
        );
        self.snapshot_job += 1;
        self.guard_snapshot(|wal| {
            wal.make_room_for_snapshot(snapshot.upto, snapshot::file_bytes(&snapshot))?;
            SnapshotJob::begin(&mut wal.disk, wal.space.identity, snapshot, wal.snapshot_job)
        })
    }

    /// Writes the next part of a snapshot, about a megabyte. True when the snapshot is stored.
    ///
    /// # Errors
    /// As [`Wal::begin_snapshot`].
    ///
    /// # Panics
    /// If another snapshot was begun since.
    pub fn step_snapshot(&mut self, job: &mut SnapshotJob) -> Result<bool, WalError> {
        assert_eq!(job.number(), self.snapshot_job, "this snapshot was abandoned for another one");
        self.guard_snapshot(|wal| {
            let written = job.step(&mut wal.disk)?;
            if written {
                wal.keep_snapshot(job)?;
            } else {
                wal.space.temporary_bytes = job.bytes();
                wal.look();
            }
            Ok(written)
        })
    }

    /// The number of the last record; 0 if there was never one.
    pub fn last_lsn(&self) -> Lsn {
        self.last
    }

    /// The number of the last record that is on disk.
    pub fn durable_lsn(&self) -> Lsn {
        self.durable
    }

    /// Which data folder this is.
    pub fn data_id(&self) -> DataId {
        self.space.identity.data
    }

    /// What recovery met on its way.
    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// The disk.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Gives the disk back. What was not synced stays so.
    pub fn into_disk(self) -> D {
        self.disk
    }

    fn guard<T>(&mut self, call: impl FnOnce(&mut Self) -> Result<T, DiskError>) -> Result<T, WalError> {
        if let Some(error) = &self.failed {
            return Err(error.clone().into());
        }
        call(self).map_err(|error| {
            self.failed = Some(error.clone());
            error.into()
        })
    }

    /// As [`Wal::guard`], but for what the log can do without.
    fn guard_snapshot<T>(
        &mut self,
        call: impl FnOnce(&mut Self) -> Result<T, DiskError>,
    ) -> Result<T, WalError> {
        let refused = self.guard(|wal| match call(wal) {
            Err(error) if error.is_refusal() => {
                // What was written of it takes room that is wanted.
                snapshot::discard(&mut wal.disk)?;
                wal.snapshot_job += 1;
                wal.space.temporary_bytes = 0;
                wal.look();
                Ok(Err(error.into()))
            }
            result => result.map(Ok),
        });
        refused?
    }

    /// Appends what there is room for: so many of them.
    fn append_frames(&mut self, records: &[Record]) -> Result<usize, DiskError> {
        let begun = self.last;
        let mut written = begun;
        for record in records {
            assert_eq!(record.lsn, self.last.next(), "records are numbered on");
            let frame = frame::frame_bytes(record.body.len());
            if self.rest() < self.frames.len() + frame {
                self.write_records(&mut written)?;
                self.sync_frames()?;
                if written.next() != record.lsn || !self.begin_segment(record.lsn, frame)? {
                    break;
                }
            }
            let salt = self.space.active().salt;
            frame::put_record(&mut self.frames, salt, record.lsn, self.durable, &record.body);
            self.last = record.lsn;
        }
        self.write_records(&mut written)?;
        Ok(usize::try_from(written.0 - begun.0).expect("as many as records"))
    }

    /// Continues in a new segment with room for a frame of `frame` bytes. False if the disk has no
    /// space for one. All records must be on disk.
    fn begin_segment(&mut self, first: Lsn, frame: usize) -> Result<bool, DiskError> {
        self.release_fallback_if_low()?;
        let is_added = self.space.add_segment(&mut self.disk, first, frame)?;
        if is_added {
            self.end = DATA_START;
            self.attested = self.durable;
        }
        Ok(is_added)
    }

    /// Writes the gathered records behind `written`. If the disk refuses them, they are taken back.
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
                self.space.obstacle = Some(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the disk takes what is written to the current segment. That can be refused although
    /// the file is there: on file systems that write everything to a new place, or do not store
    /// zeros.
    fn is_writable(&mut self) -> Result<bool, DiskError> {
        if !self.space.takes_nothing() {
            return Ok(true);
        }
        let zeros = vec![0; self.rest().min(PROBE_BYTES)];
        match self.disk.write_at(&self.space.active().name, self.end as u64, &zeros) {
            Ok(()) => Ok(true),
            Err(error) if error.is_refusal() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Writes the gathered frames with one call.
    fn write_frames(&mut self) -> Result<(), DiskError> {
        if !self.frames.is_empty() {
            let name = &self.space.active().name;
            self.disk.write_at(name, self.end as u64, &self.frames)?;
            self.end += self.frames.len();
            self.frames.clear();
            // One huge record must not hold its size in memory for ever.
            self.frames.shrink_to(FRAMES_BYTES_KEPT);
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
        self.sync_frames()?;
        // Where there is no room, the next segment will attest by being there.
        if self.attested < self.durable && self.rest() >= ATTEST_BYTES && !self.space.takes_nothing() {
            let salt = self.space.active().salt;
            frame::put_attest(&mut self.frames, salt, self.durable);
            let mut last = self.last;
            self.write_records(&mut last)?;
            if !self.space.takes_nothing() {
                self.disk.sync(&self.space.active().name)?;
                self.attested = self.durable;
            }
        }
        Ok(())
    }

    /// The bytes left in the last segment.
    fn rest(&self) -> usize {
        usize::try_from(self.space.active().bytes).expect("a segment fits into memory") - self.end
    }
}
