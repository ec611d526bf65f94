//! The backup file: a preamble, then checksummed blocks. See `docs/reference/backup-format.md`.
//!
//! ```text
//! preamble  "QUORABAK", format version u32, CRC32C of those 12 bytes u32
//! block     length u32, CRC32C of the length u32, CRC32C of the body u32, body in postcard
//! ```
//!
//! Each body's checksum continues from that of the previous block, so a missing, repeated or
//! reordered block is detected too.

use super::error::BackupError;
use super::summary::{BackupCounts, BackupHeader, SettingsEntries, Summary};
use crate::api::SHARDS_MAX;
use crate::base::format;
use crate::base::time::WallTime;
use crate::shard::admin::record::Record;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Seek, SeekFrom, Write};

/// The format version that this build writes, and the newest that it reads.
pub const VERSION: u32 = 3;

const MAGIC: &[u8; 8] = b"QUORABAK";
const PREAMBLE_BYTES: usize = 16;
const BLOCK_HEADER_BYTES: usize = 12;
/// The largest body of a block: four times the largest MQTT packet, and twice the largest response that
/// `quorate backup` accepts from a node.
const BLOCK_BYTES_MAX: u32 = 1 << 30;
const BLOCK_TOO_LARGE: &str = "a block exceeds the limit of 1 GiB";

/// A block of the file. Except for the shard key, the blocks appear in the order of these variants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum BackupBlock {
    /// The first block.
    Header(BackupHeader),
    /// Users, access rules and other settings.
    Settings(SettingsEntries),
    /// Any number of blocks of records. All sessions and wills precede the other records.
    Records(Vec<Record>),
    /// The last block.
    End {
        /// The totals of the records.
        counts: BackupCounts,
        /// Human-readable warnings about data that is missing or may be stale.
        warnings: Vec<String>,
    },
    /// The number of topic levels in the source cluster's shard key. From format version 2 on, this block
    /// lies between the header and the settings.
    ShardKey(u8),
}

/// A position in a file being written, to which the writer can return.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriterCheckpoint {
    offset: u64,
    crc: u32,
    counts: BackupCounts,
}

/// Writes a backup.
pub(super) struct BackupWriter<W> {
    out: W,
    header: BackupHeader,
    settings: SettingsEntries,
    at: WriterCheckpoint,
}

impl<W: Write + Seek> BackupWriter<W> {
    /// Starts a backup at the beginning of `out`.
    pub(super) fn new(mut out: W, header: BackupHeader, settings: SettingsEntries) -> io::Result<Self> {
        let mut preamble = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        preamble.extend(crc32c::crc32c(&preamble).to_le_bytes());
        out.write_all(&preamble)?;
        let at = WriterCheckpoint { offset: PREAMBLE_BYTES as u64, ..WriterCheckpoint::default() };
        let mut writer = BackupWriter { out, header: header.clone(), settings: settings.clone(), at };
        let shard_key = BackupBlock::ShardKey(header.key_levels);
        writer.write(&BackupBlock::Header(header))?;
        writer.write(&shard_key)?;
        writer.write(&BackupBlock::Settings(settings))?;
        Ok(writer)
    }

    pub(super) fn write_records(&mut self, records: Vec<Record>) -> io::Result<()> {
        records.iter().for_each(|record| self.at.counts.add(record));
        if records.is_empty() { Ok(()) } else { self.write(&BackupBlock::Records(records)) }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.at.offset
    }

    pub(super) fn checkpoint(&self) -> WriterCheckpoint {
        self.at
    }

    /// Discards the records written since `checkpoint`.
    pub(super) fn rewind(&mut self, checkpoint: WriterCheckpoint) -> io::Result<()> {
        self.out.seek(SeekFrom::Start(checkpoint.offset))?;
        self.at = checkpoint;
        Ok(())
    }

    /// Ends the backup. The caller must truncate the file to [`Summary::bytes`].
    pub(super) fn finish(mut self, warnings: Vec<String>) -> io::Result<Summary> {
        let counts = self.at.counts;
        self.write(&BackupBlock::End { counts, warnings: warnings.clone() })?;
        self.out.flush()?;
        Ok(Summary { header: self.header, settings: self.settings, counts, warnings, bytes: self.at.offset })
    }

    fn write(&mut self, block: &BackupBlock) -> io::Result<()> {
        let mut bytes = vec![0; BLOCK_HEADER_BYTES];
        format::append(block, &mut bytes);
        let (header, body) = bytes.split_at_mut(BLOCK_HEADER_BYTES);
        let length = u32::try_from(body.len()).ok().filter(|length| *length <= BLOCK_BYTES_MAX);
        let length = length.ok_or_else(|| io::Error::other(BLOCK_TOO_LARGE))?.to_le_bytes();
        self.at.crc = crc32c::crc32c_append(self.at.crc, body);
        header.copy_from_slice(
            [length, crc32c::crc32c(&length).to_le_bytes(), self.at.crc.to_le_bytes()].as_flattened(),
        );
        self.at.offset += bytes.len() as u64;
        self.out.write_all(&bytes)
    }
}

/// Reads a backup block by block, and checks its checksums, order and totals.
pub struct BackupReader<R> {
    input: R,
    header: BackupHeader,
    settings: SettingsEntries,
    at: WriterCheckpoint,
    /// The offset of the block that was read last.
    block_offset: u64,
    is_past_sessions: bool,
    /// Set once the last block has been read.
    warnings: Option<Vec<String>>,
}

impl<R: Read> BackupReader<R> {
    /// Reads the beginning of a backup.
    ///
    /// # Errors
    /// If the input is not a backup, or is damaged or too new.
    pub fn new(mut input: R) -> Result<Self, BackupError> {
        let preamble = read_up_to(&mut input, PREAMBLE_BYTES as u64)?;
        if preamble.is_empty() || !preamble.iter().zip(MAGIC).all(|(byte, expected)| byte == expected) {
            return Err(BackupError::NotABackup);
        }
        let ([_, _, version, crc], []) = preamble.as_chunks::<4>() else {
            return Err(BackupError::Truncated);
        };
        let version = u32::from_le_bytes(*version);
        if u32::from_le_bytes(*crc) != crc32c::crc32c(&preamble[..12]) || version == 0 {
            return Err(BackupError::Damaged {
                offset: 0,
                why: "the format version's checksum does not match",
            });
        }
        if version > VERSION {
            return Err(BackupError::NewerFormat(version));
        }
        let mut reader = BackupReader {
            input,
            header: BackupHeader {
                id: 0,
                created_at: WallTime::default(),
                shards: 0,
                key_levels: 0,
                source: String::new(),
            },
            settings: Vec::new(),
            at: WriterCheckpoint { offset: PREAMBLE_BYTES as u64, ..WriterCheckpoint::default() },
            block_offset: 0,
            is_past_sessions: false,
            warnings: None,
        };
        let header = reader.read_block()?;
        let shard_key = if version == 1 { BackupBlock::ShardKey(0) } else { reader.read_block()? };
        match (header, shard_key, reader.read_block()?) {
            (
                BackupBlock::Header(header),
                BackupBlock::ShardKey(key_levels),
                BackupBlock::Settings(settings),
            ) if (1..=SHARDS_MAX).contains(&header.shards) => {
                Ok(BackupReader { header: BackupHeader { key_levels, ..header }, settings, ..reader })
            }
            _ => Err(reader.damaged("the header is invalid")),
        }
    }

    /// The identity and origin of the backup.
    pub(crate) fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// The users, access rules and other settings.
    pub fn settings(&self) -> &SettingsEntries {
        &self.settings
    }

    /// The number of bytes read so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.at.offset
    }

    /// Reads the next block of records. Returns `None` at the end of a complete backup.
    ///
    /// # Errors
    /// If the backup is truncated or damaged.
    pub(crate) fn next_records(&mut self) -> Result<Option<Vec<Record>>, BackupError> {
        if self.warnings.is_some() {
            return Ok(None);
        }
        match self.read_block()? {
            BackupBlock::Records(records) => {
                for record in &records {
                    if record.is_of_sessions() && self.is_past_sessions {
                        return Err(self.damaged("a session follows the messages"));
                    }
                    self.is_past_sessions |= !record.is_of_sessions();
                    self.at.counts.add(record);
                }
                Ok(Some(records))
            }
            BackupBlock::End { counts, .. } if counts != self.at.counts => {
                Err(self.damaged("the totals do not match"))
            }
            BackupBlock::End { .. } if !read_up_to(&mut self.input, 1)?.is_empty() => {
                Err(BackupError::Damaged { offset: self.at.offset, why: "data follows the last block" })
            }
            BackupBlock::End { warnings, .. } => {
                self.warnings = Some(warnings);
                Ok(None)
            }
            BackupBlock::Header(_) | BackupBlock::ShardKey(_) | BackupBlock::Settings(_) => {
                Err(self.damaged("a block is out of order"))
            }
        }
    }

    /// Summarizes the backup, after [`BackupReader::next_records`] has returned `None`.
    pub(super) fn into_summary(self) -> Summary {
        let warnings = self.warnings.expect("the backup was read to its end");
        Summary {
            header: self.header,
            settings: self.settings,
            counts: self.at.counts,
            warnings,
            bytes: self.at.offset,
        }
    }

    /// The error for an inconsistency in the block that was read last.
    pub(super) fn damaged(&self, why: &'static str) -> BackupError {
        BackupError::Damaged { offset: self.block_offset, why }
    }

    fn read_block(&mut self) -> Result<BackupBlock, BackupError> {
        self.block_offset = self.at.offset;
        let header = read_up_to(&mut self.input, BLOCK_HEADER_BYTES as u64)?;
        let ([length, length_crc, body_crc], []) = header.as_chunks::<4>() else {
            return Err(BackupError::Truncated);
        };
        if u32::from_le_bytes(*length_crc) != crc32c::crc32c(length) {
            return Err(self.damaged("the checksum of a block's length does not match"));
        }
        let length = u64::from(u32::from_le_bytes(*length));
        if length > BLOCK_BYTES_MAX.into() {
            return Err(self.damaged(BLOCK_TOO_LARGE));
        }
        let body = read_up_to(&mut self.input, length)?;
        if (body.len() as u64) < length {
            return Err(BackupError::Truncated);
        }
        self.at.crc = crc32c::crc32c_append(self.at.crc, &body);
        if self.at.crc != u32::from_le_bytes(*body_crc) {
            return Err(self.damaged("a block's checksum does not match"));
        }
        self.at.offset += BLOCK_HEADER_BYTES as u64 + length;
        format::exactly(&body).ok_or_else(|| self.damaged("a block cannot be decoded"))
    }
}

/// Reads `limit` bytes, or fewer at the end of the input. Allocates only for bytes that exist.
fn read_up_to(input: &mut impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(limit.min(1 << 20) as usize);
    input.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}
