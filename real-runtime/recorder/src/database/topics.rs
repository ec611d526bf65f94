//! A bounded cache of the table `topics`, which users may change while the recorder runs.

use rusqlite::{Connection, OptionalExtension as _};
use std::collections::HashMap;

const BYTES_MAX: usize = 8 << 20;

/// No `id` is reused while messages have it, even if its row is deleted: they would get the new name.
const INSERT: &str = "
    INSERT INTO topics (id, name) VALUES (
        1 + max(?, coalesce((SELECT max(id) FROM topics), 0),
            coalesce((SELECT max(topic_id) FROM messages), 0)),
        ?
    )";

#[derive(Clone, Copy)]
struct CachedTopic {
    id: i64,
    /// The `data_version` at which the row was seen.
    version: i64,
}

#[derive(Default)]
pub(super) struct TopicCache {
    committed: HashMap<Box<str>, CachedTopic>,
    /// The entries of the current transaction, which may be rolled back.
    pending: HashMap<Box<str>, CachedTopic>,
    bytes: usize,
    highest_id: i64,
    /// SQLite's `data_version`, which changes when another program commits.
    version: i64,
    committed_version: i64,
}

impl TopicCache {
    /// Must be called at the start of a transaction. Restores the deleted topics of staged readings, which a
    /// user cannot know of.
    pub(super) fn begin(&mut self, connection: &Connection) -> rusqlite::Result<()> {
        self.pending.clear();
        self.version = connection.prepare_cached("PRAGMA data_version")?.query_row([], |row| row.get(0))?;
        if self.version == self.committed_version {
            return Ok(());
        }
        let mut orphans =
            connection.prepare("SELECT topic_id FROM recorder_staging EXCEPT SELECT id FROM topics")?;
        for id in orphans.query_map([], |row| row.get(0))?.collect::<Result<Vec<i64>, _>>()? {
            if let Some((name, _)) = self.committed.iter().find(|(_, entry)| entry.id == id) {
                connection.execute("INSERT OR IGNORE INTO topics (id, name) VALUES (?, ?)", (id, name))?;
            }
        }
        Ok(())
    }

    /// Finds or inserts the topic.
    pub(super) fn id(&mut self, connection: &Connection, name: &str) -> rusqlite::Result<i64> {
        let committed = self.committed.get(name).filter(|entry| entry.version == self.version);
        if let Some(entry) = committed.or_else(|| self.pending.get(name)) {
            return Ok(entry.id);
        }
        let mut find = connection.prepare_cached("SELECT id FROM topics WHERE name = ?")?;
        let id = match find.query_row([name], |row| row.get(0)).optional()? {
            Some(id) => id,
            None => connection.prepare_cached(INSERT)?.insert((self.highest_id, name))?,
        };
        self.pending.insert(name.into(), CachedTopic { id, version: self.version });
        Ok(id)
    }

    pub(super) fn on_committed(&mut self) {
        if self.bytes >= BYTES_MAX {
            self.committed.clear();
            self.bytes = 0;
        }
        for (name, entry) in self.pending.drain() {
            let bytes = name.len() + size_of::<(Box<str>, CachedTopic)>();
            self.highest_id = self.highest_id.max(entry.id);
            if self.committed.insert(name, entry).is_none() {
                self.bytes += bytes;
            }
        }
        self.committed_version = self.version;
    }
}
