//! A node's persistent state, in three files: `vote`, `snapshot` and `log`.
//!
//! A change is durable when its method returns; only [`Storage::append`] needs a later
//! [`Storage::sync_log`]. Every disk error ends the process, because the contents of a file are unknown
//! after a failed write or sync.

use super::bugs::Bug;
use super::codec::{self, ENTRY_BYTES};
use super::message::{Entry, EntryId, Index, Snapshot, Term};
use sans_io_sim::disk::Disk;
use sans_io_sim::{Node, ProcessError};

const VOTE: &str = "vote";
const SNAPSHOT: &str = "snapshot";
const LOG: &str = "log";

pub(crate) struct Storage {
    disk: Disk,
    bug: Option<Bug>,
    term: Term,
    voted_for: Option<Node>,
    snapshot: Snapshot,
    /// The entries after the snapshot.
    entries: Vec<Entry>,
    log_dirty: bool,
}

impl Storage {
    /// Recovers the state from `disk`, or initializes an empty disk.
    pub(crate) fn open(disk: Disk, bug: Option<Bug>) -> Result<Storage, ProcessError> {
        // The previous process may have died between a rename and the directory sync.
        disk.sync_dir()?;
        let (snapshot, entries) = (Snapshot::default(), Vec::new());
        let mut storage =
            Storage { disk, bug, term: 0, voted_for: None, snapshot, entries, log_dirty: false };
        if let Some(bytes) = storage.read(VOTE)? {
            (storage.term, storage.voted_for) = codec::decode_vote(&bytes).ok_or_else(|| corrupt(VOTE))?;
        }
        if let Some(bytes) = storage.read(SNAPSHOT)? {
            storage.snapshot = codec::decode_snapshot(&bytes).ok_or_else(|| corrupt(SNAPSHOT))?;
        }
        storage.recover_log()?;
        Ok(storage)
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    pub(crate) fn voted_for(&self) -> Option<Node> {
        self.voted_for
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// The last entry of the log, or of the snapshot if the log is empty.
    pub(crate) fn last(&self) -> EntryId {
        self.entries.last().map_or(self.snapshot.last, |entry| entry.id)
    }

    /// The id of the entry at `index`. `None` beyond the log's end, or before the snapshot's last entry.
    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        match index.checked_sub(self.snapshot.last.index)? {
            0 => Some(self.snapshot.last),
            offset => self.entries.get(offset as usize - 1).map(|entry| entry.id),
        }
    }

    /// Whether the log has this entry. The snapshot covers only committed entries, which match the log
    /// of every later leader.
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        id.index < self.snapshot.last.index || self.id_at(id.index) == Some(id)
    }

    /// The entries after `index` that are not compacted.
    pub(crate) fn entries_after(&self, index: Index) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.id.index <= index)..]
    }

    pub(crate) fn save_vote(&mut self, term: Term, voted_for: Option<Node>) -> Result<(), ProcessError> {
        (self.term, self.voted_for) = (term, voted_for);
        self.replace(VOTE, &codec::encode_vote(term, voted_for))
    }

    pub(crate) fn append(&mut self, entries: &[Entry]) -> Result<(), ProcessError> {
        assert_eq!(entries[0].id.index, self.last().index + 1, "the log must have no gaps");
        self.disk.write_at(LOG, self.disk.len(LOG)?, &codec::encode_entries(entries))?;
        self.entries.extend(entries);
        self.log_dirty = true;
        Ok(())
    }

    pub(crate) fn sync_log(&mut self) -> Result<(), ProcessError> {
        if std::mem::take(&mut self.log_dirty) {
            let result = self.disk.sync(LOG);
            if self.bug != Some(Bug::IgnoredFsyncError) {
                result?;
            }
        }
        Ok(())
    }

    /// Deletes the entries after `index`.
    pub(crate) fn truncate_after(&mut self, index: Index) -> Result<(), ProcessError> {
        let kept = self.entries.len() - self.entries_after(index).len();
        if kept < self.entries.len() {
            self.entries.truncate(kept);
            self.disk.truncate(LOG, (kept * ENTRY_BYTES) as u64)?;
            // Sync the truncation first, or a power loss could leave deleted records after newly appended
            // ones.
            self.disk.sync(LOG)?;
        }
        Ok(())
    }

    /// Stores a newer snapshot, then compacts the log.
    pub(crate) fn save_snapshot(&mut self, snapshot: Snapshot) -> Result<(), ProcessError> {
        self.replace(SNAPSHOT, &codec::encode_snapshot(&snapshot))?;
        self.snapshot = snapshot;
        self.drop_compacted_entries();
        self.replace(LOG, &codec::encode_entries(&self.entries))
    }

    fn recover_log(&mut self) -> Result<(), ProcessError> {
        let bytes = self.read(LOG)?.unwrap_or_default();
        // The log ends at the first invalid record. The rest was never synced, so never acknowledged.
        self.entries = bytes.chunks_exact(ENTRY_BYTES).map_while(codec::decode_entry).collect();
        let torn_tail = &bytes[self.entries.len() * ENTRY_BYTES..];
        // The previous process may have died between storing a snapshot and compacting the log.
        self.drop_compacted_entries();
        let mut indexes = self.entries.iter().zip(self.snapshot.last.index + 1..);
        if let Some((_, missing)) = indexes.find(|(entry, index)| entry.id.index != *index) {
            return Err(format!("file '{LOG}' lacks entry {missing}; replace this node").into());
        }
        let mut records = codec::encode_entries(&self.entries);
        if self.bug == Some(Bug::TornTailKept) {
            records.extend(torn_tail);
        }
        // Readable does not imply durable, and another sync does not help: after a failed sync, the
        // page cache may treat unwritten pages as clean. Only a fresh copy is certain to be on disk.
        self.replace(LOG, &records)
    }

    /// Drops the entries that the snapshot covers, and all entries if the log conflicts with it (§7).
    fn drop_compacted_entries(&mut self) {
        let last = self.snapshot.last;
        let conflict = self.entries.iter().any(|entry| entry.id.index == last.index && entry.id != last);
        self.entries.retain(|entry| !conflict && entry.id.index > last.index);
    }

    fn exists(&self, name: &str) -> Result<bool, ProcessError> {
        Ok(self.disk.list()?.iter().any(|file| file == name))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, ProcessError> {
        Ok(if self.exists(name)? { Some(self.disk.read_at(name, 0, usize::MAX)?) } else { None })
    }

    /// Replaces a file atomically: write a temporary file, sync it, rename it, sync the directory.
    fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), ProcessError> {
        let temporary = format!("{name}.tmp");
        if self.exists(&temporary)? {
            self.disk.remove(&temporary)?;
        }
        self.disk.create(&temporary, 0)?;
        self.disk.write_at(&temporary, 0, bytes)?;
        if !(self.bug == Some(Bug::UnsyncedSnapshot) && name == SNAPSHOT) {
            self.disk.sync(&temporary)?;
        }
        self.disk.rename(&temporary, name)?;
        let skipping_bug = if name == VOTE { Bug::UnsyncedVote } else { Bug::UnsyncedRename };
        if self.bug != Some(skipping_bug) {
            self.disk.sync_dir()?;
        }
        Ok(())
    }
}

fn corrupt(file: &str) -> String {
    format!("file '{file}' fails its checksum; replace this node")
}
