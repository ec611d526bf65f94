//! WAL segment files: naming and header.

use super::data::DataDirId;
use super::error::WalError;
use super::header::{FileHeader, FileIdentity, FileKind};
use crate::base::ids::{Lsn, NodeId};
use crate::base::rng::mix;

/// The offset of the first frame. The header has its own sector, which appends never rewrite.
pub(super) const DATA_START: usize = 512;
/// The sector size. Segment lengths are multiples of it.
pub(super) const SECTOR: u64 = 512;

/// The metadata of a segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WalSegment {
    /// The file name.
    pub(super) name: String,
    /// The sequence number. Segments are numbered consecutively from 1, and numbers are never
    /// reused.
    pub(super) seq: u64,
    /// The LSN of the first record.
    pub(super) first: Lsn,
    /// Seeds the checksums of each frame, so that stale frames in a recycled file fail validation.
    pub(super) salt: u32,
    /// The file length in bytes.
    pub(super) bytes: u64,
}

impl WalSegment {
    /// Creates the metadata of segment number `seq` in the data directory with ID `data`. The
    /// segment starts at record `first`, and its file is `bytes` long.
    pub(super) fn new(data: DataDirId, seq: u64, first: Lsn, bytes: u64) -> WalSegment {
        let salt = u32::try_from(mix(data.0 ^ mix(seq)) >> 32).expect("the upper half of a u64 fits u32");
        WalSegment { name: name(seq), seq, first, salt, bytes }
    }

    pub(super) fn header(&self, identity: FileIdentity) -> FileHeader {
        FileHeader {
            kind: FileKind::Segment,
            identity,
            numbers: [self.seq, self.first.0, u64::from(self.salt)],
        }
    }

    /// Decodes the metadata of the segment `file`, of length `bytes`, from its first sector.
    pub(super) fn decode(
        node: NodeId,
        file: &str,
        first_sector: &[u8],
        bytes: u64,
    ) -> Result<(WalSegment, FileIdentity), WalError> {
        let damaged = |reason| WalError::Unreadable { file: file.into(), reason };
        let header = FileHeader::decode(FileKind::Segment, node, file, first_sector)?;
        let [seq, first, salt] = header.numbers;
        if Some(seq) != number(file) {
            return Err(damaged("the file name does not match the segment number in the header"));
        }
        let salt = u32::try_from(salt).map_err(|_| damaged("the salt in the header exceeds 32 bits"))?;
        if first == 0 {
            return Err(damaged("the header gives 0 as the first record number"));
        }
        if bytes < DATA_START as u64 {
            return Err(damaged("the file is shorter than one sector"));
        }
        Ok((WalSegment { name: file.into(), seq, first: Lsn(first), salt, bytes }, header.identity))
    }
}

/// The file name of segment number `seq`.
pub(super) fn name(seq: u64) -> String {
    format!("wal-{seq:016x}")
}

/// Parses the sequence number from a segment's file name. `None` for other names.
pub(super) fn number(name: &str) -> Option<u64> {
    parse_hex(name.strip_prefix("wal-")?)
}

/// Parses exactly sixteen lower-case hexadecimal digits.
pub(super) fn parse_hex(digits: &str) -> Option<u64> {
    let plain = digits.len() == 16 && digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    plain.then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}
