//! The writing connection: its transactions, and the insertion of rows.

use super::error::ArchiveError;
use super::exclusions::{self, RowExclusions};
use super::gaps;
use super::inventory::{ArchiveInventory, Digest, HOUR_MS};
use super::row::Row;
use super::schema;
use super::state::ArchiveState;
use super::view::{self, read_staged};
use crate::record::is_text;
use crate::sqlite_files::with_suffix;
use bytestring::ByteString;
use quorate_common::admin_types::archive::{ArchiveGap, ArchivePolicy, GapReason, ImportResult, LATEST_MS};
use rusqlite::{Connection, OptionalExtension as _};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

const SETTINGS: &str = "
    PRAGMA fullfsync = ON;
    PRAGMA temp_store = MEMORY;
    PRAGMA cache_size = -8192;
    PRAGMA journal_size_limit = 8388608;
    PRAGMA secure_delete = FAST;
";
/// The cache of topics is cleared at this size.
const CACHED_TOPICS_MAX: usize = 20_000;

/// The bits of `gap_version` from this position on count the opened stores.
const EPOCH_SHIFT: u32 = 40;
/// The first `gap_version` of the next store.
static OPENED: AtomicU64 = AtomicU64::new(0);

/// How a [`Store`] shares and syncs its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// A node's copy: each commit is synced, and views can read meanwhile.
    Live,
    /// The same without syncs, for a simulation.
    Simulated,
    /// A backup: each commit is synced, and the result is a single file.
    Backup,
    /// A download, which is discarded after a failure.
    Temporary,
}

/// The figures of a copy.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of rows, including staged ones.
    pub readings: u64,
    /// The number of rows in the last 24 hours and the current one.
    pub recent_readings: u64,
    /// The size of the used pages.
    pub bytes: u64,
    /// The start of the first hour with rows.
    pub first_ms: Option<i64>,
    /// All gaps.
    pub gaps: Vec<ArchiveGap>,
    /// Changes whenever a gap is added or grows, or the file is opened again.
    pub gap_version: u64,
    /// Whether the copy is [stopped](Store::set_stopped), or has reached its budget.
    pub is_over_budget: bool,
    /// Whether the file may still have rows of a requested deletion.
    pub is_purging: bool,
    /// Whether a deletion awaits [`Store::finish_deletions`].
    pub has_open_deletions: bool,
    /// Whether this store has seen the start of the current connection.
    pub is_attached: bool,
    /// The time of each subscription.
    pub subscribed_ms: BTreeMap<String, i64>,
}

struct TopicEntry {
    id: Option<i64>,
    excluded: Vec<Range<i64>>,
}

/// The writer of an archive's file. After any error other than [`ArchiveError::OverBudget`], its memory may be
/// ahead of the file, so it must be dropped.
pub struct Store {
    pub(super) connection: Connection,
    pub(super) path: PathBuf,
    /// The inodes of the file and of its log.
    inodes: [Option<u64>; 2],
    pub(super) policy: ArchivePolicy,
    pub(super) exclusions: RowExclusions,
    topics: HashMap<ByteString, TopicEntry>,
    pub(super) state: ArchiveState,
    pub(super) gaps: Vec<ArchiveGap>,
    pub(super) gap_version: u64,
    /// The state and the gaps in the file.
    saved: (ArchiveState, Vec<ArchiveGap>),
    pub(super) hours: BTreeMap<i64, Digest>,
    /// The changes of `hours` in the current transaction.
    pub(super) changed_hours: BTreeMap<i64, Digest>,
    /// The number and the size of the staged rows.
    pub(super) staged: (u64, usize),
    pub(super) bytes: u64,
    pub(super) budget_bytes: u64,
    /// While the copy is stopped, the end of the gap that records it.
    pub(super) stopped_ms: Option<i64>,
    /// The ID of the topic at which the purge continues.
    pub(super) purge_from: Option<i64>,
    pub(super) is_attached: bool,
}

impl Store {
    /// Opens or creates the file, which only its owner may read.
    ///
    /// # Errors
    /// If it is damaged, newer, or not writable.
    pub fn open(path: &Path, durability: SyncMode) -> Result<Self, ArchiveError> {
        match fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.into()),
            _ => {}
        }
        let connection = Connection::open(path)?;
        let (journal, synchronous, locking) = match durability {
            SyncMode::Live => ("WAL", "FULL", "NORMAL"),
            SyncMode::Simulated => ("WAL", "OFF", "NORMAL"),
            SyncMode::Backup => ("DELETE", "FULL", "EXCLUSIVE"),
            SyncMode::Temporary => ("OFF", "OFF", "EXCLUSIVE"),
        };
        let has_tables = schema::check(&connection)?;
        connection.execute_batch(&format!("PRAGMA synchronous = {synchronous}; {SETTINGS}"))?;
        if !has_tables {
            schema::create(&connection)?;
        }
        connection
            .execute_batch(&format!("PRAGMA locking_mode = {locking}; PRAGMA journal_mode = {journal}"))?;
        let saved = (view::state(&connection)?, view::gaps(&connection)?);
        let staged = "SELECT count(*), coalesce(sum(length(payload)), 0) FROM staging";
        let staged =
            connection.query_row(staged, [], |row| Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?)))?;
        let mut store = Store {
            hours: view::hours(&connection, 0..i64::MAX)?,
            inodes: inodes(path),
            path: path.to_owned(),
            policy: ArchivePolicy::default(),
            exclusions: RowExclusions::default(),
            topics: HashMap::new(),
            state: saved.0.clone(),
            gaps: saved.1.clone(),
            gap_version: OPENED.fetch_add(1 << EPOCH_SHIFT, Ordering::Relaxed),
            saved,
            changed_hours: BTreeMap::new(),
            staged: (staged.0 as u64, staged.1 as usize),
            bytes: 0,
            budget_bytes: u64::MAX,
            stopped_ms: None,
            purge_from: None,
            is_attached: false,
            connection,
        };
        store.measure()?;
        Ok(store)
    }

    /// Applies `policy` to later rows. [`Store::purge_step`] applies it to the existing ones.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_policy(&mut self, policy: &ArchivePolicy) -> Result<(), ArchiveError> {
        if self.policy == *policy {
            return Ok(());
        }
        let exclusions = RowExclusions::new(policy, &self.state.deleted);
        if exclusions != self.exclusions || self.policy.id.is_empty() {
            (self.exclusions, self.purge_from) = (exclusions, Some(0));
            self.topics.clear();
        }
        self.policy.clone_from(policy);
        self.state.data_set = Some(policy.id.clone());
        self.write(|_| Ok(()))
    }

    /// Ends the deletions of `policy`, unless the policy has others by now or their rows remain. The caller has stored
    /// all readings that preceded them. Later readings are accepted, even if a wrong clock dates them back.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn finish_deletions(&mut self, policy: &ArchivePolicy) -> Result<(), ArchiveError> {
        if policy.deletions == self.policy.deletions && self.purge_from.is_none() {
            self.state.deleted = policy.deletions.iter().map(exclusions::hash).collect();
            self.exclusions = RowExclusions::new(&self.policy, &self.state.deleted);
            self.topics.clear();
        }
        self.write(|_| Ok(()))
    }

    /// See [`ArchiveInventory::deletions`].
    pub fn deletions(&self) -> Option<u64> {
        let hashes = self.policy.deletions.iter().map(exclusions::hash);
        (!self.exclusions.has_deletions()).then(|| hashes.fold(0, u64::wrapping_add))
    }

    /// Sets the size from which no rows are added.
    pub fn set_budget(&mut self, bytes: u64) {
        self.budget_bytes = bytes;
    }

    /// The size of the used pages.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// See [`Summary::gap_version`].
    pub fn gap_version(&self) -> u64 {
        self.gap_version
    }

    /// Differs among all stores that this process has opened.
    pub fn epoch(&self) -> u64 {
        self.gap_version >> EPOCH_SHIFT
    }

    /// See [`Summary::is_attached`].
    pub fn is_attached(&self) -> bool {
        self.is_attached
    }

    /// Whether a staged row has arrived before this hour since 1970.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn has_staged_before(&self, hour: i64) -> Result<bool, ArchiveError> {
        let mut find = self.connection.prepare_cached("SELECT 1 FROM staging WHERE arrived_ms < ?")?;
        Ok(find.exists([hour.saturating_mul(HOUR_MS)])?)
    }

    /// The current figures. `now_ms` selects the recent readings.
    pub fn summary(&self, now_ms: i64) -> Summary {
        let count =
            |hours: Range<i64>| self.hours.range(hours).map(|(_, digest)| digest.0 as u64).sum::<u64>();
        Summary {
            readings: count(0..i64::MAX) + self.staged.0,
            recent_readings: count(now_ms / HOUR_MS - 24..now_ms / HOUR_MS + 1) + self.staged.0,
            bytes: self.bytes,
            first_ms: self.hours.keys().next().map(|hour| hour * HOUR_MS),
            gaps: self.gaps.clone(),
            gap_version: self.gap_version,
            is_over_budget: self.is_over_budget(),
            is_purging: self.exclusions.has_deletions() && self.purge_from.is_some(),
            has_open_deletions: self.exclusions.has_deletions(),
            is_attached: self.is_attached,
            subscribed_ms: self.state.queue.subscribed_ms(&self.policy),
        }
    }

    /// Whether rows from other files are refused.
    pub(super) fn is_over_budget(&self) -> bool {
        self.is_stopped() || self.bytes >= self.budget_bytes
    }

    /// Fails if the file or its log was deleted or replaced. SQLite would keep writing, and lose the rows.
    ///
    /// # Errors
    /// [`ArchiveError::Moved`].
    pub fn check_in_place(&self) -> Result<(), ArchiveError> {
        if inodes(&self.path) == self.inodes {
            return Ok(());
        }
        // The open descriptors still reach a deleted log.
        self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")?;
        Err(ArchiveError::Moved)
    }

    /// The merged rows and the gaps. Unless the copy `has_passed_barrier`, it vouches only for the time before
    /// its last one.
    pub fn inventory(&self, has_passed_barrier: bool) -> ArchiveInventory {
        let (mut gaps, synced_ms) = (self.gaps.clone(), self.state.synced_ms);
        gaps.extend((!has_passed_barrier).then(|| gaps::open(synced_ms, LATEST_MS, GapReason::NoCopy)));
        ArchiveInventory { hours: self.hours.clone(), gaps, synced_ms, deletions: self.deletions() }
    }

    /// Adds the rows that the file lacks, in one transaction. If they `are_foreign`, from an import, finished
    /// deletions exclude them too, and the rows of a recorder are compared with the recorded ones by their content.
    ///
    /// # Errors
    /// If the budget is spent, or the file cannot be written.
    pub fn insert(&mut self, rows: &[Row], are_foreign: bool) -> Result<ImportResult, ArchiveError> {
        if self.is_over_budget() && !rows.is_empty() {
            return Err(ArchiveError::OverBudget);
        }
        self.merge()?;
        self.write(|store| {
            let (mut result, all) = (ImportResult::default(), RowExclusions::new(&store.policy, &[]));
            let mut deleted = (ByteString::new(), Vec::new());
            for row in rows {
                if are_foreign && deleted.0 != row.topic {
                    deleted = (row.topic.clone(), all.of(&row.topic));
                }
                let is_deleted = deleted.1.iter().any(|range| range.contains(&row.arrived_ms));
                match if is_deleted { None } else { store.topic_id(row)? } {
                    None => result.excluded += 1,
                    Some(topic) if are_foreign && row.id < 0 && store.has_recorded(topic, row)? => {
                        result.known += 1;
                    }
                    Some(topic) if store.insert_row(topic, row)? => result.added += 1,
                    Some(_) => result.known += 1,
                }
            }
            Ok(result)
        })
    }

    /// Records that this copy has fetched all rows of a copy with the gaps `theirs`. If `is_last`, no other copy
    /// remains to be asked.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn reconcile(&mut self, theirs: Option<&[ArchiveGap]>, is_last: bool) -> Result<(), ArchiveError> {
        if let Some(theirs) = theirs {
            self.gaps = gaps::intersect(&self.gaps, theirs);
        }
        self.gaps.iter_mut().for_each(|gap| gap.is_final |= is_last);
        self.write(|_| Ok(()))
    }

    /// Like [`Store::reconcile`], for another member's copy. The inherited gaps stay, because that copy may not have
    /// inherited them yet.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn reconcile_with_member(&mut self, mut theirs: Vec<ArchiveGap>) -> Result<(), ArchiveError> {
        let started_ms = self.policy.started_ms.unwrap_or(0);
        theirs.extend(self.gaps.iter().filter(|gap| gap.is_final && gap.to_ms <= started_ms));
        self.reconcile(Some(&theirs), false)
    }

    /// Records the gaps of an imported copy of an earlier data set, up to the start of this one.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn inherit_gaps(&mut self, theirs: &[ArchiveGap]) -> Result<(), ArchiveError> {
        let started_ms = self.policy.started_ms.unwrap_or(0);
        let earlier =
            theirs.iter().filter(|gap| gap.reason != GapReason::Starting && gap.from_ms < started_ms);
        self.gaps.extend(earlier.map(|gap| ArchiveGap {
            to_ms: gap.to_ms.min(started_ms),
            is_final: true,
            ..*gap
        }));
        self.write(|_| Ok(()))
    }

    /// Like [`Store::reconcile`], for a file that no queue feeds, and that has fetched all rows of `source`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn follow(&mut self, source: &ArchiveInventory) -> Result<(), ArchiveError> {
        self.gaps = self.inventory(false).gaps;
        self.state.synced_ms = source.synced_ms;
        // The source's gaps are this file's, even if the cluster may yet fill them.
        let theirs = Vec::from_iter(source.gaps.iter().map(|gap| ArchiveGap { is_final: true, ..*gap }));
        self.reconcile(Some(&theirs), true)
    }

    pub(super) fn add_gap(&mut self, from_ms: i64, to_ms: i64, reason: GapReason) {
        self.gaps.push(gaps::open(from_ms, to_ms, reason));
        self.gap_version += 1;
    }

    /// Runs `change` in a transaction, which also stores the state, the gaps and the digests.
    pub(super) fn write<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, ArchiveError>,
    ) -> Result<T, ArchiveError> {
        self.connection.execute_batch("BEGIN IMMEDIATE")?;
        let result = change(self)?;
        self.save_hours()?;
        if self.state != self.saved.0 {
            let json = serde_json::to_string(&self.state).expect("the state is representable as JSON");
            self.connection.prepare_cached("INSERT OR REPLACE INTO state VALUES (1, ?)")?.execute([json])?;
            self.saved.0.clone_from(&self.state);
        }
        gaps::mark_starts(&mut self.gaps, &self.policy);
        if self.gaps != self.saved.1 {
            self.connection.execute_batch("DELETE FROM periods")?;
            let mut insert =
                self.connection.prepare_cached("INSERT INTO periods VALUES (NULL, ?, ?, ?, ?)")?;
            for gap in &self.gaps {
                let reason = serde_json::json!(gap.reason);
                insert.execute((gap.from_ms, gap.to_ms, reason.as_str(), gap.is_final))?;
            }
            self.saved.1.clone_from(&self.gaps);
        }
        self.connection.execute_batch("COMMIT")?;
        self.measure()?;
        Ok(result)
    }

    fn save_hours(&mut self) -> rusqlite::Result<()> {
        for (hour, change) in std::mem::take(&mut self.changed_hours) {
            let digest = self.hours.entry(hour).or_default();
            digest.add(change);
            if digest.0 == 0 {
                self.hours.remove(&hour);
                self.connection.prepare_cached("DELETE FROM hours WHERE hour = ?")?.execute([hour])?;
            } else {
                let mut replace =
                    self.connection.prepare_cached("INSERT OR REPLACE INTO hours VALUES (?, ?, ?)")?;
                replace.execute([hour, digest.0, digest.1])?;
            }
        }
        Ok(())
    }

    fn measure(&mut self) -> rusqlite::Result<()> {
        let number =
            |pragma| self.connection.prepare_cached(pragma)?.query_row([], |row| row.get::<_, i64>(0));
        let pages = number("PRAGMA page_count")? - number("PRAGMA freelist_count")?;
        self.bytes = (pages * number("PRAGMA page_size")?) as u64;
        Ok(())
    }

    /// Finds or adds the topic of `row`. Returns `None` if the policy excludes the row.
    pub(super) fn topic_id(&mut self, row: &Row) -> rusqlite::Result<Option<i64>> {
        if !self.topics.contains_key(&row.topic) {
            if self.topics.len() >= CACHED_TOPICS_MAX {
                self.topics.clear();
            }
            // A slice would keep its whole buffer alive.
            self.topics.insert(
                (*row.topic).into(),
                TopicEntry { id: None, excluded: self.exclusions.of(&row.topic) },
            );
        }
        let topic = self.topics.get_mut(&row.topic).expect("the topic was just cached");
        if topic.excluded.iter().any(|range| range.contains(&row.arrived_ms)) {
            return Ok(None);
        }
        if topic.id.is_none() {
            let mut find = self.connection.prepare_cached("SELECT id FROM topics WHERE name = ?")?;
            topic.id = Some(match find.query_row([&*row.topic], |found| found.get(0)).optional()? {
                Some(id) => id,
                None => self
                    .connection
                    .prepare_cached("INSERT INTO topics (name) VALUES (?)")?
                    .insert([&*row.topic])?,
            });
        }
        Ok(topic.id)
    }

    pub(super) fn forget_topic(&mut self, name: &str) {
        self.topics.remove(name);
    }

    /// Inserts `row` into `messages`, and returns whether it is new.
    pub(super) fn insert_row(&mut self, topic: i64, row: &Row) -> rusqlite::Result<bool> {
        const INSERT: &str = "INSERT OR IGNORE INTO messages VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)";
        let checksum = row.checksum();
        let is_new = self.execute_with(INSERT, topic, row, checksum)? > 0;
        if is_new {
            self.changed_hours.entry(row.arrived_ms / HOUR_MS).or_default().add(Digest(1, checksum.into()));
        }
        Ok(is_new)
    }

    /// Runs a statement whose parameters are the columns of `messages`.
    pub(super) fn execute_with(
        &self,
        sql: &str,
        topic: i64,
        row: &Row,
        checksum: i32,
    ) -> rusqlite::Result<usize> {
        let Row { arrived_ms, id, qos, retain, properties, payload, topic: _ } = row;
        let values =
            (topic, arrived_ms, id, qos, retain, is_text(payload), checksum, properties, &payload[..]);
        self.connection.prepare_cached(sql)?.execute(values)
    }

    /// Whether the cluster has itself recorded a reading with the topic, the time and the payload of `row`.
    fn has_recorded(&self, topic: i64, row: &Row) -> rusqlite::Result<bool> {
        let find = "SELECT 1 FROM messages WHERE topic_id = ? AND arrived_ms = ? AND id >= 0 AND payload = ?";
        self.connection.prepare_cached(find)?.exists((topic, row.arrived_ms, &row.payload[..]))
    }

    /// Merges, and moves SQLite's log into the file, so that a copy of the file alone has all rows.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn checkpoint(&mut self) -> Result<(), ArchiveError> {
        self.merge()?;
        Ok(self.connection.execute_batch("PRAGMA wal_checkpoint(PASSIVE)")?)
    }

    /// Moves the staged rows to `messages`, where queries find them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn merge(&mut self) -> Result<(), ArchiveError> {
        if self.staged.0 == 0 {
            return Ok(());
        }
        self.write(|store| {
            let mut rows = Vec::new();
            read_staged(&store.connection, &mut rows)?;
            rows.sort_by(|a, b| (&a.topic, a.arrived_ms, a.id).cmp(&(&b.topic, b.arrived_ms, b.id)));
            for row in &rows {
                if let Some(topic) = store.topic_id(row)? {
                    store.insert_row(topic, row)?;
                }
            }
            store.staged = (0, 0);
            Ok(store.connection.execute_batch("DELETE FROM staging")?)
        })
    }
}

fn inodes(path: &Path) -> [Option<u64>; 2] {
    ["", "-wal"].map(|suffix| fs::metadata(with_suffix(path, suffix)).ok().map(|file| file.ino()))
}
