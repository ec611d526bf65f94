//! The entry log of a standalone node. An entry is committed once it is synced to the local disk,
//! or as soon as it is proposed with `durability = "async"`.

use super::receipt::CommitProof;
use crate::api::{Durability, WalRecord};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::{FormatError, Versions};
use crate::base::ids::{Lsn, WriteId};
use crate::base::time::Instant;
use crate::shard::{Op, ShardEntry};
use bytes::Bytes;
use std::collections::VecDeque;

/// The format versions of an [`ShardEntry`]. They differ from all record versions that cluster members
/// write, so that the WAL of a standalone node can be told from the WAL of a cluster member.
pub(super) const VERSIONS: Versions = Versions(&[
    (5, FeatureLevel::FIRST),
    (8, FeatureLevel::OWNED_SESSIONS),
    (16, FeatureLevel::THIRD),
    (22, FeatureLevel::FOURTH),
    (25, FeatureLevel::FIFTH),
]);

/// An error decoding a WAL record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record with this LSN has this format version, which this binary does not support.
    #[error(
        "WAL record {0} has entry version {1}, but this binary reads versions up to {newest}; run the binary \
         that wrote it, or start with an empty data directory",
        newest = VERSIONS.newest(FeatureLevel::NEWEST)
    )]
    Version(Lsn, u8),
    /// The record with this LSN has a valid checksum, but its body cannot be decoded.
    #[error("WAL record {0} cannot be decoded")]
    Malformed(Lsn),
}

/// Decodes the entry in a WAL record.
///
/// # Errors
/// If the record has an unsupported version or is malformed.
pub fn decode(record: &WalRecord) -> Result<ShardEntry, RecordError> {
    decode_as(FeatureLevel::NEWEST, record)
}

/// Decodes the entry in a WAL record, as a binary whose highest feature level is `max_level` would.
///
/// # Errors
/// If the record has an unsupported version or is malformed.
pub(crate) fn decode_as(max_level: FeatureLevel, record: &WalRecord) -> Result<ShardEntry, RecordError> {
    let entry = match record.body.first() {
        Some(&version) if !VERSIONS.is_readable_by(max_level, version) => Err(Some(version)),
        _ => decode_entry(&record.body),
    };
    entry.map_err(|version| match version {
        Some(version) => RecordError::Version(record.lsn, version),
        None => RecordError::Malformed(record.lsn),
    })
}

/// Decodes an entry produced by [`encode_entry`].
///
/// # Errors
/// `Some(version)` if the format version is unsupported, or `None` if the bytes are malformed.
pub fn decode_entry(bytes: &[u8]) -> Result<ShardEntry, Option<u8>> {
    match bytes.split_first() {
        Some((&version, body)) if VERSIONS.is_readable_by(FeatureLevel::NEWEST, version) => {
            format::exactly(body).ok_or(None)
        }
        Some((&version, _)) => Err(Some(version)),
        None => Err(None),
    }
}

/// Checks that a binary whose highest feature level is `max_level` can apply an encoded entry.
/// Decodes the whole entry.
///
/// # Errors
/// If the entry is malformed, or its version or feature level is unsupported.
pub fn check_entry(max_level: FeatureLevel, bytes: &[u8]) -> Result<(), FormatError> {
    decode_checked(max_level, bytes).map(drop)
}

/// Like [`check_entry`], and returns the entry.
#[inline(always)]
pub(crate) fn decode_checked(max_level: FeatureLevel, bytes: &[u8]) -> Result<ShardEntry, FormatError> {
    match bytes.first() {
        Some(&version) if !VERSIONS.is_readable_by(max_level, version) => Err(FormatError::Version(version)),
        _ => match decode_entry(bytes) {
            Ok(entry) if entry.op.level() > max_level => Err(FormatError::Level(entry.op.level())),
            decoded => decoded.map_err(|_| FormatError::Malformed),
        },
    }
}

/// Encodes an entry for storage and replication.
pub(crate) fn encode_entry(entry: &ShardEntry) -> Bytes {
    format::encode(VERSIONS.of(entry.op.level()), entry)
}

/// Like [`encode_entry`], in `arena`.
pub(crate) fn encode_entry_in(arena: &mut format::ByteArena, entry: &ShardEntry) -> Bytes {
    arena.encode(VERSIONS.of(entry.op.level()), entry)
}

struct Proposal<T> {
    /// The record that must be committed first: the proposal's own, or the latest earlier record if
    /// the proposal has no entry.
    needs: Lsn,
    /// Whether the proposal commits without waiting for the record to be synced.
    at_once: bool,
    entry: Option<ShardEntry>,
    on_commit: T,
}

/// A committed proposal, ready to be applied and acknowledged.
#[derive(Debug)]
pub(crate) struct LocalCommit<T> {
    /// The entry to apply; `None` for a proposal that only waited for earlier entries.
    pub entry: Option<ShardEntry>,
    /// The context that the proposer attached to the proposal.
    pub on_commit: T,
    /// The token that permits acknowledging the client's packet, because its effect is committed.
    pub committed: CommitProof,
}

/// A batch of records to append to the WAL at the end of an event-loop turn.
#[derive(Debug)]
pub struct WalWrite {
    /// The identifier with which the driver reports the write as synced.
    pub id: WriteId,
    /// The records, in log order.
    pub records: Vec<WalRecord>,
    /// Whether a proposal is waiting for this write, so that the fsync must not be deferred.
    pub urgent: bool,
}

/// The entry log of a standalone node, with its uncommitted proposals in order. `T` is context that
/// the proposer attaches to a proposal and gets back on commit.
pub struct StandaloneLog<T> {
    durability: Durability,
    last: Lsn,
    durable: Lsn,
    /// The last record whose entry was returned to the caller to be applied.
    applied: Lsn,
    queue: VecDeque<Proposal<T>>,
    unwritten: Vec<WalRecord>,
    /// The highest record whose fsync a proposal is waiting for.
    waited_for: Lsn,
    /// The last record of the most recent write that requested an immediate fsync.
    last_urgent: Lsn,
    unwritten_bytes: u64,
    writes: VecDeque<(WriteId, Lsn, Instant)>,
    next_write: WriteId,
    log_bytes: u64,
    /// When the most recently synced write was submitted; initially, when the log was opened.
    durable_since: Instant,
}

impl<T> StandaloneLog<T> {
    /// Creates a log that is synced and applied up to `last`, with `log_bytes` of records since the
    /// last snapshot.
    pub fn new(durability: Durability, last: Lsn, log_bytes: u64, now: Instant) -> Self {
        StandaloneLog {
            durability,
            last,
            durable: last,
            applied: last,
            queue: VecDeque::new(),
            unwritten: Vec::new(),
            waited_for: last,
            last_urgent: last,
            unwritten_bytes: 0,
            writes: VecDeque::new(),
            next_write: WriteId(1),
            log_bytes,
            durable_since: now,
        }
    }

    /// Appends an entry to the log. Set `urgent` if a reply depends on the entry, so that its fsync
    /// is not deferred.
    pub fn propose(&mut self, entry: ShardEntry, on_commit: T, urgent: bool) {
        self.last = self.last.next();
        let body = encode_entry(&entry);
        self.log_bytes += body.len() as u64;
        self.unwritten_bytes += body.len() as u64;
        self.unwritten.push(WalRecord { lsn: self.last, body });
        if urgent {
            self.waited_for = self.last;
        }
        self.queue.push_back(Proposal { needs: self.last, at_once: false, entry: Some(entry), on_commit });
    }

    /// Whether all proposals have been applied.
    pub(crate) fn is_settled(&self) -> bool {
        self.queue.is_empty()
    }

    /// Appends an entry that commits without waiting for fsync, because losing it in a crash has no
    /// observable effect. Later entries follow it in the log, so they cannot survive a crash
    /// without it.
    ///
    /// # Panics
    /// If an earlier proposal has not been applied yet: see [`StandaloneLog::is_settled`].
    pub(crate) fn propose_lazy(&mut self, entry: ShardEntry, on_commit: T) {
        assert!(self.is_settled(), "a lazy commit must not overtake an unapplied proposal");
        self.propose(entry, on_commit, false);
        self.queue.back_mut().expect("the proposal was just queued").at_once = true;
    }

    /// Queues a barrier: a proposal without an entry that commits once all earlier proposals have
    /// committed. With sync durability, their fsync may then no longer be deferred.
    pub(crate) fn propose_barrier(&mut self, on_commit: T) {
        if self.durability == Durability::Sync {
            self.waited_for = self.last;
        }
        self.queue.push_back(Proposal { needs: self.last, at_once: false, entry: None, on_commit });
    }

    /// Whether a proposal is waiting for a record that was already submitted with a deferred fsync.
    /// The caller must then propose an entry with `urgent` set, to trigger an immediate fsync.
    pub(crate) fn needs_urgent_sync(&self) -> bool {
        self.unwritten.is_empty() && self.is_urgent()
    }

    fn is_urgent(&self) -> bool {
        self.waited_for > self.last_urgent.max(self.durable)
    }

    /// Whether somebody waits for the sync of a record.
    pub(crate) fn is_sync_awaited(&self) -> bool {
        self.waited_for > self.durable
    }

    /// Records that somebody now waits for all proposed entries.
    pub(crate) fn request_sync(&mut self) {
        self.waited_for = self.last;
    }

    /// Records that nobody waits for the unsynced entries after all.
    pub(crate) fn defer_sync(&mut self) {
        self.waited_for = self.durable;
    }

    pub(crate) fn durability(&self) -> Durability {
        self.durability
    }

    /// The operations and commit actions of the unapplied proposals, oldest first.
    pub(crate) fn pending(&self) -> impl DoubleEndedIterator<Item = (Option<&Op>, &T)> + ExactSizeIterator {
        self.queue
            .iter()
            .map(|proposal| (proposal.entry.as_ref().map(|entry| &entry.op), &proposal.on_commit))
    }

    /// Replaces the commit action of the proposal at `place` in [`StandaloneLog::pending`].
    pub(crate) fn replace_on_commit(&mut self, place: usize, on_commit: T) {
        self.queue[place].on_commit = on_commit;
    }

    /// The LSN of the last synced record.
    pub(crate) fn durable(&self) -> Lsn {
        self.durable
    }

    /// The LSN of the last proposed entry.
    pub(crate) fn proposed(&self) -> Lsn {
        self.last
    }

    /// Returns the `CommitProof` token that permits sending a reply, without waiting. Use it only for
    /// a reply that needs no log entry and need not follow any pending entry.
    pub(crate) fn at_once(&self) -> CommitProof {
        CommitProof(())
    }

    /// Takes the next committed proposal. The caller must apply its entry.
    pub(crate) fn next_commit(&mut self) -> Option<LocalCommit<T>> {
        let committed = match self.durability {
            Durability::Sync => self.durable,
            Durability::Async => self.last,
        };
        // Only the oldest proposal can commit, so entries are applied and acknowledged in log order.
        let proposal = self.queue.pop_front_if(|proposal| proposal.at_once || proposal.needs <= committed)?;
        self.applied = proposal.needs;
        Some(LocalCommit { entry: proposal.entry, on_commit: proposal.on_commit, committed: CommitProof(()) })
    }

    /// Takes the records proposed since the last call as one write. `now` is the time of the
    /// current event-loop turn.
    pub fn take_write(&mut self, now: Instant) -> Option<WalWrite> {
        if self.unwritten.is_empty() {
            return None;
        }
        self.unwritten_bytes = 0;
        let id = self.next_write;
        self.next_write = id.next();
        self.writes.push_back((id, self.last, now));
        let urgent = self.is_urgent();
        if urgent {
            self.last_urgent = self.last;
        }
        Some(WalWrite { id, records: std::mem::take(&mut self.unwritten), urgent })
    }

    /// Notes that `write` and all earlier writes are synced.
    pub(crate) fn persisted(&mut self, write: WriteId) {
        while let Some((_, last, at)) = self.writes.pop_front_if(|(id, ..)| *id <= write) {
            (self.durable, self.durable_since) = (last, at);
        }
    }

    /// The time from which a disk stall is measured: when the most recently synced write was
    /// submitted. `None` if no write is waiting for fsync.
    pub(crate) fn stalled_since(&self) -> Option<Instant> {
        (!self.writes.is_empty()).then_some(self.durable_since)
    }

    /// The LSN of the last record whose entry was returned to the caller to be applied.
    pub(crate) fn applied(&self) -> Lsn {
        self.applied
    }

    /// Bytes of records proposed since the last call of [`StandaloneLog::reset_log_bytes`].
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// Bytes of records proposed since the last call of [`StandaloneLog::take_write`].
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes
    }

    /// Resets the log size counter after a snapshot.
    pub(crate) fn reset_log_bytes(&mut self) {
        self.log_bytes = 0;
    }

    /// Whether all proposals are synced and applied.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.unwritten.is_empty() && self.writes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Durability, FeatureLevel, Instant, Lsn, ShardEntry, StandaloneLog, WalRecord, decode, decode_as,
        decode_entry, encode_entry,
    };
    use crate::base::format::tests::check_golden_bytes;
    use crate::base::time::WallTime;
    use crate::shard::Op;
    use crate::shard::tests::attach_as;

    fn tick(ms: u64) -> ShardEntry {
        ShardEntry { at: WallTime::from_millis(ms), stamp: None, op: Op::Tick }
    }

    #[test]
    fn unsupported_version_is_distinguished_from_corruption() {
        let known = encode_entry(&tick(1));
        let error_text = |body: Vec<u8>| {
            let record = WalRecord { lsn: Lsn(7), body: body.into() };
            decode(&record).expect_err("the record is rejected").to_string()
        };
        let newer = error_text([&[u8::MAX], &known[1..]].concat());
        assert!(newer.contains("record 7") && newer.contains("run the binary that wrote it"), "{newer}");
        assert_eq!(error_text(known[..2].to_vec()), "WAL record 7 cannot be decoded");
        assert_eq!(error_text([&known[..], &[0]].concat()), "WAL record 7 cannot be decoded");
    }

    #[test]
    fn entries_keep_their_form() {
        let entry = |op| ShardEntry { op, ..tick(1) };
        let new = [
            ("Level", entry(Op::Level(FeatureLevel::OWNED_SESSIONS))),
            ("AttachAs", entry(attach_as("alice"))),
        ];
        check_golden_bytes("Entry", |bytes| decode_entry(bytes).ok(), encode_entry, &new);
    }

    #[test]
    fn older_binary_rejects_entries_of_higher_feature_level() {
        let level = ShardEntry { op: Op::Level(FeatureLevel::OWNED_SESSIONS), ..tick(1) };
        for (entry, readable) in [(tick(1), true), (level, false)] {
            let record = WalRecord { lsn: Lsn(7), body: encode_entry(&entry) };
            assert_eq!(decode(&record), Ok(entry));
            assert_eq!(decode_as(FeatureLevel::FIRST, &record).is_ok(), readable);
        }
    }

    #[test]
    fn lazy_entry_commits_without_waiting_for_fsync() {
        let mut group = StandaloneLog::new(Durability::Sync, Lsn(4), 0, Instant::ZERO);
        group.propose_lazy(tick(1), "a");
        assert!(!group.is_settled());
        assert_eq!(group.next_commit().map(|commit| commit.on_commit), Some("a"));
        assert_eq!((group.is_settled(), group.applied()), (true, Lsn(5)));
        assert!(!group.take_write(Instant::ZERO).expect("a lazy entry is still written").urgent);
        group.propose(tick(2), "b", true);
        assert!(group.next_commit().is_none());
        let write = group.take_write(Instant::ZERO).expect("a record to write");
        assert!(write.urgent);
        group.persisted(write.id);
        assert_eq!(group.next_commit().map(|commit| commit.on_commit), Some("b"));
    }

    #[test]
    fn nothing_is_committed_before_it_is_on_disk() {
        let mut group = StandaloneLog::new(Durability::Sync, Lsn(4), 0, Instant::ZERO);
        group.propose(tick(1), "a", true);
        group.propose_barrier("b");
        let write = group.take_write(Instant::from_millis(1)).expect("a record to write");
        assert_eq!(decode(&write.records[0]), Ok(tick(1)));
        group.propose(tick(2), "c", true);
        assert!(group.next_commit().is_none());
        assert_eq!(group.stalled_since(), Some(Instant::ZERO));
        group.persisted(write.id);
        assert_eq!(group.stalled_since(), None);
        assert_eq!(group.next_commit().map(|commit| commit.on_commit), Some("a"));
        assert_eq!(group.next_commit().map(|commit| commit.on_commit), Some("b"));
        assert!(group.next_commit().is_none(), "c has not been submitted for writing");
        assert_eq!(group.applied(), Lsn(5));
    }

    #[test]
    fn async_durability_commits_immediately() {
        let mut group = StandaloneLog::new(Durability::Async, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), (), true);
        assert!(group.next_commit().is_some());
        assert!(group.take_write(Instant::ZERO).is_some());
    }

    #[test]
    fn log_is_idle_once_synced_and_applied() {
        let mut group = StandaloneLog::new(Durability::Sync, Lsn(0), 7, Instant::ZERO);
        assert!(group.is_idle());
        group.propose(tick(1), (), false);
        let write = group.take_write(Instant::ZERO).expect("a record to write");
        assert_eq!((group.is_idle(), group.log_bytes()), (false, 7 + write.records[0].body.len() as u64));
        group.persisted(write.id);
        assert!(!group.is_idle(), "the entry is not applied yet");
        assert!(group.next_commit().is_some() && group.is_idle());
        group.reset_log_bytes();
        assert_eq!(group.log_bytes(), 0);

        let mut group = StandaloneLog::new(Durability::Async, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), (), false);
        assert!(group.next_commit().is_some() && !group.is_idle(), "the record is not written yet");
        let write = group.take_write(Instant::ZERO).expect("a record to write");
        assert!(!group.is_idle(), "the write is in flight");
        group.persisted(write.id);
        assert!(group.is_idle());
    }

    #[test]
    fn write_is_urgent_if_any_of_its_entries_is() {
        let mut group = StandaloneLog::new(Durability::Sync, Lsn(0), 0, Instant::ZERO);
        let mut write = |urgent: &[bool]| {
            urgent.iter().for_each(|urgent| group.propose(tick(1), (), *urgent));
            group.take_write(Instant::ZERO).expect("a record to write").urgent
        };
        assert_eq!((write(&[true, false]), write(&[false]), write(&[false, true])), (true, false, true));
    }

    #[test]
    fn barrier_makes_deferred_fsync_urgent() {
        let mut group = StandaloneLog::new(Durability::Sync, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), "lazy", false);
        let lazy = group.take_write(Instant::ZERO).expect("a record to write");
        assert!(!lazy.urgent && !group.needs_urgent_sync());
        group.propose_barrier("waits");
        assert!(group.needs_urgent_sync());
        group.propose(tick(2), "hurries", true);
        assert!(group.take_write(Instant::ZERO).expect("a record to write").urgent);
        assert!(!group.needs_urgent_sync(), "one urgent write is enough");
        group.propose(tick(3), "lazy", false);
        let lazy = group.take_write(Instant::ZERO).expect("a record to write");
        group.propose_barrier("waits");
        group.persisted(lazy.id);
        assert!(!group.needs_urgent_sync(), "the write has already been synced");
        group.propose(tick(4), "lazy", false);
        assert!(!group.take_write(Instant::ZERO).expect("a record to write").urgent);

        let mut group = StandaloneLog::new(Durability::Async, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), "lazy", false);
        group.take_write(Instant::ZERO).expect("a record to write");
        group.propose_barrier("does not wait for the disk");
        assert!(!group.needs_urgent_sync());
    }
}
