//! A simulated file: its contents in the page cache and on the medium, sector by sector.

use super::length::{FileLengthHistory, SurvivingLength};
use super::model::CrashModel;
use super::sparse::{SparseBytes, is_zero};
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::ops::Range;

/// The unit in which writes reach the medium.
pub(super) const SECTOR: usize = 512;

/// For each damaged sector, by number, the bytes within it that keep their old contents.
pub(super) type LostBytes = BTreeMap<usize, Range<usize>>;

/// The outcome of a power loss for the unsynced sectors of one file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SectorOutcomes {
    pub(super) lost: u64,
    pub(super) torn: u64,
    /// The file's length before and after the power loss.
    pub(super) len: (usize, usize),
    pub(super) is_truncation_undone: bool,
}

/// A file. For each unsynced sector, it also stores the old contents on the medium.
#[derive(Clone, Debug, Default)]
pub(super) struct SimFile {
    /// The page cache, which serves all reads.
    cache: SparseBytes,
    lengths: FileLengthHistory,
    /// The sectors whose cached contents differ from their durable contents, by sector number.
    unsynced: BTreeMap<usize, UnsyncedSectors>,
    /// The old contents of unsynced sectors, 512 bytes each; empty when all sectors are synced.
    old: Vec<u8>,
    /// The number of completed blocking syncs.
    syncs: u64,
}

/// The dirty sectors of a file at the start of an asynchronous sync.
#[derive(Clone, Debug)]
pub(super) struct Writeback {
    sectors: Vec<(usize, Vec<u8>)>,
    len: usize,
    length_changes: usize,
    syncs: u64,
}

#[derive(Clone, Copy, Debug)]
struct UnsyncedSectors {
    medium: DurableContent,
    /// False if a failed sync marked the sector clean without writing it.
    dirty: bool,
}

#[derive(Clone, Copy, Debug)]
enum DurableContent {
    Zeros,
    /// The sector's contents on the medium are saved at this position in `SimFile::old`.
    Saved(usize),
}

impl SimFile {
    pub(super) fn zeros(len: usize) -> SimFile {
        let mut file = SimFile::default();
        file.truncate(len);
        file
    }

    pub(super) fn len(&self) -> usize {
        self.cache.len()
    }

    /// Whether the file's length and all its contents are durable.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty() && self.lengths.is_synced()
    }

    pub(super) fn lengths(&self) -> &FileLengthHistory {
        &self.lengths
    }

    /// The contents, without some trailing zeros.
    pub(super) fn stored(&self) -> &[u8] {
        self.cache.stored(0..self.len())
    }

    /// The numbers of the unsynced sectors before the end of the file.
    pub(super) fn unsynced_sectors(&self) -> impl Iterator<Item = usize> {
        self.unsynced.range(..self.len().div_ceil(SECTOR)).map(|(sector, _)| *sector)
    }

    pub(super) fn is_unsynced(&self, sector: usize) -> bool {
        self.unsynced.contains_key(&sector)
    }

    /// The offsets within `sector` at which the cache differs from the medium.
    pub(super) fn changed_bytes(&self, sector: usize) -> Vec<usize> {
        let old = match self.unsynced.get(&sector).map(|unsynced| unsynced.medium) {
            None => return Vec::new(),
            Some(DurableContent::Zeros) => &[0; SECTOR],
            Some(DurableContent::Saved(at)) => &self.old[at..at + SECTOR],
        };
        let new = self.read(sector * SECTOR, SECTOR);
        (0..new.len()).filter(|at| new[*at] != old[*at]).collect()
    }

    pub(super) fn read(&self, offset: usize, len: usize) -> Vec<u8> {
        self.cache.read(offset..offset.saturating_add(len))
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        let end = offset + data.len();
        let mut at = offset;
        while at < end {
            let sector = at / SECTOR;
            let stop = ((sector + 1) * SECTOR).min(end);
            self.write_in_sector(sector, at, &data[at - offset..stop - offset]);
            at = stop;
        }
        self.lengths.push(self.len(), Some(offset));
    }

    /// Writes the sectors of `writeback` to the medium, or else all dirty sectors.
    pub(super) fn sync(&mut self, writeback: Option<&Writeback>) {
        if let Some(writeback) = writeback {
            return self.finish_sync(writeback);
        }
        self.unsynced.retain(|_, sector| !sector.dirty);
        if self.unsynced.is_empty() {
            self.old.clear();
        }
        self.lengths.sync(self.lengths.count(), self.len());
        self.syncs += 1;
    }

    /// Changes the length. Removed bytes count as overwritten, so a power loss can restore them.
    pub(super) fn truncate(&mut self, len: usize) {
        if let Some(removed) = self.stored().len().checked_sub(len) {
            self.write(len, &vec![0; removed]);
        }
        self.cache.resize(len);
        self.lengths.push(len, None);
    }

    pub(super) fn begin_sync(&self) -> Writeback {
        let dirty = self.unsynced.iter().filter(|(_, sector)| sector.dirty);
        let sectors = dirty.map(|(sector, _)| (*sector, self.read(sector * SECTOR, SECTOR))).collect();
        Writeback { sectors, len: self.cache.len(), length_changes: self.lengths.count(), syncs: self.syncs }
    }

    /// Makes the data of `writeback` durable. Data that was written since stays volatile.
    fn finish_sync(&mut self, writeback: &Writeback) {
        // A blocking sync has already stored newer data.
        if writeback.syncs != self.syncs {
            return;
        }
        for (sector, content) in &writeback.sectors {
            if self.read(sector * SECTOR, SECTOR) == *content {
                self.unsynced.remove(sector);
            } else {
                let at = self.old.len();
                self.old.extend_from_slice(content);
                self.old.resize(at + SECTOR, 0);
                let dirty = self.unsynced.get(sector).is_none_or(|sector| sector.dirty);
                self.unsynced.insert(*sector, UnsyncedSectors { medium: DurableContent::Saved(at), dirty });
            }
        }
        if self.unsynced.is_empty() {
            self.old.clear();
        }
        self.lengths.sync(writeback.length_changes, writeback.len);
    }

    /// Simulates a failed sync. Each dirty sector is written, stays dirty, or is marked clean without being
    /// written. In the last case the sector stays readable, but later syncs skip it ("fsyncgate").
    pub(super) fn sync_failing(&mut self, rng: &mut Rng) {
        self.unsynced.retain(|_, sector| match rng.below(3) {
            0 => !sector.dirty,
            1 => true,
            _ => {
                sector.dirty = false;
                true
            }
        });
    }

    /// The worst outcome of a failed sync. Every other outcome leaves a subset of its possible losses.
    pub(super) fn mark_clean(&mut self) {
        self.unsynced.values_mut().for_each(|sector| sector.dirty = false);
    }

    /// Draws the outcome of a power loss. The probability that a sector survives is drawn once per file, so
    /// that sometimes all sectors survive, and sometimes none.
    pub(super) fn draw(&self, model: CrashModel, rng: &mut Rng) -> (SurvivingLength, LostBytes) {
        let survival_percent = *rng.pick(&[0, 10, 50, 90, 100]);
        let mut lost = LostBytes::new();
        for (sector, UnsyncedSectors { dirty, .. }) in self.unsynced.range(..self.len().div_ceil(SECTOR)) {
            if *dirty && rng.below(100) < survival_percent {
                continue;
            }
            // Every model draws the tear, so that a seed loses the same sectors in each.
            let tear = if *dirty && rng.chance(1, 4) { 1 + rng.index(SECTOR - 1) } else { 0 };
            lost.insert(*sector, if model.torn_sectors { tear..SECTOR } else { 0..SECTOR });
        }
        (self.lengths.draw(model, rng), lost)
    }

    /// Simulates a power loss that leaves the file with `length`, and loses the bytes in `lost`.
    pub(super) fn power_loss(&mut self, length: SurvivingLength, lost: &LostBytes) -> SectorOutcomes {
        let (cut_at, undone_from) = self.lengths.cuts(length);
        let torn = lost.values().filter(|bytes| bytes.len() < SECTOR).count();
        let outcomes = SectorOutcomes {
            lost: (lost.len() - torn) as u64,
            torn: torn as u64,
            len: (self.len(), length.bytes),
            is_truncation_undone: undone_from != usize::MAX,
        };
        self.cache.resize(length.bytes);
        for (sector, UnsyncedSectors { medium, .. }) in std::mem::take(&mut self.unsynced) {
            let start = sector * SECTOR;
            let end = (start + SECTOR).min(length.bytes);
            let dropped = lost.get(&sector).map_or(0..0, |it| start + it.start..(start + it.end).min(end));
            // Data that was written beyond an undone truncation went to blocks that the file does not own.
            for range in [dropped, undone_from.max(start)..end].into_iter().filter(|it| !it.is_empty()) {
                let bytes = self.cache.slice_mut(range.clone());
                bytes.fill(0);
                if let DurableContent::Saved(at) = medium {
                    // A truncation that survives has discarded the old contents beyond it.
                    let kept = cut_at.saturating_sub(range.start).min(range.len());
                    bytes[..kept].copy_from_slice(&self.old[at + range.start - start..][..kept]);
                }
            }
        }
        self.old.clear();
        self.lengths.sync(self.lengths.count(), length.bytes);
        outcomes
    }

    /// Flips the bits of `mask` in the byte at `offset`, on the medium and in the cache.
    ///
    /// # Panics
    /// If the file ends before `offset`.
    pub(super) fn rot(&mut self, offset: usize, mask: u8) {
        self.cache.slice_mut(offset..offset + 1)[0] ^= mask;
        if let Some(UnsyncedSectors { medium: DurableContent::Saved(at), .. }) =
            self.unsynced.get(&(offset / SECTOR))
        {
            self.old[at + offset % SECTOR] ^= mask;
        }
    }

    /// Finds a non-zero byte on the medium. The search starts at a random position and wraps
    /// around.
    pub(super) fn random_written(&self, rng: &mut Rng) -> Option<usize> {
        let len = self.cache.len().min(self.lengths.synced());
        let from = usize::try_from(rng.below(len.max(1) as u64)).expect("an index fits in usize");
        let stored = self.cache.stored(0..len);
        let synced = |at: &usize| stored[*at] != 0 && !self.unsynced.contains_key(&(*at / SECTOR));
        (from..stored.len()).chain(0..from.min(stored.len())).find(synced)
    }

    fn write_in_sector(&mut self, sector: usize, at: usize, data: &[u8]) {
        let known = self.unsynced.get_mut(&sector);
        let end = at + data.len();
        if let Some(known) = known {
            known.dirty = true;
        } else {
            if self.cache.matches(at, data) {
                return;
            }
            let medium = self.save(sector);
            self.unsynced.insert(sector, UnsyncedSectors { medium, dirty: true });
        }
        if end > self.cache.len() {
            self.cache.resize(end);
        }
        self.cache.slice_mut(at..end).copy_from_slice(data);
    }

    fn save(&mut self, sector: usize) -> DurableContent {
        let stored = self.cache.stored(sector * SECTOR..(sector + 1) * SECTOR);
        if is_zero(stored) {
            return DurableContent::Zeros;
        }
        let at = self.old.len();
        self.old.extend_from_slice(stored);
        self.old.resize(at + SECTOR, 0);
        DurableContent::Saved(at)
    }
}
