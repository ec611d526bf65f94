//! Which files the log has: segments in use, and spares to use again.
//!
//! A file is called `wal-…` only while its header is on disk: it gets its header as `spare-…`, is
//! synced, and renamed. A recycled segment goes the other way, and the folder is synced before its
//! old header is overwritten: a power loss that undoes the renaming finds the old segment whole.
//!
//! Where the disk has no room for a segment of the usual length, a shorter one will do. Beside it
//! there has to be room for a snapshot: without one, no segment can ever go. See [`budget`].

mod budget;

use super::disk::{Disk, DiskError, DiskErrorKind};
use super::estimate::SnapshotEstimate;
use super::header::Identity;
use super::segment::{DATA_START, SECTOR, Segment, parse_hex};
use crate::base::ids::Lsn;
use std::collections::VecDeque;

/// Spares kept for use; more are removed.
const SPARES_MAX: usize = 2;
/// The shortest segment is so many times shorter than a usual one.
const SHORTER_MAX: u64 = 8;
/// The estimate of the next snapshot is exact to this fraction of a segment.
const SAMPLES_PER_SEGMENT: u64 = 64;

/// The segments and spares of a data folder.
#[derive(Debug)]
pub(super) struct Space {
    pub(super) identity: Identity,
    /// The length of a new segment, unless one record needs more or the disk has less.
    pub(super) segment_bytes: u64,
    /// In order; the last one is appended to.
    pub(super) segments: VecDeque<Segment>,
    /// Files with any content.
    pub(super) spares: Vec<Spare>,
    /// The spare that is used last, when the disk has no space for a segment.
    reserve: Option<Spare>,
    /// The number of the next spare.
    pub(super) spare_next: u64,
    /// The size of the next snapshot.
    pub(super) estimate: SnapshotEstimate,
    /// Bytes written so far of a snapshot that is being stored.
    pub(super) temporary_bytes: u64,
    /// The free space of the disk, when it was last asked; `None` if it cannot say.
    pub(super) free_bytes: Option<u64>,
    /// Why the next segment could not be made. It is not tried again before [`Space::prepare`].
    pub(super) obstacle: Option<DiskError>,
}

/// A file that can become a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spare {
    pub(super) name: String,
    pub(super) bytes: u64,
}

impl Space {
    /// No file yet.
    pub(super) fn new(identity: Identity, segment_bytes: u64) -> Self {
        Space {
            identity,
            segment_bytes,
            segments: VecDeque::new(),
            spares: Vec::new(),
            reserve: None,
            spare_next: 1,
            estimate: SnapshotEstimate::new(segment_bytes / SAMPLES_PER_SEGMENT),
            temporary_bytes: 0,
            free_bytes: None,
            obstacle: None,
        }
    }

    /// Takes over a spare that was found on disk. Returns a file that is of no use, to be removed.
    pub(super) fn adopt(&mut self, spare: Spare) -> Option<Spare> {
        if spare.bytes == self.segment_bytes {
            self.spares.push(spare);
            return None;
        }
        // The disk may be full, so the reserve file could not be allocated again.
        let is_usable = spare.bytes > 0 && spare.bytes.is_multiple_of(budget::BLOCK_BYTES);
        if is_usable && self.reserve.as_ref().is_none_or(|held| held.bytes < spare.bytes) {
            self.reserve.replace(spare)
        } else {
            Some(spare)
        }
    }

    /// The segment that is appended to.
    ///
    /// # Panics
    /// Before the first one is added.
    pub(super) fn active(&self) -> &Segment {
        self.segments.back().expect("a log has a segment")
    }

    /// Adds a segment whose first record is `first` and which has room for a frame of `frame`
    /// bytes. False if the disk has none: [`Space::obstacle`] tells.
    ///
    /// Everything in the segment before it must be on disk: recovery relies on it.
    pub(super) fn add_segment<D: Disk>(
        &mut self,
        disk: &mut D,
        first: Lsn,
        frame: usize,
    ) -> Result<bool, DiskError> {
        let needed = (DATA_START as u64 + frame as u64).next_multiple_of(SECTOR);
        let Some(spare) = self.take_spare(disk, needed)? else { return Ok(false) };
        let seq = self.segments.back().map_or(1, |last| last.seq + 1);
        let segment = Segment::new(self.identity.data, seq, first, spare.bytes);
        let mut sector = [0; DATA_START];
        let header = segment.header(self.identity).encode();
        sector[..header.len()].copy_from_slice(&header);
        match disk.write_at(&spare.name, 0, &sector) {
            Err(error) if error.is_refusal() => {
                self.obstacle = Some(error);
                self.spares.push(spare);
                return Ok(false);
            }
            written => written?,
        }
        disk.sync(&spare.name)?;
        disk.rename(&spare.name, &segment.name)?;
        disk.sync_dir()?;
        self.segments.push_back(segment);
        self.look(disk);
        self.allocate_reserve(disk)?;
        Ok(true)
    }

    /// A file of at least `needed` bytes for the next segment. When space is low, a short new file
    /// is better than a long spare: a spare can still be removed in favour of a snapshot.
    fn take_spare<D: Disk>(&mut self, disk: &mut D, needed: u64) -> Result<Option<Spare>, DiskError> {
        let mut fitting = self.spares.iter().rposition(|spare| spare.bytes >= needed);
        if let Some(place) = fitting.filter(|place| self.can_afford(self.spares[*place].bytes)) {
            return Ok(Some(self.spares.remove(place)));
        }
        // The budget counts the long spare as free space, so its space goes to the short file.
        let least = needed.max(self.shortest());
        let must_split = self.obstacle.is_none() && !self.has_free(least) && self.can_afford(0);
        if let Some(place) =
            fitting.take_if(|place| must_split && self.spares[*place].bytes >= least + self.shortest())
        {
            disk.remove(&self.spares.remove(place).name)?;
            self.look(disk);
        }
        if self.obstacle.is_none()
            && let Some(spare) = self.create_spare(disk, needed)?
        {
            return Ok(Some(spare));
        }
        let spare = fitting.map(|place| self.spares.remove(place));
        Ok(spare.or_else(|| self.reserve.take_if(|reserve| reserve.bytes >= needed)))
    }

    /// Makes sure, if the disk has room, that the next segment need not be created when an append
    /// wants it.
    pub(super) fn prepare<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.look(disk);
        self.obstacle = None;
        self.allocate_reserve(disk)?;
        let longest = self.spares.iter().map(|spare| spare.bytes).max();
        let least = match longest {
            None if self.can_afford(self.shortest()) => self.shortest(),
            // A short one is there: only a usual one is better.
            Some(bytes) if bytes < self.segment_bytes && self.may_create(self.segment_bytes) => {
                self.segment_bytes
            }
            _ => return Ok(()),
        };
        if let Some(spare) = self.create_spare(disk, least)? {
            disk.sync(&spare.name)?;
            disk.sync_dir()?;
            self.spares.push(spare);
            self.look(disk);
        }
        Ok(())
    }

    /// Turns segments that hold no record above `upto` into spares. The caller syncs the folder.
    pub(super) fn recycle<D: Disk>(&mut self, disk: &mut D, upto: Lsn) -> Result<(), DiskError> {
        while self.segments.get(1).is_some_and(|second| second.first <= upto.next()) {
            let Some(old) = self.segments.pop_front() else { break };
            if old.bytes == self.segment_bytes && self.spares.len() < SPARES_MAX {
                let name = self.spare_name();
                disk.rename(&old.name, &name)?;
                self.spares.push(Spare { name, bytes: old.bytes });
            } else {
                disk.remove(&old.name)?;
            }
            self.obstacle = None;
        }
        Ok(())
    }

    /// The size of the segments that [`Space::recycle`] would release.
    pub(super) fn covered_bytes(&self, upto: Lsn) -> u64 {
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1));
        pairs.take_while(|(_, next)| next.first <= upto.next()).map(|(segment, _)| segment.bytes).sum()
    }

    /// Asks the disk how much it has left.
    pub(super) fn look<D: Disk>(&mut self, disk: &mut D) {
        self.free_bytes = disk.free_bytes();
    }

    /// Whether the disk refused what was written to a file that is there.
    pub(super) fn takes_nothing(&self) -> bool {
        self.obstacle.as_ref().is_some_and(|refused| refused.call == "write_at")
    }

    /// Whether the disk has no room for another segment of the usual length.
    pub(super) fn is_cramped(&self) -> bool {
        self.obstacle.is_some() || !self.can_afford(self.segment_bytes)
    }

    /// The length of the shortest segment that is made, unless one record needs more.
    pub(super) fn shortest(&self) -> u64 {
        (self.segment_bytes / SHORTER_MAX).next_multiple_of(SECTOR)
    }

    /// Creates a file for a segment of the usual length, or for want of room of a shorter one of at
    /// least `least` bytes.
    fn create_spare<D: Disk>(&mut self, disk: &mut D, least: u64) -> Result<Option<Spare>, DiskError> {
        let least = least.max(self.shortest());
        let mut bytes = self.segment_bytes.max(least);
        loop {
            let name = self.spare_name();
            // The shortest file may use the snapshot's space: consumers must be able to go on.
            let refused = if self.may_create(bytes) || (bytes == least && self.has_free(bytes)) {
                match disk.create(&name, bytes) {
                    Ok(()) => return Ok(Some(Spare { name, bytes })),
                    Err(error) if error.is_refusal() => error,
                    Err(error) => return Err(error),
                }
            } else {
                no_room(&name)
            };
            // It would hold up for ever what comes behind it, and that may find a place.
            if bytes > self.segment_bytes && refused.kind != DiskErrorKind::Full {
                return Err(refused);
            }
            if bytes == least {
                self.obstacle = Some(refused);
                return Ok(None);
            }
            bytes = (bytes / 2).next_multiple_of(SECTOR).max(least);
        }
    }

    /// Whether a segment of this length fits on the disk and into the budget.
    fn may_create(&self, bytes: u64) -> bool {
        self.has_free(bytes) && self.can_afford(bytes)
    }

    /// Whether the disk has space for such a segment and a small snapshot, as far as it says.
    fn has_free(&self, bytes: u64) -> bool {
        self.free_bytes.is_none_or(|free| free >= bytes + self.shortest())
    }

    fn spare_name(&mut self) -> String {
        let number = self.spare_next;
        self.spare_next += 1;
        format!("spare-{number:016x}")
    }
}

/// The error of a disk that has no space for the file `name`.
pub(super) fn no_room(name: &str) -> DiskError {
    let (file, reason) = (name.to_owned(), "no space left on device".to_owned());
    DiskError { call: "create", file, kind: DiskErrorKind::Full, reason }
}

/// The number of the spare called `name`, if it is the name of one.
pub(super) fn spare_number(name: &str) -> Option<u64> {
    parse_hex(name.strip_prefix("spare-")?)
}
