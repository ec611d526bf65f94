//! The in-memory Raft log of a group: all unapplied entries, plus recently applied entries for
//! followers that lag slightly.

use super::convert::{base_to_raft, hard_state_to_raft, members_to_raft, node_of};
use super::message::{entry_of_raft, entry_to_raft};
use crate::base::ids::{LogIndex, Term};
use crate::base::limits::GroupLimits;
use crate::replication::configuration::RaftConfig;
use crate::replication::replica::{HardState, LogEntry, PersistentReplica, SnapshotMeta};
use bytes::Bytes;
use raft::eraftpb::{Entry, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

/// Ticks for which an unused snapshot stays cached, because a failed transfer is usually retried
/// soon.
const SNAPSHOT_CACHE_TICKS: u32 = 30;

/// Lower bound on the memory budget for applied entries, including their overhead. Large enough
/// that a briefly disconnected follower does not need a snapshot.
const KEPT_BYTES_MIN: usize = 512 << 10;

/// The memory overhead of one entry, excluding its payload.
const ENTRY_BYTES: usize = size_of::<Entry>() + 32;

/// The entry buffer is not shrunk while its capacity is at most this.
const CAPACITY_MIN: usize = 64;

/// The factor by which the log's size limits grow while a follower catches up after a snapshot transfer that
/// includes message segments.
const CATCH_UP_FACTOR: usize = 8;

/// A snapshot prepared for lagging followers, with its log position.
#[derive(Clone, Debug)]
pub(super) struct PreparedSnapshot {
    pub(super) base: SnapshotMeta,
    pub(super) pieces: Rc<[Bytes]>,
}

impl PreparedSnapshot {
    /// Splits the snapshot at `base` into pieces of at most `piece_bytes_max`. Restoring does not
    /// depend on the piece boundaries.
    pub(super) fn split(base: SnapshotMeta, chunks: &[Bytes], piece_bytes_max: usize) -> Self {
        let pieces = chunks.iter().flat_map(|chunk| {
            let begins = (0..chunk.len()).step_by(piece_bytes_max);
            begins.map(move |from| chunk.slice(from..chunk.len().min(from + piece_bytes_max)))
        });
        PreparedSnapshot { base, pieces: pieces.collect() }
    }
}

/// The in-memory log, which implements `Storage` for raft-rs.
#[derive(Debug)]
pub(super) struct GroupLog {
    limits: GroupLimits,
    /// The hard state when the log was opened. raft-rs reads it only once.
    hard: HardState,
    /// The position of the last compacted entry, just before `entries`. Unlike its index and term,
    /// `base.members` is kept up to date with the applied index.
    base: SnapshotMeta,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The memory budget for entries. Applied entries beyond it are compacted, unless a responsive
    /// follower needs them.
    budget_bytes: usize,
    /// On the leader, the lowest index that a responsive follower still needs.
    oldest_needed: Option<LogIndex>,
    prepared: Option<PreparedSnapshot>,
    /// The index of the snapshot being prepared. Later entries are kept, because its receiver will
    /// need them.
    pinned_after: Option<LogIndex>,
    /// Ticks since a transfer last used `prepared`.
    idle_ticks: u32,
    /// The first entry needed by a follower that is catching up after a snapshot with message segments.
    pub(super) catch_up_from: Option<LogIndex>,
    /// Whether a follower needs a snapshot and no suitable one is cached.
    wanted: Cell<bool>,
}

impl GroupLog {
    /// Creates the log from a replica's persistent state.
    pub(super) fn new(replica: PersistentReplica, limits: GroupLimits) -> Self {
        let PersistentReplica { hard, base, entries, .. } = replica;
        let mut log = GroupLog {
            limits,
            hard,
            base,
            entries: VecDeque::new(),
            bytes: 0,
            budget_bytes: usize::MAX,
            oldest_needed: None,
            prepared: None,
            pinned_after: None,
            idle_ticks: 0,
            catch_up_from: None,
            wanted: Cell::new(false),
        };
        let first = log.base.index.0 + 1;
        log.append((first..).zip(entries).map(|(index, entry)| entry_to_raft(LogIndex(index), entry)));
        log
    }

    /// Appends entries, replacing the log from the index of the first one on.
    ///
    /// # Panics
    /// If they would leave a gap, or overlap the compacted prefix.
    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let mut entries = entries.into_iter().peekable();
        let Some(first) = entries.peek() else { return };
        assert!(
            self.base.index.0 < first.index && first.index <= self.last() + 1,
            "entry {} does not follow {}..={}",
            first.index,
            self.base.index,
            self.last()
        );
        let kept = self.position(first.index);
        marker!(LogTruncated, if kept < self.entries.len());
        for dropped in self.entries.drain(kept..) {
            self.bytes -= dropped.data.len();
        }
        for entry in entries {
            self.bytes += entry.data.len();
            self.entries.push_back(entry);
        }
    }

    /// Discards all entries and restarts the log at `base`.
    pub(super) fn restart(&mut self, base: SnapshotMeta) {
        self.base = base;
        self.entries.clear();
        self.bytes = 0;
    }

    /// Discards the oldest applied entries while the in-memory log exceeds its size limits.
    pub(super) fn trim(&mut self, applied: LogIndex) {
        let limits = self.limits;
        while let Some(first) = self.entries.front() {
            let applied_entries = (applied.0 + 1).saturating_sub(first.index);
            let too_many =
                applied_entries > limits.kept_entries_max as u64 || self.bytes > limits.kept_bytes_max;
            let is_needed = self.oldest_needed.is_some_and(|oldest_needed| oldest_needed.0 <= first.index);
            let is_over_budget =
                !is_needed && self.bytes + self.entries.len() * ENTRY_BYTES > self.budget_bytes;
            let is_catching_up = self.catch_up_from.is_some_and(|from| from.0 <= first.index)
                && applied_entries / CATCH_UP_FACTOR as u64 <= limits.kept_entries_max as u64
                && self.bytes / CATCH_UP_FACTOR <= limits.kept_bytes_max;
            let is_pinned = self.pinned_after.is_some_and(|base| base.0 < first.index);
            if applied_entries == 0 || is_pinned || is_catching_up || !(too_many || is_over_budget) {
                return;
            }
            self.bytes -= first.data.len();
            (self.base.index, self.base.term) = (LogIndex(first.index), Term(first.term));
            self.entries.pop_front();
        }
    }

    /// Compacts applied entries once they take more memory than a snapshot of `snapshot_bytes`,
    /// because the snapshot is then cheaper to send. Entries from index `oldest_needed` on are
    /// exempt from this rule, because a follower that still needs them would otherwise never catch
    /// up.
    pub(super) fn compact_log(
        &mut self,
        applied: LogIndex,
        snapshot_bytes: u64,
        oldest_needed: Option<LogIndex>,
    ) {
        self.budget_bytes = usize::try_from(snapshot_bytes).unwrap_or(usize::MAX).max(KEPT_BYTES_MIN);
        self.oldest_needed = oldest_needed;
        self.trim(applied);
        if self.entries.capacity() > CAPACITY_MIN.max(4 * self.entries.len()) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// Compacts the entries up to `upto`, which must be applied. Keeps those that follow a snapshot
    /// being prepared.
    pub(super) fn compact(&mut self, upto: LogIndex) {
        let upto = self.pinned_after.map_or(upto, |base| base.min(upto));
        while let Some(first) = self.entries.pop_front_if(|first| first.index <= upto.0) {
            self.bytes -= first.data.len();
            (self.base.index, self.base.term) = (LogIndex(first.index), Term(first.term));
        }
    }

    /// Copies the payloads, so that they no longer keep larger buffers alive.
    pub(super) fn unshare(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.data = Bytes::copy_from_slice(&entry.data));
    }

    /// The snapshot metadata for `index`, which must be the applied index.
    ///
    /// # Panics
    /// If the term of `index` is no longer available.
    pub(super) fn base_at(&self, index: LogIndex) -> SnapshotMeta {
        let term = self.term(index.0).expect("the term of the applied index is never compacted");
        // Include the outgoing voters, or a restored replica would need only one of the two majorities.
        SnapshotMeta { index, term: Term(term), members: self.base.members.clone() }
    }

    /// The membership as of the applied index.
    pub(super) fn members(&self) -> &RaftConfig {
        &self.base.members
    }

    pub(super) fn set_members(&mut self, members: RaftConfig) {
        self.base.members = members;
    }

    /// The entries after `index`.
    pub(super) fn after(&self, index: LogIndex) -> Vec<LogEntry> {
        self.entries.range(self.position(index.0 + 1)..).map(entry_of_raft).collect()
    }

    /// Whether a snapshot must be prepared for a follower.
    pub(super) fn needs_snapshot(&self) -> bool {
        self.wanted.get()
    }

    /// Prevents compaction of the entries after index `base` while a snapshot at that index is
    /// being prepared for a follower.
    pub(super) fn retain_entries_after(&mut self, base: LogIndex) {
        marker!(FollowerSnapshotStarted);
        self.pinned_after = Some(base);
    }

    /// Sets or clears the snapshot for lagging followers.
    pub(super) fn set_prepared_snapshot(&mut self, prepared: Option<PreparedSnapshot>) {
        self.prepared = prepared;
        self.pinned_after = None;
        self.idle_ticks = 0;
        self.wanted.set(false);
    }

    /// Ages the cached snapshot by one tick, unless a transfer needs it. An unused snapshot is
    /// eventually dropped, because it is as large as the shard state.
    pub(super) fn age_prepared_snapshot(&mut self, needed: bool) {
        self.idle_ticks = if needed { 0 } else { self.idle_ticks.saturating_add(1) };
        if self.idle_ticks > SNAPSHOT_CACHE_TICKS {
            self.prepared = None;
        }
    }

    /// Drops the prepared snapshot, without affecting one that is being prepared.
    pub(super) fn discard_prepared_snapshot(&mut self) {
        self.prepared = None;
    }

    /// The snapshot prepared for lagging followers.
    pub(super) fn prepared(&self) -> Option<&PreparedSnapshot> {
        self.prepared.as_ref()
    }

    /// The index after which compaction is suspended, while a snapshot is being prepared.
    pub(super) fn pinned_after(&self) -> Option<LogIndex> {
        self.pinned_after
    }

    /// The actual and the tracked total size of the payloads, if they differ. A long log is not checked.
    pub(super) fn miscounted_bytes(&self) -> Option<(usize, usize)> {
        let payloads = self.entries.iter().map(|entry| entry.data.len());
        let bytes = (payloads.len() <= CAPACITY_MIN).then(|| payloads.sum())?;
        (bytes != self.bytes).then_some((bytes, self.bytes))
    }

    fn last(&self) -> u64 {
        self.base.index.0 + self.entries.len() as u64
    }

    /// The offset of log index `index` in `entries`. It may be past the end.
    fn position(&self, index: u64) -> usize {
        usize::try_from(index - self.base.index.0 - 1).expect("an offset in the in-memory log fits usize")
    }
}

impl Storage for GroupLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(hard_state_to_raft(&self.hard), members_to_raft(&self.base.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.index.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let mut bytes_left = max_size.into().unwrap_or(u64::MAX);
        let range = self.entries.range(self.position(low)..self.position(high));
        let mut entries: Vec<Entry> = Vec::with_capacity(range.len().min(CAPACITY_MIN));
        for entry in range {
            let size = entry.data.len() as u64;
            if size > bytes_left && !entries.is_empty() {
                break;
            }
            bytes_left = bytes_left.saturating_sub(size);
            // Cheaper than `clone`, which also copies protobuf's bookkeeping.
            let (data, context) = (entry.data.clone(), entry.context.clone());
            let &Entry { entry_type, term, index, .. } = entry;
            entries.push(Entry { entry_type, term, index, data, context, ..Entry::default() });
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index.0 {
            return Ok(self.base.term.0);
        }
        if index < self.base.index.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get(self.position(index));
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // The snapshot must cover all compacted entries, or the follower would need a second
        // snapshot. The snapshot's configuration must also include the follower.
        let least = request_index.max(self.base.index.0);
        let fits = |prepared: &&PreparedSnapshot| {
            prepared.base.index.0 >= least && node_of(to).is_some_and(|to| prepared.base.members.contains(to))
        };
        match self.prepared.as_ref().filter(fits) {
            Some(prepared) => Ok(base_to_raft(&prepared.base)),
            _ => {
                self.wanted.set(true);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Bytes, ENTRY_BYTES, Entry, GetEntriesContext, GroupLimits, GroupLog, KEPT_BYTES_MIN, LogEntry,
        LogIndex, PersistentReplica, PreparedSnapshot, SNAPSHOT_CACHE_TICKS, SnapshotMeta, Storage, Term,
    };
    use crate::base::ids::NodeId;
    use crate::replication::replica::EntryKind;

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index, term, data: Bytes::from_static(b"0123456789"), ..Default::default() }
    }

    fn new_log(kept_entries_max: usize, kept_bytes_max: usize) -> GroupLog {
        let replica = PersistentReplica::at(SnapshotMeta::of_new_group(&[NodeId(1)]), vec![]);
        GroupLog::new(replica, GroupLimits { kept_entries_max, kept_bytes_max, ..GroupLimits::default() })
    }

    fn indices(log: &GroupLog, low: u64, high: u64, max: u64) -> Vec<u64> {
        let entries =
            log.entries(low, high, max, GetEntriesContext::empty(false)).expect("the entries are in the log");
        entries.iter().map(|entry| entry.index).collect()
    }

    #[test]
    fn entries_are_kept_up_to_snapshot_size_or_for_lagging_followers() {
        let mut log = new_log(100_000, 1 << 30);
        let (few, many) = (KEPT_BYTES_MIN / (10 + ENTRY_BYTES), 50_000);
        log.append((2..many + 2).map(|index| entry(index, 2)));
        let applied = LogIndex(many + 1);
        let kept = |log: &GroupLog| log.entries.len();
        log.trim(applied);
        assert_eq!(kept(&log), 50_000, "the snapshot size is not known yet");
        log.compact_log(applied, 1 << 30, None);
        assert_eq!(kept(&log), 50_000, "the snapshot is larger than the entries");
        log.compact_log(applied, 0, Some(LogIndex(10_002)));
        assert_eq!(kept(&log), 40_000, "a follower still needs these entries");
        log.compact_log(LogIndex(20_001), 0, None);
        assert_eq!(kept(&log), 30_000, "unapplied entries are kept");
        log.compact_log(applied, 0, None);
        assert_eq!(kept(&log), few);
        assert!(log.entries.capacity() < 3 * few, "capacity {}", log.entries.capacity());
    }

    #[test]
    fn append_overwrites_conflicting_suffix() {
        let mut log = new_log(100, 1000);
        log.append((2..=5).map(|index| entry(index, 2)));
        log.append([entry(4, 3)]);
        assert_eq!((log.first_index(), log.last_index()), (Ok(2), Ok(4)));
        assert_eq!((log.term(1), log.term(3), log.term(4)), (Ok(1), Ok(2), Ok(3)));
        assert!(log.term(5).is_err() && log.term(0).is_err());
        assert_eq!(
            log.after(LogIndex(3)),
            [LogEntry { term: Term(3), kind: EntryKind::State, data: entry(4, 3).data }]
        );
    }

    #[test]
    fn first_entry_is_returned_even_if_it_exceeds_max_size() {
        let mut log = new_log(100, 1000);
        log.append((2..=5).map(|index| entry(index, 2)));
        assert_eq!(indices(&log, 2, 6, 1), [2]);
        assert_eq!(indices(&log, 2, 6, 20), [2, 3]);
        assert_eq!(indices(&log, 3, 5, u64::MAX), [3, 4]);
        assert!(log.entries(1, 3, None, GetEntriesContext::empty(false)).is_err());
    }

    #[test]
    fn only_applied_entries_beyond_limits_are_compacted() {
        let mut few = new_log(2, 1000);
        few.append((2..=9).map(|index| entry(index, 2)));
        few.trim(LogIndex(6));
        assert_eq!((few.first_index(), few.term(4)), (Ok(5), Ok(2)), "2 applied entries are kept");
        let mut small = new_log(100, 20);
        small.append((2..=9).map(|index| entry(index, 2)));
        small.trim(LogIndex(4));
        assert_eq!(small.first_index(), Ok(5), "unapplied entries are kept");
        small.trim(LogIndex(9));
        assert_eq!(small.first_index(), Ok(8));
        assert_eq!(small.base_at(LogIndex(9)).term, Term(2));
    }

    #[test]
    fn snapshot_is_sent_only_if_following_entries_are_retained() {
        let mut log = new_log(2, 1000);
        log.append((2..=9).map(|index| entry(index, 2)));
        assert!(log.snapshot(0, 2).is_err() && log.needs_snapshot());
        let prepared =
            |log: &GroupLog| PreparedSnapshot { base: log.base_at(LogIndex(5)), pieces: [].into() };
        log.set_prepared_snapshot(Some(prepared(&log)));
        assert!(log.snapshot(0, 2).is_ok_and(|snapshot| snapshot.get_metadata().index == 5));
        assert!(log.snapshot(6, 2).is_err(), "a later snapshot is requested");
        assert!(log.snapshot(0, 3).is_err(), "the snapshot's configuration lacks the follower");
        log.set_prepared_snapshot(Some(prepared(&log)));
        log.trim(LogIndex(9));
        assert!(log.snapshot(0, 2).is_err() && log.needs_snapshot(), "entries from 8 on are left");
        (0..SNAPSHOT_CACHE_TICKS).for_each(|_| log.age_prepared_snapshot(false));
        log.age_prepared_snapshot(true);
        (0..SNAPSHOT_CACHE_TICKS).for_each(|_| log.age_prepared_snapshot(false));
        assert!(log.prepared().is_some(), "a transfer resets the snapshot's age");
        log.age_prepared_snapshot(false);
        assert!(log.prepared().is_none(), "an unused snapshot is dropped");
    }

    #[test]
    fn overwritten_entries_do_not_count_towards_limit() {
        let mut log = new_log(100, 25);
        log.append((2..=5).map(|index| entry(index, 2)));
        log.append([entry(3, 3)]);
        log.trim(LogIndex(3));
        assert_eq!(log.first_index(), Ok(2));
    }

    #[test]
    fn snapshot_is_split_into_bounded_pieces() {
        let chunks = [Bytes::from_static(b"12345"), Bytes::from_static(b"67")];
        let prepared = PreparedSnapshot::split(SnapshotMeta::of_new_group(&[NodeId(1)]), &chunks, 2);
        assert_eq!(prepared.pieces[..], [&b"12"[..], b"34", b"5", b"67"]);
    }
}
