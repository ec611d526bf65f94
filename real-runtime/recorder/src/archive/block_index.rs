//! The blocks of a topic in the tables `blocks` and `parts`.
//!
//! The blocks do not overlap. Each names the last key of its predecessor, and the topic's extent names the last key of
//! all. So a reader notices a missing block.

use super::block;
use super::error::FileError;
use super::extent::Extent;
use super::readings::{Key, Reading, Readings};
use super::tables::{Tables, Topic, integers};
use rusqlite::{OptionalExtension as _, params_from_iter};

/// A block is stored in parts of this size, because larger rows leave more of each page empty.
const PART_BYTES: usize = 496;
/// The ID of a part is its block's number, followed by this many bits of its index.
pub(super) const PART_BITS: u32 = 20;

/// A row of the table `blocks`.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockHeader {
    pub(super) last: Key,
    /// The last key of the previous block.
    pub(super) after: Key,
    pub(super) first_ms: i64,
    /// The longest [`Reading::delay_ms`].
    pub(super) delay_ms: i64,
    pub(super) rows: i64,
    /// The size of the readings in memory.
    pub(super) bytes: i64,
    compressed_bytes: i64,
    number: i64,
}

impl BlockHeader {
    /// The space in the file, with the overhead of the parts, of the header and of partly filled pages.
    pub(super) fn stored_bytes(&self) -> u64 {
        (self.compressed_bytes + self.compressed_bytes / 14 + 80) as u64
    }

    fn columns(&self) -> [i64; 10] {
        let BlockHeader { last, after, first_ms, delay_ms, rows, bytes, compressed_bytes, number } = *self;
        [last.0, last.1, after.0, after.1, first_ms, delay_ms, rows, bytes, compressed_bytes, number]
    }

    /// The bounds of the IDs of its parts.
    fn part_ids(&self) -> [i64; 2] {
        [self.number << PART_BITS, (self.number + 1) << PART_BITS]
    }
}

impl Tables<'_> {
    /// The first block that has a key beyond `after`.
    pub(super) fn block_after(
        self,
        topic: Topic<'_>,
        extent: Extent,
        after: Key,
    ) -> Result<Option<BlockHeader>, FileError> {
        if after >= extent.sealed {
            return Ok(None);
        }
        let sql = "SELECT last_ms, last_id, after_ms, after_id, first_ms, delay_ms, rows, bytes, compressed_bytes, number,
                   checksum FROM blocks WHERE topic_id = ? AND (last_ms, last_id) > (?, ?)
                   ORDER BY last_ms, last_id LIMIT 1";
        let row =
            self.connection.prepare_cached(sql)?.query_row([topic.id, after.0, after.1], integers::<11>);
        let intact = row.optional()?.filter(|[columns @ .., checksum]| *checksum == topic.checksum(columns));
        let header = intact.map(
            |[
                last_ms,
                last_id,
                after_ms,
                after_id,
                first_ms,
                delay_ms,
                rows,
                bytes,
                compressed_bytes,
                number,
                _,
            ]| {
                let (last, after) = ((last_ms, last_id), (after_ms, after_id));
                BlockHeader { last, after, first_ms, delay_ms, rows, bytes, compressed_bytes, number }
            },
        );
        match header {
            Some(header) if header.after <= after && after < header.last => Ok(Some(header)),
            _ => Err(FileError::damaged("a block is missing")),
        }
    }

    pub(super) fn read_block(self, topic: Topic<'_>, header: &BlockHeader) -> Result<Readings, FileError> {
        let damaged = || FileError::damaged("a block does not match its checksum");
        let sql = "SELECT bytes FROM parts WHERE id >= ? AND id < ? ORDER BY id";
        let mut statement = self.connection.prepare_cached(sql)?;
        let mut parts = statement.query(header.part_ids())?;
        let mut bytes = Vec::with_capacity(header.compressed_bytes as usize);
        while (bytes.len() as i64) < header.compressed_bytes {
            bytes.extend_from_slice(
                parts.next()?.ok_or_else(damaged)?.get_ref(0)?.as_blob().map_err(|_| damaged())?,
            );
        }
        let (name, readings) = block::decode(&bytes).ok_or_else(damaged)?;
        let is_expected = name == topic.name
            && readings.len() as i64 == header.rows
            && readings.last_key() == Some(header.last);
        is_expected.then_some(readings).ok_or_else(damaged)
    }

    /// Stores `readings`, which are not empty, as the successor of the block that ends at `after`.
    pub(super) fn write_block(
        self,
        topic: Topic<'_>,
        after: Key,
        readings: &[Reading<'_>],
    ) -> Result<BlockHeader, FileError> {
        let encoded = block::encode(topic.name, readings)?;
        let mut last_part = self.connection.prepare_cached("SELECT coalesce(max(id), 0) FROM parts")?;
        let last_part: i64 = last_part.query_row([], |row| row.get(0))?;
        // A flipped bit in that ID would otherwise leave no numbers.
        if !(0..i64::MAX / 4).contains(&last_part) {
            return Err(FileError::damaged("a block has an impossible number"));
        }
        let header = BlockHeader {
            last: readings[readings.len() - 1].key,
            after,
            first_ms: readings[0].key.0,
            delay_ms: readings.iter().map(|reading| reading.delay_ms()).max().unwrap_or(0),
            rows: readings.len() as i64,
            bytes: readings.iter().map(|reading| reading.bytes() as i64).sum(),
            compressed_bytes: encoded.len() as i64,
            number: (last_part >> PART_BITS) + 1,
        };
        let mut insert = self.connection.prepare_cached("INSERT INTO parts VALUES (?, ?)")?;
        for (part, id) in encoded.chunks(PART_BYTES).zip(header.part_ids()[0]..) {
            insert.execute((id, part))?;
        }
        self.save_header(topic, &header)?;
        Ok(header)
    }

    pub(super) fn save_header(self, topic: Topic<'_>, header: &BlockHeader) -> rusqlite::Result<()> {
        let columns = header.columns();
        let values = [topic.id].into_iter().chain(columns).chain([topic.checksum(&columns)]);
        let sql = "INSERT OR REPLACE INTO blocks VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
        self.connection.prepare_cached(sql)?.execute(params_from_iter(values)).map(drop)
    }

    pub(super) fn delete_block(self, topic: Topic<'_>, header: &BlockHeader) -> rusqlite::Result<()> {
        self.connection
            .prepare_cached("DELETE FROM parts WHERE id >= ? AND id < ?")?
            .execute(header.part_ids())?;
        let sql = "DELETE FROM blocks WHERE topic_id = ? AND last_ms = ? AND last_id = ?";
        self.connection.prepare_cached(sql)?.execute([topic.id, header.last.0, header.last.1]).map(drop)
    }
}
