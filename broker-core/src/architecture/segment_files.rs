//! Keeps a node's segment files in step with its shards: writes, reads, scrubs and deletes them.
//! See `docs/internals/backlog.md`.

mod check;

pub use check::SegmentFile;
pub(crate) use check::SegmentStore;

use crate::base::backlog_policy::{BacklogHeadroom, BacklogPolicy};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Lsn, Offset, SessionId, ShardId, Term};
use crate::base::time::{Duration, Instant};
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::shard::backlog::BacklogOp;
use crate::shard::backlog::segment::BacklogSegment;
use crate::shard::backlog::segments::BacklogSegments;
use crate::wal::message_files::{
    SegmentCompletion, SegmentExtent, SegmentId, SegmentIoQueues, SegmentRequest,
};
use bytes::Bytes;
use check::SegmentCheck;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The maximum numbers of segment writes and reads in flight. They bound the delay of later WAL writes.
const WRITES_MAX: usize = 8;
const READS_MAX: usize = 64;

/// A sweep visits this many files, and queues this many compactions, at most.
const SWEEP_FILES_MAX: usize = 2_048;
const COMPACTIONS_MAX: usize = 32;

const SWEEP_INTERVAL: Duration = Duration::from_millis(200);

/// One file is verified per interval, so that bit rot is found while other replicas are intact.
const SCRUB_INTERVAL_MS: u64 = 5_000;

/// The number of files that one step of a verification reads.
const VERIFY_FILES_MAX: usize = 16;

/// The pause after a failed read or write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A sparse segment is compacted after it has been unchanged for this long. A segment that is being
/// drained is about to be deleted anyway.
const COMPACTION_DELAY_MS: u64 = 2_000;

/// How a segment file is used, as determined by the periodic sweep.
pub(super) enum SegmentUsage<'a> {
    /// A shard's state refers to the file. The flag tells whether this node may propose a compaction.
    Live(&'a BacklogSegment, bool),
    /// A snapshot that is about to be installed refers to the file.
    Incoming,
    Garbage,
}

#[derive(Clone, Copy, Default)]
struct SegmentFileState {
    /// The size of the segment's still-referenced messages, and when a sweep first saw that value.
    unchanged: Option<(u64, Instant)>,
    /// The WAL record that must be durable before the file is deleted.
    garbage_at: Option<Lsn>,
}

/// The files of queued messages of all shards on a node.
#[derive(Default)]
pub struct SegmentFiles {
    pub(super) port: SegmentIoQueues,
    /// The files that are on disk, or should be.
    files: BTreeMap<SegmentId, SegmentFileState>,
    /// The files that are missing or unreadable, each with whether that has been reported.
    damaged: BTreeMap<SegmentId, bool>,
    writing: BTreeSet<SegmentId>,
    reading: BTreeSet<SegmentExtent>,
    /// The pages that have been read, until their shards are served.
    pages: Vec<(SegmentExtent, Bytes)>,
    /// The file ranges that could not be read since the last retry.
    unreadable: BTreeSet<SegmentExtent>,
    is_write_refused: bool,
    compactions: BTreeSet<SegmentId>,
    /// The backlog policy that this node has last proposed for each shard, and in which term.
    proposed: BTreeMap<ShardId, (Term, BacklogPolicy)>,
    /// For each shard, the assignment epoch of its last verification, and the files that are still unread.
    verifications: BTreeMap<ShardId, (u64, Vec<SegmentId>)>,
    check: SegmentCheck,
    sweep_cursor: Option<SegmentId>,
    scrub_cursor: Option<SegmentId>,
    damaged_cursor: Option<SegmentId>,
    sweep_at: Instant,
    scrub_at: Instant,
    retry_at: Instant,
}

impl SegmentFiles {
    /// Whether the file is on disk, and not known to be damaged.
    pub(super) fn has(&self, id: SegmentId) -> bool {
        self.files.contains_key(&id) && !self.damaged.contains_key(&id)
    }

    /// Whether a read of the file has failed. Until then, a missing file may just be obsolete.
    pub(super) fn is_unreadable(&self, id: SegmentId) -> bool {
        self.damaged.get(&id) == Some(&true)
    }

    pub(super) fn is_writing(&self, id: SegmentId) -> bool {
        self.writing.contains(&id)
    }

    /// Whether further writes should wait for those in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.writing.len() >= threshold!(SegmentWrites, WRITES_MAX)
    }

    pub(super) fn damaged(&self) -> impl Iterator<Item = SegmentId> {
        self.damaged.keys().copied()
    }

    /// Whether there is no completion to handle, and neither a sweep nor a check is due.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        self.port.completions.is_empty() && now < self.sweep_at && !self.check.is_due()
    }

    /// When the next sweep is needed, even if the node is idle.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.files.is_empty() || self.is_write_refused).then_some(self.sweep_at)
    }

    /// The earliest time of the next sweep.
    pub(super) fn next_sweep(&self) -> Instant {
        self.sweep_at
    }

    /// Handles the driver's completions, and continues a check. Returns the outcomes of reading whole files.
    pub(super) fn complete(&mut self, turn: &mut LoopTurn) -> Vec<(SegmentId, Option<Bytes>)> {
        self.pages.clear();
        let mut whole_files = Vec::new();
        for completion in std::mem::take(&mut self.port.completions) {
            match completion {
                SegmentCompletion::Written(id) => {
                    self.writing.remove(&id);
                    self.files.insert(id, SegmentFileState::default());
                    self.on_intact(id, turn);
                }
                SegmentCompletion::Refused(id) => {
                    self.writing.remove(&id);
                    self.is_write_refused = true;
                }
                SegmentCompletion::Read(extent, result) => {
                    self.reading.remove(&extent);
                    let bytes = result.map_err(|reason| self.on_damage(extent, reason, turn)).ok();
                    if extent != extent.segment.whole() {
                        self.pages.extend(bytes.map(|bytes| (extent, bytes)));
                        continue;
                    }
                    if bytes.is_some() {
                        self.recheck_if_restored(extent.segment);
                        self.on_intact(extent.segment, turn);
                    }
                    whole_files.push((extent.segment, bytes));
                }
            }
        }
        self.advance_check();
        whole_files
    }

    /// Writes a shard's new segments, as far as they fit into `free_bytes`, and serves its cache misses.
    /// Returns the sessions whose messages were loaded, or `None` if no read made progress.
    pub(super) fn serve(
        &mut self,
        shard: ShardId,
        segments: &mut BacklogSegments,
        free_bytes: u64,
        turn: &mut LoopTurn,
    ) -> Option<Vec<SessionId>> {
        self.store(segments, free_bytes);
        segments.trim_cache();
        let (mut woken, mut has_progress) = (Vec::new(), false);
        for (extent, bytes) in
            self.pages.extract_if(.., |(extent, _)| extent.segment.shard == shard).collect::<Vec<_>>()
        {
            has_progress |= self.load(segments, extent, &bytes, &mut woken, turn);
        }
        let mut from = Offset(0);
        while self.reading.len() < threshold!(SegmentReads, READS_MAX)
            && let Some(offset) = segments.next_miss(from)
        {
            let Some(page) = segments.page_of(offset) else {
                segments.resolve(offset, offset, &mut woken);
                has_progress = true;
                continue;
            };
            from = page.last.next();
            match segments.read_unwritten(page.extent) {
                _ if self.unreadable.contains(&page.extent) => {}
                Some(bytes) => has_progress |= self.load(segments, page.extent, &bytes, &mut woken, turn),
                None => self.read(page.extent),
            }
        }
        has_progress.then_some(woken)
    }

    /// Whether a write of `id` may start, given `free_bytes` before the writes in flight.
    pub(super) fn can_write(&self, id: SegmentId, free_bytes: u64) -> bool {
        self.port.options.is_some()
            && !self.is_write_refused
            && self.writing.iter().chain([&id]).map(|id| u64::from(id.len)).sum::<u64>() <= free_bytes
    }

    pub(super) fn write(&mut self, id: SegmentId, bytes: Bytes) {
        if self.writing.insert(id) {
            marker!(MessageSegmentWriting);
            self.port.requests.push(SegmentRequest::Write(id, bytes));
        }
    }

    pub(super) fn read(&mut self, extent: SegmentExtent) {
        if self.reading.insert(extent) {
            self.port.requests.push(SegmentRequest::Read(extent));
        }
    }

    /// If a sweep is due, deletes unreferenced files, selects sparse segments for compaction, and returns
    /// true. `usage` reflects the WAL up to `last`, so a file is deleted only once that record is durable.
    pub(super) fn sweep<'a>(
        &mut self,
        usage: impl Fn(SegmentId) -> SegmentUsage<'a>,
        last: Lsn,
        durable: Lsn,
        is_disk_full: bool,
        now: Instant,
    ) -> bool {
        if now < self.sweep_at {
            return false;
        }
        self.sweep_at = now + SWEEP_INTERVAL;
        if now >= self.retry_at {
            (self.retry_at, self.is_write_refused) = (now + RETRY_INTERVAL, false);
            self.unreadable.clear();
        }
        self.compactions
            .retain(|id| matches!(usage(*id), SegmentUsage::Live(_, true)) && !self.damaged.contains_key(id));
        // A compaction uses the disk's reserve until the old file is deleted.
        let compactions_max = if is_disk_full { 1 } else { COMPACTIONS_MAX };
        let mut garbage = Vec::new();
        let files_max = threshold!(SweepFiles, SWEEP_FILES_MAX);
        let delay = Duration::from_millis(threshold!(CompactionDelayMs, COMPACTION_DELAY_MS));
        for (nth, (id, file)) in
            self.files.range_mut(after(self.sweep_cursor.take())).take(files_max).enumerate()
        {
            self.sweep_cursor = (nth + 1 == files_max).then_some(*id);
            let before = std::mem::take(file);
            match usage(*id) {
                SegmentUsage::Garbage => {
                    let at = *file.garbage_at.insert(before.garbage_at.unwrap_or(last));
                    garbage.extend((at <= durable && !self.writing.contains(id)).then_some(*id));
                }
                SegmentUsage::Live(segment, true)
                    if segment.is_sparse() && !self.damaged.contains_key(id) =>
                {
                    let unchanged = before.unchanged.filter(|(weight, _)| *weight == segment.live_weight);
                    let since = unchanged.map_or(now, |(_, since)| since);
                    if now >= since + delay && self.compactions.len() < compactions_max {
                        self.compactions.insert(*id);
                    } else {
                        file.unchanged = Some((segment.live_weight, since));
                    }
                }
                SegmentUsage::Live(..) | SegmentUsage::Incoming => {}
            }
        }
        self.remove(garbage);
        self.scrub(now);
        self.port.damaged_files = self.damaged.values().filter(|is_reported| **is_reported).count();
        true
    }

    /// The next compaction for a shard that this node leads, once its messages are loaded, and an upper
    /// bound on its size.
    pub(super) fn next_compaction(&mut self, segments: &BacklogSegments) -> Option<(BacklogOp, u64)> {
        let segment = self.compactions.iter().find_map(|id| segments.get(*id))?;
        // Skip the compaction if the segment's messages may not all fit into the cache at once.
        if segment.live_weight > segments.cache_bytes_max() / 2 {
            self.compactions.remove(&segment.id);
            return None;
        }
        let messages = segments.collect(segment)?;
        self.compactions.remove(&segment.id);
        marker!(MessageSegmentCompacting);
        Some((BacklogOp::Compact(segment.id, messages), segment.live_weight))
    }

    /// The backlog policy that the leader of `shard` in `term` must propose, if it needs to change.
    pub(super) fn next_policy(
        &self,
        shard: ShardId,
        term: Term,
        segments: &BacklogSegments,
        headroom: BacklogHeadroom,
        level: FeatureLevel,
    ) -> Option<BacklogPolicy> {
        let proposed = self.proposed.get(&shard).filter(|(proposed_in, _)| *proposed_in == term);
        let current = proposed.map(|(_, policy)| *policy).or(segments.policy());
        let policy = self.port.options?.policy_for(headroom, current).at_level(level);
        (Some(policy) != current).then_some(policy)
    }

    pub(super) fn on_policy_proposed(&mut self, shard: ShardId, term: Term, policy: BacklogPolicy) {
        self.proposed.insert(shard, (term, policy));
    }

    /// Reads each file of `shard` once for the assignment `epoch`, a few in each call. Returns true when all
    /// have been read, so that [`SegmentFiles::damaged`] lists every bad one.
    pub(super) fn verify(&mut self, shard: ShardId, epoch: u64, segments: &BacklogSegments) -> bool {
        let files = || (epoch, self.files.keys().copied().filter(|id| id.shard == shard).collect());
        let verification = self.verifications.entry(shard).or_insert_with(files);
        if verification.0 != epoch {
            *verification = files();
        }
        let unread = &mut verification.1;
        // Shards take turns, because WAL writes wait behind these reads.
        let in_flight = || self.reading.iter().filter(|extent| **extent == extent.segment.whole());
        if unread.is_empty() {
            return in_flight().all(|extent| extent.segment.shard != shard);
        }
        let count = threshold!(VerifyFiles, VERIFY_FILES_MAX).saturating_sub(in_flight().count());
        for id in unread.split_off(unread.len().saturating_sub(count)) {
            // A missing file that has become obsolete is no damage. The next sweep forgets it.
            if !self.damaged.contains_key(&id) || segments.get(id).is_some() {
                self.read(id.whole());
            }
        }
        false
    }

    /// The number of files that the verifications of all shards have yet to read.
    pub(super) fn unverified_count(&self) -> usize {
        self.verifications.values().map(|(_, unread)| unread.len()).sum()
    }

    /// Tries to read each missing file that has not been reported yet. The failed read emits the report.
    pub(super) fn report_missing(&mut self) {
        let missing = self.damaged.iter().filter(|(_, is_reported)| !**is_reported).map(|(id, _)| *id);
        for id in missing.take(threshold!(SegmentReads, READS_MAX)).collect::<Vec<_>>() {
            self.read(id.whole());
        }
    }

    /// Frees the memory of the segments that are on disk, and writes others as far as they fit into
    /// `free_bytes`.
    pub(super) fn store(&mut self, segments: &mut BacklogSegments, free_bytes: u64) {
        if segments.take_unchecked() {
            for id in segments.ids().filter(|id| segments.read_unwritten(id.whole()).is_none()) {
                self.files.entry(id).or_insert_with(|| {
                    self.damaged.insert(id, false);
                    SegmentFileState::default()
                });
            }
        }
        let mut written = Vec::new();
        for (id, bytes) in segments.unwritten() {
            if self.has(id) {
                written.push(id);
            } else if !self.is_busy() && self.can_write(id, free_bytes) {
                self.write(id, bytes.clone());
            }
        }
        written.into_iter().for_each(|id| segments.mark_written(id));
    }

    fn load(
        &mut self,
        segments: &mut BacklogSegments,
        extent: SegmentExtent,
        bytes: &[u8],
        woken: &mut Vec<SessionId>,
        turn: &mut LoopTurn,
    ) -> bool {
        marker!(MessagePageLoaded);
        let is_valid = segments.load(extent, bytes, woken);
        if !is_valid {
            self.on_damage(extent, "a page cannot be decoded".to_owned(), turn);
        }
        is_valid
    }

    fn remove(&mut self, garbage: Vec<SegmentId>) {
        for id in &garbage {
            self.files.remove(id);
            self.damaged.remove(id);
        }
        if !garbage.is_empty() {
            marker!(MessageSegmentDeleting);
            self.port.requests.push(SegmentRequest::Remove(garbage));
        }
    }

    fn scrub(&mut self, now: Instant) {
        if now >= self.scrub_at {
            self.scrub_at = now + Duration::from_millis(threshold!(ScrubIntervalMs, SCRUB_INTERVAL_MS));
            self.scrub_cursor = self.files.range(after(self.scrub_cursor)).next().map(|(id, _)| *id);
            // Skip missing files that are not reported yet: a restarted replica may refer to deleted files
            // until it has caught up.
            if let Some(id) = self.scrub_cursor.filter(|id| self.damaged.get(id) != Some(&false)) {
                self.read(id.whole());
            }
            // Read one damaged file again, in case an operator has restored it.
            let mut damaged = self.damaged.range(after(self.damaged_cursor)).chain(&self.damaged);
            self.damaged_cursor = damaged.find(|(_, is_reported)| **is_reported).map(|(id, _)| *id);
            if let Some(id) = self.damaged_cursor {
                self.read(id.whole());
            }
        }
    }

    fn on_damage(&mut self, extent: SegmentExtent, reason: String, turn: &mut LoopTurn) {
        let id = extent.segment;
        self.unreadable.insert(extent);
        if self.files.contains_key(&id) && self.damaged.insert(id, true) != Some(true) {
            self.check.on_damage();
            turn.event(Event::SegmentDamaged { file: id.file_name(), reason });
        }
    }

    fn on_intact(&mut self, id: SegmentId, turn: &mut LoopTurn) {
        if let Some(is_reported) = self.damaged.remove(&id) {
            self.unreadable.retain(|extent| extent.segment != id);
            marker!(MessageSegmentRepaired, if is_reported);
            turn.event(Event::SegmentRepaired { file: id.file_name() });
        }
    }
}

fn after(cursor: Option<SegmentId>) -> (Bound<SegmentId>, Bound<SegmentId>) {
    (cursor.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}
