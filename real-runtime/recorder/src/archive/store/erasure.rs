//! Overwrites the unused bytes of a file's pages, after a deletion.
//!
//! `PRAGMA secure_delete` overwrites a deleted row. But when SQLite rearranges a page, it can leave a copy of a row
//! in the space between the page's cell pointers and its cells. See <https://sqlite.org/fileformat.html>.

use super::{STEP_BYTES, Store};
use crate::archive::error::FileError;
use crate::archive::schema::PAGE_BYTES;

/// A pointer map has an entry of five bytes for each of the pages that follow it, up to the next map.
const ENTRY_BYTES: usize = 5;
const MAP_INTERVAL: i64 = (PAGE_BYTES / ENTRY_BYTES) as i64 + 1;
const FIRST_MAP: i64 = 2;
/// The types of the entries for the root page of a tree, and for its other pages.
const TREE_ENTRIES: [u8; 2] = [1, 5];
/// The flag in the first byte of a leaf page.
const LEAF: u8 = 8;

impl Store {
    /// Erases in some pages up to `last`, and returns the last page that remains. It proceeds towards the start of
    /// the file, because a vacuum moves pages in that direction.
    pub(super) fn erase_unused_bytes(&mut self, last: i64) -> Result<Option<i64>, FileError> {
        let Ok(mut read) = self.connection.prepare("SELECT data FROM sqlite_dbpage WHERE pgno = ?") else {
            tracing::error!(
                name: "archive_failed", target: "storage",
                "fragments of deleted readings may remain in the archive's file; build Quorate with \
                 LIBSQLITE3_FLAGS=-DSQLITE_ENABLE_DBPAGE_VTAB"
            );
            return Ok(None);
        };
        let mut read = |page: i64| read.query_row([page], |row| row.get::<_, Vec<u8>>(0));
        let mut write = self.connection.prepare("UPDATE sqlite_dbpage SET data = ? WHERE pgno = ?")?;
        let last = last.min(self.connection.query_row("PRAGMA page_count", [], |row| row.get(0))?);
        let map = last - (last - FIRST_MAP) % MAP_INTERVAL;
        let (entries, mut written_bytes) = (read(map)?, 0);
        self.step_bytes += STEP_BYTES;
        for page in (map + 1..=last).rev() {
            if written_bytes >= STEP_BYTES {
                return Ok(Some(page));
            }
            if TREE_ENTRIES.contains(&entries[(page - map - 1) as usize * ENTRY_BYTES]) {
                let mut bytes = read(page)?;
                let unused =
                    unused_bytes(&mut bytes).ok_or_else(|| FileError::damaged("a page is malformed"))?;
                if unused.iter().any(|byte| *byte != 0) {
                    unused.fill(0);
                    write.execute((&bytes, page))?;
                    written_bytes += PAGE_BYTES;
                }
            }
        }
        Ok((map > FIRST_MAP).then_some(map - 1))
    }
}

/// The space between the cell pointers and the first cell.
fn unused_bytes(page: &mut [u8]) -> Option<&mut [u8]> {
    let number = |at: usize| usize::from(u16::from_be_bytes([page[at], page[at + 1]]));
    let header_bytes = if page[0] & LEAF == 0 { 12 } else { 8 };
    let (start, end) = (header_bytes + 2 * number(3), number(5));
    // A damaged header must not make this erase a cell.
    let is_consistent =
        start <= end && end <= page.len() && (header_bytes..start).step_by(2).all(|at| number(at) >= end);
    is_consistent.then(|| &mut page[start..end])
}
