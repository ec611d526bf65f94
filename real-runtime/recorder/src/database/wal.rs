//! Decides whether a write-ahead log belongs to a main file, before SQLite applies or deletes it.
//!
//! Each commit writes a stamp with its own position and the previous one. So a log has the text of each
//! position to which it can be applied, and of no other. The file format is that of
//! <https://sqlite.org/fileformat2.html#walformat>.

use super::error::DatabaseError;
use super::files::{WAL, sibling};
use super::stamp::{self, CommitId};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 24;
const PAGE_BYTES_MAX: usize = 1 << 16;
/// The offset of the read version in the header of a main file, and its value in WAL mode.
const READ_VERSION: (u64, u8) = (19, 2);

/// What the stamps in a log say about a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WalOwnership {
    Continues,
    Foreign,
    /// An older recorder or another program has written the log.
    Unstamped,
}

/// Whether the log of the database at `path` exists and has any frames.
pub(super) fn has_frames(path: &Path) -> io::Result<bool> {
    match fs::metadata(sibling(path, WAL)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => Ok(result?.len() > HEADER_BYTES as u64),
    }
}

/// Fails if a log remains although the database at `path` is missing or empty. SQLite would delete that log.
pub(super) fn check_not_orphaned(path: &Path) -> Result<(), DatabaseError> {
    let is_missing =
        fs::metadata(path).map_or_else(|it| it.kind() == ErrorKind::NotFound, |it| it.len() == 0);
    if is_missing && has_frames(path)? {
        return Err(DatabaseError::Fatal(format!(
            "the file is gone, but its log {} remains, and can hold readings; put the file back, or move the \
             log beside it as NEW-NAME-wal. If you have deleted the file on purpose, delete the log too",
            sibling(path, WAL).display()
        )));
    }
    Ok(())
}

/// Fails if the log at `path` was written for another file than `main`, or for another state of it.
pub(super) fn check_owner(path: &Path, main: &File) -> Result<(), DatabaseError> {
    if !has_frames(path)? {
        return Ok(());
    }
    let position = stamp::position_in_file(path)?;
    let found = position.map(|position| search(path, position)).transpose()?;
    if !is_in_wal_mode(main)? || found == Some(WalOwnership::Foreign) {
        return Err(foreign(path));
    }
    Ok(())
}

/// False for a copy by `VACUUM INTO`, which has the stamp of its original, but other pages.
pub(super) fn is_in_wal_mode(main: &File) -> io::Result<bool> {
    let mut version = [0];
    main.read_at(&mut version, READ_VERSION.0)?;
    Ok(version == [READ_VERSION.1])
}

pub(super) fn foreign(path: &Path) -> DatabaseError {
    DatabaseError::Fatal(format!(
        "the log {} does not fit this file, and would damage it. If you have restored a copy, move the log \
         away before any program opens the file: beside the replaced file as NEW-NAME-wal, if you still have \
         that",
        sibling(path, WAL).display()
    ))
}

/// The warning for a checkpoint that another program prevents.
pub(super) fn blocked_message(path: &Path) -> String {
    format!(
        "another program has an unfinished query or transaction, so the latest readings are only in {}; \
         close that program before you copy or move the database, or use --copy-to",
        sibling(path, WAL).display()
    )
}

/// Looks for `position` in the log of the database at `path`. Its own log has it in the first commit.
pub(super) fn search(path: &Path, position: CommitId) -> io::Result<WalOwnership> {
    let log = File::open(sibling(path, WAL))?;
    let read = |buffer: &mut [u8], offset: usize| match log.read_exact_at(buffer, offset as u64) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        result => result.map(|()| true),
    };
    let (mut header, mut found) = ([0; HEADER_BYTES], WalOwnership::Unstamped);
    if !read(&mut header, 0)? {
        return Ok(found);
    }
    let page_bytes = u32::from_be_bytes([header[8], header[9], header[10], header[11]]) as usize;
    let mut frame = vec![0; FRAME_HEADER_BYTES + page_bytes.min(PAGE_BYTES_MAX)];
    let (wanted, mut offset) = (position.text(), HEADER_BYTES);
    // A frame with other salts is left from before the log was last restarted.
    while read(&mut frame, offset)? && frame[8..16] == header[16..24] {
        let text = String::from_utf8_lossy(&frame);
        if text.contains(&wanted) {
            return Ok(WalOwnership::Continues);
        }
        if text.contains(stamp::PREFIX) {
            found = WalOwnership::Foreign;
        }
        offset += frame.len();
    }
    Ok(found)
}
