//! Copies records between members, and to and from a file.
//!
//! A reader scans a member's tables in pages. Its first scan returns all records, and each further scan the
//! records that have changed since the previous one began. Pages may be lost, repeated or reordered.
//!
//! A page is a version byte, a [`AntiEntropyPage`] in postcard, the optional history of each of its devices
//! in postcard, and the little-endian CRC-32C of all that. Members of feature level 4 write no histories, and
//! ignore the bytes after the [`AntiEntropyPage`].

use super::ActivityTracker;
use super::bounded_table::{BoundedTable, TableValue};
use super::device_record::DeviceRecord;
use super::silence::WatchState;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

const VERSION: u8 = 1;
/// The maximum number of records of each table in a page, which bounds the pause of the event loop.
const PAGE_RECORDS_MAX: usize = 1_000;

/// A reader's position at one member. The default reads all records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AntiEntropyCursor {
    boot_id: u64,
    devices: TableScanPosition,
    watched: TableScanPosition,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TableScanPosition {
    /// The lowest change number that the reader lacks.
    since: u64,
    /// During a scan: the next slot, and the value of `since` for the next scan.
    resume: Option<(u32, u64)>,
}

#[derive(Serialize, Deserialize)]
struct AntiEntropyPage<'a> {
    #[serde(borrow)]
    devices: Vec<(&'a str, Cow<'a, DeviceRecord>)>,
    #[serde(borrow)]
    watched: Vec<(&'a str, WatchState)>,
}

/// A page is corrupt, or has an unknown version.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records are corrupt, or from a newer version")]
pub struct InvalidPage;

impl AntiEntropyCursor {
    /// Whether the current scan has further pages.
    pub fn has_more(&self) -> bool {
        self.devices.resume.is_some() || self.watched.resume.is_some()
    }
}

impl ActivityTracker {
    /// A number that grows when a record changes, except for traffic that is not flushed yet.
    pub fn revision(&self) -> u64 {
        self.devices.changes + self.devices.merges + self.silence.changes + self.clock.steps()
    }

    /// Encodes the page at `cursor`, and advances the cursor.
    pub fn export(&self, cursor: &mut AntiEntropyCursor) -> Vec<u8> {
        if cursor.boot_id != self.boot_id {
            *cursor = AntiEntropyCursor { boot_id: self.boot_id, ..AntiEntropyCursor::default() };
        }
        let is_first = !cursor.has_more();
        let devices =
            cursor.devices.next(&self.devices.table, self.devices.changes, is_first, |one| one.change);
        let watched =
            cursor.watched.next(&self.silence.table, self.silence.changes, is_first, |one| one.change);
        let page = AntiEntropyPage {
            devices: devices.into_iter().map(|(name, one)| (name, Cow::Borrowed(&one.record))).collect(),
            watched: watched.into_iter().map(|(name, one)| (name, one.state)).collect(),
        };
        let mut bytes = postcard::to_extend(&page, vec![VERSION]).expect("a vector accepts any page");
        for (_, record) in &page.devices {
            bytes = postcard::to_extend(&record.history, bytes).expect("a vector accepts any history");
        }
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Merges a page from [`Self::export`].
    ///
    /// # Errors
    /// If the page is invalid. Nothing is merged then.
    pub fn import(&mut self, page: &[u8]) -> Result<(), InvalidPage> {
        let (body, checksum) = page.split_last_chunk().ok_or(InvalidPage)?;
        let is_intact = crc32c::crc32c(body).to_le_bytes() == *checksum;
        let body = body.strip_prefix(&[VERSION]).filter(|_| is_intact).ok_or(InvalidPage)?;
        let (AntiEntropyPage { mut devices, watched }, mut rest) =
            postcard::take_from_bytes(body).map_err(|_| InvalidPage)?;
        if !rest.is_empty() {
            for (_, record) in &mut devices {
                (record.to_mut().history, rest) = postcard::take_from_bytes(rest).map_err(|_| InvalidPage)?;
            }
        }
        devices.into_iter().for_each(|(name, record)| self.devices.merge(name, record.into_owned()));
        watched.into_iter().for_each(|(name, state)| self.silence.merge(name, state));
        Ok(())
    }
}

impl TableScanPosition {
    fn next<'t, R: TableValue>(
        &mut self,
        table: &'t BoundedTable<R>,
        last_change: u64,
        may_begin: bool,
        change: impl Fn(&R) -> u64,
    ) -> Vec<(&'t str, &'t R)> {
        let since = self.since;
        let begin = (may_begin && since <= last_change).then_some((0, last_change + 1));
        let Some((first, next_since)) = self.resume.take().or(begin) else { return Vec::new() };
        let mut changed = table.entries_from(first).filter(|(_, entry)| change(&entry.record) >= since);
        let page =
            changed.by_ref().take(PAGE_RECORDS_MAX).map(|(_, entry)| (&*entry.name, &entry.record)).collect();
        match changed.next() {
            Some((slot, _)) => self.resume = Some((slot, next_since)),
            None => self.since = next_since,
        }
        page
    }
}
