//! The log of entries of a single node: committed is what is on this disk, or with
//! `durability = "async"` what was proposed.

use super::receipt::Committed;
use crate::base::format::{self, Unreadable, Versions};
use crate::base::ids::{Lsn, WriteId};
use crate::base::level::Level;
use crate::base::time::Instant;
use crate::face::{Durability, Record};
use crate::shard::Entry;
use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt;

/// The versions of an [`Entry`]. None of them is a version of the records of a member of a cluster.
pub(super) const VERSIONS: Versions =
    Versions(&[(5, Level::FIRST), (8, Level::OWNED_SESSIONS), (16, Level::THIRD)]);

/// A record that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// It has a version that this program does not know.
    Version(Lsn, u8),
    /// Its bytes are not what they should be, although the checksum of the log is right.
    Malformed(Lsn),
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordError::Version(lsn, version) => write!(
                f,
                "record {lsn} of the log has entry version {version}, and this program reads versions up to {}; use the program that wrote it, or begin with an empty data folder",
                VERSIONS.newest(Level::NEWEST)
            ),
            RecordError::Malformed(lsn) => write!(f, "record {lsn} of the log cannot be decoded"),
        }
    }
}

impl std::error::Error for RecordError {}

/// The entry in a record.
///
/// # Errors
/// Says what is wrong with the record.
pub fn decode(record: &Record) -> Result<Entry, RecordError> {
    decode_as(Level::NEWEST, record)
}

/// The entry in a record, as a program reads it whose newest level is `program`.
///
/// # Errors
/// Says what is wrong with the record.
pub fn decode_as(program: Level, record: &Record) -> Result<Entry, RecordError> {
    let entry = match record.body.first() {
        Some(&version) if !VERSIONS.are_read_by(program, version) => Err(Some(version)),
        _ => decode_entry(&record.body),
    };
    entry.map_err(|version| match version {
        Some(version) => RecordError::Version(record.lsn, version),
        None => RecordError::Malformed(record.lsn),
    })
}

/// An entry as [`encode_entry`] gives it.
///
/// # Errors
/// Gives the version, if it is one that this program does not know, or `None` if the bytes are no
/// entry.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, Option<u8>> {
    match bytes.split_first() {
        Some((&version, body)) if VERSIONS.are_read_by(Level::NEWEST, version) => {
            format::exactly(body).ok_or(None)
        }
        Some((&version, _)) => Err(Some(version)),
        None => Err(None),
    }
}

/// Whether a program whose newest level is `program` can apply an entry. Decodes all of it.
///
/// # Errors
/// Says why it cannot.
pub fn check_entry(program: Level, bytes: &[u8]) -> Result<(), Unreadable> {
    match bytes.first() {
        Some(&version) if !VERSIONS.are_read_by(program, version) => Err(Unreadable::Version(version)),
        _ => match decode_entry(bytes).map_err(|_| Unreadable::Malformed)?.op.level() {
            level if level > program => Err(Unreadable::Level(level)),
            _ => Ok(()),
        },
    }
}

/// An entry as it is kept and sent.
pub fn encode_entry(entry: &Entry) -> Bytes {
    format::encode(VERSIONS.of(entry.op.level()), entry)
}

struct Proposal<T> {
    /// The record it needs, or that of the last proposal before it.
    needs: Lsn,
    /// Whether it counts before that record is on disk.
    at_once: bool,
    entry: Option<Entry>,
    ticket: T,
}

/// Something committed: what to apply, and for whom.
#[derive(Debug)]
pub struct LocalCommit<T> {
    /// The entry, if it needed one.
    pub entry: Option<Entry>,
    /// What the proposer left to be reminded of.
    pub ticket: T,
    /// The right to answer.
    pub committed: Committed,
}

/// The former name of [`LocalCommit`].
#[deprecated(note = "`LocalCommit` says what it is")]
pub type Commit<T> = LocalCommit<T>;

/// What is to be written at the end of a turn.
#[derive(Debug)]
pub struct Write {
    /// Its number.
    pub id: WriteId,
    /// The records.
    pub records: Vec<Record>,
    /// Whether somebody waits for it.
    pub urgent: bool,
}

/// The log of one node's entries and the proposals that are not committed yet, in order. `T` is
/// what a proposer leaves to be reminded of.
pub struct LocalGroup<T> {
    durability: Durability,
    last: Lsn,
    durable: Lsn,
    /// The last record whose entry was handed out to be applied.
    applied: Lsn,
    queue: VecDeque<Proposal<T>>,
    unwritten: Vec<Record>,
    /// Somebody waits for the records up to this one.
    waited_for: Lsn,
    /// The records up to this one were handed out to be on disk at once.
    hurried: Lsn,
    unwritten_bytes: u64,
    writes: VecDeque<(WriteId, Lsn, Instant)>,
    next_write: WriteId,
    log_bytes: u64,
    /// When the last entry that is on disk was written, or the log was opened.
    durable_since: Instant,
}

impl<T> LocalGroup<T> {
    /// A log that ends with `last`, all of it on disk and applied, with `log_bytes` of records
    /// after the last snapshot.
    pub fn new(durability: Durability, last: Lsn, log_bytes: u64, now: Instant) -> Self {
        LocalGroup {
            durability,
            last,
            durable: last,
            applied: last,
            queue: VecDeque::new(),
            unwritten: Vec::new(),
            waited_for: last,
            hurried: last,
            unwritten_bytes: 0,
            writes: VecDeque::new(),
            next_write: WriteId(1),
            log_bytes,
            durable_since: now,
        }
    }

    /// Adds an entry to the log. `urgent`: somebody waits for it.
    pub fn propose(&mut self, entry: Entry, ticket: T, urgent: bool) {
        self.last = self.last.next();
        let body = encode_entry(&entry);
        self.log_bytes += body.len() as u64;
        self.unwritten_bytes += body.len() as u64;
        self.unwritten.push(Record { lsn: self.last, body });
        if urgent {
            self.waited_for = self.last;
        }
        self.queue.push_back(Proposal { needs: self.last, at_once: false, entry: Some(entry), ticket });
    }

    /// Whether everything that was proposed has been applied.
    pub fn is_settled(&self) -> bool {
        self.queue.is_empty()
    }

    /// Adds an entry that counts at once, because a crash that loses it changes nothing for
    /// anybody. Later entries that count are behind it in the log, so it is never lost without them.
    ///
    /// # Panics
    /// If an earlier entry still has to be applied: see [`LocalGroup::is_settled`].
    pub fn propose_passing(&mut self, entry: Entry, ticket: T) {
        assert!(self.is_settled(), "entries are applied in their order");
        self.propose(entry, ticket, false);
        self.queue.back_mut().expect("just proposed").at_once = true;
    }

    /// Takes a place in the order without an entry: it comes up when everything proposed before is
    /// committed. Somebody waits for it.
    pub fn follow(&mut self, ticket: T) {
        if self.durability == Durability::Sync {
            self.waited_for = self.last;
        }
        self.queue.push_back(Proposal { needs: self.last, at_once: false, entry: None, ticket });
    }

    /// Whether somebody waits for a record that was handed out when nobody did: only another
    /// record, one that is urgent, brings it to disk soon.
    pub fn is_to_be_hurried(&self) -> bool {
        self.unwritten.is_empty() && self.is_urgent()
    }

    fn is_urgent(&self) -> bool {
        self.waited_for > self.hurried.max(self.durable)
    }

    /// The last record that was proposed.
    pub fn proposed(&self) -> Lsn {
        self.last
    }

    /// The right to answer for something that no entry precedes, in the order that concerns it.
    pub fn at_once(&self) -> Committed {
        Committed(())
    }

    /// The next proposal that is committed; the caller applies its entry.
    pub fn next_commit(&mut self) -> Option<LocalCommit<T>> {
        let committed = match self.durability {
            Durability::Sync => self.durable,
            Durability::Async => self.last,
        };
        let proposal = self.queue.pop_front_if(|proposal| proposal.at_once || proposal.needs <= committed)?;
        self.applied = proposal.needs;
        Some(LocalCommit { entry: proposal.entry, ticket: proposal.ticket, committed: Committed(()) })
    }

    /// What was proposed since the last call; `now` is the time of the turn that ends.
    pub fn take_write(&mut self, now: Instant) -> Option<Write> {
        if self.unwritten.is_empty() {
            return None;
        }
        self.unwritten_bytes = 0;
        let id = self.next_write;
        self.next_write = id.next();
        self.writes.push_back((id, self.last, now));
        let urgent = self.is_urgent();
        if urgent {
            self.hurried = self.last;
        }
        Some(Write { id, records: std::mem::take(&mut self.unwritten), urgent })
    }

    /// A write, and all before it, is on disk.
    pub fn persisted(&mut self, write: WriteId) {
        while let Some((_, last, at)) = self.writes.pop_front_if(|(id, ..)| *id <= write) {
            (self.durable, self.durable_since) = (last, at);
        }
    }

    /// Since when nothing that was written has come to be on disk; `None` if nothing is being
    /// written.
    pub fn stalled_since(&self) -> Option<Instant> {
        (!self.writes.is_empty()).then_some(self.durable_since)
    }

    /// The last record whose effect is in the applied state.
    pub fn applied(&self) -> Lsn {
        self.applied
    }

    /// Bytes of records proposed since the last call of [`LocalGroup::reset_log_bytes`].
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// Bytes of records proposed since the last call of [`LocalGroup::take_write`].
    pub fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes
    }

    /// A snapshot was taken.
    pub fn reset_log_bytes(&mut self) {
        self.log_bytes = 0;
    }

    /// Whether everything proposed is on disk.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.unwritten.is_empty() && self.writes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Durability, Entry, Instant, Level, LocalGroup, Lsn, Record, decode, decode_as, decode_entry,
        encode_entry,
    };
    use crate::base::format::tests::hold_bytes;
    use crate::base::time::WallTime;
    use crate::shard::Op;
    use crate::shard::tests::attach_as;

    fn tick(ms: u64) -> Entry {
        Entry { at: WallTime::from_millis(ms), stamp: None, op: Op::Tick }
    }

    #[test]
    fn a_record_of_another_program_is_told_from_a_damaged_one() {
        let known = encode_entry(&tick(1));
        let said = |body: Vec<u8>| {
            let record = Record { lsn: Lsn(7), body: body.into() };
            decode(&record).expect_err("it cannot be read").to_string()
        };
        let newer = said([&[u8::MAX], &known[1..]].concat());
        assert!(newer.contains("record 7") && newer.contains("use the program that wrote it"), "{newer}");
        assert_eq!(said(known[..2].to_vec()), "record 7 of the log cannot be decoded");
        assert_eq!(said([&known[..], &[0]].concat()), "record 7 of the log cannot be decoded");
    }

    #[test]
    fn entries_keep_their_form() {
        let entry = |op| Entry { op, ..tick(1) };
        let new =
            [("Level", entry(Op::Level(Level::OWNED_SESSIONS))), ("AttachAs", entry(attach_as("alice")))];
        hold_bytes("Entry", |bytes| decode_entry(bytes).ok(), encode_entry, &new);
    }

    #[test]
    fn an_older_program_is_not_given_what_it_cannot_apply() {
        let level = Entry { op: Op::Level(Level::OWNED_SESSIONS), ..tick(1) };
        for (entry, readable) in [(tick(1), true), (level, false)] {
            let record = Record { lsn: Lsn(7), body: encode_entry(&entry) };
            assert_eq!(decode(&record), Ok(entry));
            assert_eq!(decode_as(Level::FIRST, &record).is_ok(), readable);
        }
    }

    #[test]
    fn what_leaves_no_trace_is_committed_at_once_and_holds_nothing_up() {
        let mut group = LocalGroup::new(Durability::Sync, Lsn(4), 0, Instant::ZERO);
        group.propose_passing(tick(1), "a");
        assert!(!group.is_settled());
        assert_eq!(group.next_commit().map(|commit| commit.ticket), Some("a"));
        assert_eq!((group.is_settled(), group.applied()), (true, Lsn(5)));
        assert!(!group.take_write(Instant::ZERO).expect("it is written all the same").urgent);
        group.propose(tick(2), "b", true);
        assert!(group.next_commit().is_none());
        let write = group.take_write(Instant::ZERO).expect("a record to write");
        assert!(write.urgent);
        group.persisted(write.id);
        assert_eq!(group.next_commit().map(|commit| commit.ticket), Some("b"));
    }

    #[test]
    fn nothing_is_committed_before_it_is_on_disk() {
        let mut group = LocalGroup::new(Durability::Sync, Lsn(4), 0, Instant::ZERO);
        group.propose(tick(1), "a", true);
        group.follow("b");
        let write = group.take_write(Instant::from_millis(1)).expect("a record to write");
        assert_eq!(decode(&write.records[0]), Ok(tick(1)));
        group.propose(tick(2), "c", true);
        assert!(group.next_commit().is_none());
        assert_eq!(group.stalled_since(), Some(Instant::ZERO));
        group.persisted(write.id);
        assert_eq!(group.stalled_since(), None);
        assert_eq!(group.next_commit().map(|commit| commit.ticket), Some("a"));
        assert_eq!(group.next_commit().map(|commit| commit.ticket), Some("b"));
        assert!(group.next_commit().is_none(), "c was not handed out to be written");
        assert_eq!(group.applied(), Lsn(5));
    }

    #[test]
    fn with_async_durability_it_is_committed_at_once() {
        let mut group = LocalGroup::new(Durability::Async, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), (), true);
        assert!(group.next_commit().is_some());
        assert!(group.take_write(Instant::ZERO).is_some());
    }

    #[test]
    fn it_is_idle_when_all_is_on_disk_and_handed_out() {
        let mut group = LocalGroup::new(Durability::Sync, Lsn(0), 7, Instant::ZERO);
        assert!(group.is_idle());
        group.propose(tick(1), (), false);
        let write = group.take_write(Instant::ZERO).expect("a record to write");
        assert_eq!((group.is_idle(), group.log_bytes()), (false, 7 + write.records[0].body.len() as u64));
        group.persisted(write.id);
        assert!(!group.is_idle(), "it is to be applied");
        assert!(group.next_commit().is_some() && group.is_idle());
        group.reset_log_bytes();
        assert_eq!(group.log_bytes(), 0);

        let mut group = LocalGroup::new(Durability::Async, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), (), false);
        assert!(group.next_commit().is_some() && !group.is_idle(), "it is to be written");
        let write = group.take_write(Instant::ZERO).expect("a record to write");
        assert!(!group.is_idle(), "it is being written");
        group.persisted(write.id);
        assert!(group.is_idle());
    }

    #[test]
    fn a_write_is_urgent_if_somebody_waits_for_any_of_it() {
        let mut group = LocalGroup::new(Durability::Sync, Lsn(0), 0, Instant::ZERO);
        let mut write = |urgent: &[bool]| {
            urgent.iter().for_each(|urgent| group.propose(tick(1), (), *urgent));
            group.take_write(Instant::ZERO).expect("a record to write").urgent
        };
        assert_eq!((write(&[true, false]), write(&[false]), write(&[false, true])), (true, false, true));
    }

    #[test]
    fn what_was_written_lazily_is_hurried_when_somebody_comes_to_wait_for_it() {
        let mut group = LocalGroup::new(Durability::Sync, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), "lazy", false);
        let lazy = group.take_write(Instant::ZERO).expect("a record to write");
        assert!(!lazy.urgent && !group.is_to_be_hurried());
        group.follow("waits");
        assert!(group.is_to_be_hurried());
        group.propose(tick(2), "hurries", true);
        assert!(group.take_write(Instant::ZERO).expect("a record to write").urgent);
        assert!(!group.is_to_be_hurried(), "once is enough");
        group.propose(tick(3), "lazy", false);
        let lazy = group.take_write(Instant::ZERO).expect("a record to write");
        group.follow("waits");
        group.persisted(lazy.id);
        assert!(!group.is_to_be_hurried(), "it came to be on disk by itself");
        group.propose(tick(4), "lazy", false);
        assert!(!group.take_write(Instant::ZERO).expect("a record to write").urgent);

        let mut group = LocalGroup::new(Durability::Async, Lsn(0), 0, Instant::ZERO);
        group.propose(tick(1), "lazy", false);
        group.take_write(Instant::ZERO).expect("a record to write");
        group.follow("does not wait for the disk");
        assert!(!group.is_to_be_hurried());
    }
}
