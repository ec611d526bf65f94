//! The stamp that each commit writes, which identifies that state of the database.
//!
//! SQLite applies a write-ahead log to any file that has the right name, and cannot tell a restored copy
//! from the original. Stamps make both visible: see [`super::wal`] and [`super::recovery`].

use super::error::DatabaseError;
use super::schema::{self, SchemaError, SchemaState};
use super::state;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use serde::{Deserialize, Serialize};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

const KEY: &str = "stamp";
/// The text with which each stored stamp begins.
pub(super) const PREFIX: &str = r#"{"previous_position":{"history":"#;

/// Identifies a commit. The default is the position of a database without a stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CommitId {
    /// A random number, which changes when the recording continues in a copy.
    pub(super) history: u64,
    pub(super) commit: u64,
}

impl CommitId {
    /// Whether the state at this position includes the commit `other`.
    pub(super) fn includes(self, other: CommitId) -> bool {
        self.history == other.history && self.commit >= other.commit
    }

    /// The text of this position within a stored stamp.
    pub(super) fn text(self) -> String {
        serde_json::to_string(&self).expect("a position consists of numbers")
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CommitStamp {
    pub(super) previous_position: CommitId,
    pub(super) position: CommitId,
    /// The [identity](super::files::identity) of the main file.
    pub(super) file: u64,
    /// Whether this was the last commit of a run.
    pub(super) is_final: bool,
    /// The canonical path of the main file.
    pub(super) path: String,
}

impl CommitStamp {
    pub(super) fn read(connection: &Connection) -> Result<Option<Self>, DatabaseError> {
        state::get(connection, KEY)
    }

    pub(super) fn write(&self, connection: &Connection) -> Result<(), DatabaseError> {
        state::set_text(connection, KEY, &serde_json::to_string(self).expect("a stamp has no maps"))
    }
}

/// Opens the main file alone, without locks and without its log.
pub(super) fn open_immutable(path: &Path) -> rusqlite::Result<Connection> {
    let name = percent_encode(path.as_os_str().as_bytes(), NON_ALPHANUMERIC);
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
    Connection::open_with_flags(format!("file:{name}?immutable=1"), flags)
}

/// The position of the main file without its log. `None` if an unfinished checkpoint has made it unreadable.
pub(super) fn position_in_file(path: &Path) -> Result<Option<CommitId>, DatabaseError> {
    let connection = open_immutable(path)?;
    // This tolerates a header that counts pages which an interrupted checkpoint has not written.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, true)?;
    match schema::check(&connection) {
        Ok(SchemaState::Empty) => Ok(Some(CommitId::default())),
        Ok(SchemaState::Current) => Ok(CommitStamp::read(&connection)
            .ok()
            .map(|stamp| stamp.map(|it| it.position).unwrap_or_default())),
        Err(SchemaError::Sqlite(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
