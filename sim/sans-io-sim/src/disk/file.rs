//! A simulated file: its contents in the page cache and on the medium, sector by sector.

use super::sparse::{SparseBytes, is_zero};
use crate::rng::Rng;
use std::collections::BTreeMap;

/// The unit in which writes reach the medium.
pub(super) const SECTOR: usize = 512;

/// The outcome of a power loss for the unsynced sectors of one file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SectorOutcomes {
    pub(super) survived: u64,
    pub(super) lost: u64,
    pub(super) torn: u64,
    /// The file's length before and after the power loss.
    pub(super) len: (usize, usize),
}

/// A file. For each unsynced sector, it also stores the old contents on the medium.
#[derive(Clone, Debug, Default)]
pub(super) struct SimFile {
    /// The page cache, which serves all reads.
    cache: SparseBytes,
    /// The file's durable length.
    synced_len: usize,
    /// The sectors whose cached contents differ from their durable contents, by sector number.
    unsynced: BTreeMap<usize, Unsynced>,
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
    syncs: u64,
}

#[derive(Clone, Copy, Debug)]
struct Unsynced {
    medium: Medium,
    /// False if a failed sync marked the sector clean without writing it.
    dirty: bool,
}

#[derive(Clone, Copy, Debug)]
enum Medium {
    Zeros,
    /// The sector's contents on the medium are saved at this position in `SimFile::old`.
    Saved(usize),
}

impl SimFile {
    pub(super) fn zeros(len: usize) -> SimFile {
        let mut file = SimFile::default();
        file.cache.resize(len);
        file
    }

    pub(super) fn len(&self) -> usize {
        self.cache.len()
    }

    /// Whether the file's length and all its contents are durable.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty() && self.synced_len == self.cache.len()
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
    }

    /// Writes all dirty sectors to the medium.
    pub(super) fn sync(&mut self) {
        self.unsynced.retain(|_, sector| !sector.dirty);
        if self.unsynced.is_empty() {
            self.old.clear();
        }
        self.synced_len = self.cache.len();
        self.syncs += 1;
    }

    /// Changes the length. Removed bytes count as overwritten, so a power loss can restore them.
    pub(super) fn truncate(&mut self, len: usize) {
        if let Some(removed) = self.cache.len().checked_sub(len) {
            self.write(len, &vec![0; removed]);
        }
        self.cache.resize(len);
    }

    pub(super) fn begin_sync(&self) -> Writeback {
        let dirty = self.unsynced.iter().filter(|(_, sector)| sector.dirty);
        let sectors = dirty.map(|(sector, _)| (*sector, self.read(sector * SECTOR, SECTOR))).collect();
        Writeback { sectors, len: self.cache.len(), syncs: self.syncs }
    }

    /// Makes the data of `writeback` durable. Data that was written since stays volatile.
    pub(super) fn finish_sync(&mut self, writeback: &Writeback) {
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
                self.unsynced.insert(*sector, Unsynced { medium: Medium::Saved(at), dirty });
            }
        }
        if self.unsynced.is_empty() {
            self.old.clear();
        }
        self.synced_len = writeback.len;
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

    /// Simulates a power loss: each unsynced sector survives, is lost or is torn. The probability of survival
    /// is drawn once per file, so that sometimes all sectors survive, and sometimes none.
    pub(super) fn power_loss(&mut self, rng: &mut Rng) -> SectorOutcomes {
        let mut outcomes = SectorOutcomes::default();
        let len_before = self.cache.len();
        if len_before < self.synced_len && rng.chance(1, 2) {
            // The truncation had not reached the medium.
            self.cache.resize(self.synced_len);
        }
        let survival_percent = *rng.pick(&[0, 10, 50, 90, 100]);
        let unsynced = std::mem::take(&mut self.unsynced);
        for (sector, Unsynced { medium, dirty }) in unsynced {
            if sector * SECTOR >= self.cache.len() {
                continue;
            }
            if dirty && rng.below(100) < survival_percent {
                outcomes.survived += 1;
                continue;
            }
            // A torn sector has its new contents before the offset `tear`, and its old contents after it.
            let tear = if dirty && rng.chance(1, 4) {
                outcomes.torn += 1;
                usize::try_from(rng.between(1, SECTOR as u64 - 1)).expect("within a sector")
            } else {
                outcomes.lost += 1;
                0
            };
            let begin = (sector * SECTOR + tear).min(self.cache.len());
            let end = ((sector + 1) * SECTOR).min(self.cache.len());
            match medium {
                Medium::Zeros => self.cache.slice_mut(begin..end).fill(0),
                Medium::Saved(at) => {
                    let from = at + (begin - sector * SECTOR);
                    self.cache.slice_mut(begin..end).copy_from_slice(&self.old[from..from + (end - begin)]);
                }
            }
        }
        self.old.clear();
        if self.cache.len() > self.synced_len {
            let len = rng.between(self.synced_len as u64, self.cache.len() as u64);
            let kept = *rng.pick(&[self.synced_len as u64, len, self.cache.len() as u64]);
            self.cache.resize(usize::try_from(kept).expect("at most the old length"));
        }
        self.synced_len = self.cache.len();
        outcomes.len = (len_before, self.cache.len());
        outcomes
    }

    /// Flips the bits of `mask` in the byte at `offset`, on the medium and in the cache.
    ///
    /// # Panics
    /// If the file ends before `offset`.
    pub(super) fn rot(&mut self, offset: usize, mask: u8) {
        self.cache.slice_mut(offset..offset + 1)[0] ^= mask;
        if let Some(Unsynced { medium: Medium::Saved(at), .. }) = self.unsynced.get(&(offset / SECTOR)) {
            self.old[at + offset % SECTOR] ^= mask;
        }
    }

    /// Finds a non-zero byte on the medium. The search starts at a random position and wraps
    /// around.
    pub(super) fn random_written(&self, rng: &mut Rng) -> Option<usize> {
        let len = self.cache.len().min(self.synced_len);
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
            self.unsynced.insert(sector, Unsynced { medium, dirty: true });
        }
        if end > self.cache.len() {
            self.cache.resize(end);
        }
        self.cache.slice_mut(at..end).copy_from_slice(data);
    }

    fn save(&mut self, sector: usize) -> Medium {
        let stored = self.cache.stored(sector * SECTOR..(sector + 1) * SECTOR);
        if is_zero(stored) {
            return Medium::Zeros;
        }
        let at = self.old.len();
        self.old.extend_from_slice(stored);
        self.old.resize(at + SECTOR, 0);
        Medium::Saved(at)
    }
}
