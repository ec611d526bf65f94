//! Checks all segment files of a node, because damage seldom affects a single file.
//!
//! Each newly damaged file requires another pass over all files. So a check ends only with a pass that has
//! found no new damage, and by then [`SegmentFiles::damaged`] is complete. One read is in flight at a time,
//! so a WAL write waits for at most one file.

use super::SegmentFiles;
use crate::wal::message_files::SegmentId;
use std::collections::BTreeSet;

/// An architecture that keeps queued messages in segment files.
pub trait SegmentStore {
    /// The segment files of all its shards.
    fn segment_files(&mut self) -> &mut SegmentFiles;
}

/// A file that a node needs, as its driver finds it in the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentFile(SegmentId);

impl SegmentFile {
    /// The name in the data directory.
    pub fn name(self) -> String {
        self.0.file_name()
    }

    /// The length of the intact file.
    pub fn bytes(self) -> u32 {
        self.0.len
    }

    /// Whether `content` has the length and checksum of the intact file.
    pub fn matches(self, content: &[u8]) -> bool {
        self.0.whole().matches(content)
    }
}

/// The progress of a check.
#[derive(Default)]
pub(super) struct SegmentCheck {
    /// The files that may have changed. They are read before the rest of the pass.
    suspects: BTreeSet<SegmentId>,
    /// The unread files of the current pass, the oldest last.
    unread: Vec<SegmentId>,
    /// Whether another pass must follow.
    needs_pass: bool,
    in_flight: Option<SegmentId>,
    /// Whether damage was found since the last check ended.
    follows_damage: bool,
    /// See [`SegmentFiles::poll_damage`].
    damage_count: usize,
}

impl SegmentCheck {
    pub(super) fn on_damage(&mut self) {
        self.needs_pass = true;
        self.follows_damage = true;
        self.damage_count += 1;
    }

    /// Whether a read is due.
    pub(super) fn is_due(&self) -> bool {
        self.in_flight.is_none() && (self.needs_pass || !self.suspects.is_empty())
    }
}

/// The driver's interface. A requested check begins with the next event-loop turn.
impl SegmentFiles {
    /// The files that should be on disk.
    pub fn expected(&self) -> impl Iterator<Item = SegmentFile> {
        self.files.keys().copied().filter(|id| self.is_expected(*id)).map(SegmentFile)
    }

    /// Checks `files`, which another program may have changed. If one is damaged, all files are checked.
    pub fn check(&mut self, files: impl IntoIterator<Item = SegmentFile>) {
        self.check.suspects.extend(files.into_iter().map(|file| file.0));
    }

    /// Checks all files. Call this at each start, because the node does not store the progress of a check,
    /// and after other evidence of a bad disk.
    pub fn check_all(&mut self) {
        self.check.needs_pass = true;
    }

    /// Whether a check is requested or under way.
    pub fn is_checking(&self) -> bool {
        self.check.in_flight.is_some() || self.check.is_due()
    }

    /// The number of damaged files that were found since the node last had all its files. The count is
    /// returned once more after the repair, so that a periodic caller misses no damage.
    pub fn poll_damage(&mut self) -> usize {
        if self.has_damage() { self.check.damage_count } else { std::mem::take(&mut self.check.damage_count) }
    }
}

impl SegmentFiles {
    /// Whether damage was found, and some files have yet to be checked or repaired.
    pub(in crate::architecture) fn has_damage(&self) -> bool {
        self.check.follows_damage || self.damaged.values().any(|is_reported| *is_reported)
    }

    /// Handles a successful read of a whole file. If that file was damaged, the cause may have ended for the
    /// others too: an operator has put the files back, or the read errors were transient.
    pub(super) fn recheck_if_restored(&mut self, id: SegmentId) {
        if self.is_unreadable(id) && self.check.in_flight != Some(id) {
            self.check.suspects.extend(self.damaged.keys().filter(|other| **other != id));
        }
    }

    /// Starts the next read of the check, unless the previous one is still in flight.
    pub(super) fn advance_check(&mut self) {
        if self.check.in_flight.is_some_and(|id| self.reading.contains(&id.whole())) {
            return;
        }
        self.check.in_flight = self.next_to_check();
        match self.check.in_flight {
            Some(id) => self.read(id.whole()),
            None => self.check.follows_damage = false,
        }
    }

    fn next_to_check(&mut self) -> Option<SegmentId> {
        loop {
            if let Some(id) = self.check.suspects.pop_first() {
                if self.is_expected(id) {
                    return Some(id);
                }
            } else if let Some(id) = self.check.unread.pop() {
                if self.has(id) {
                    return Some(id);
                }
            } else if std::mem::take(&mut self.check.needs_pass) {
                self.check.unread = self.files.keys().rev().copied().collect();
            } else {
                return None;
            }
        }
    }

    /// Excludes the missing files that are not reported, because they may be obsolete.
    fn is_expected(&self, id: SegmentId) -> bool {
        self.files.contains_key(&id) && self.damaged.get(&id) != Some(&false)
    }
}
