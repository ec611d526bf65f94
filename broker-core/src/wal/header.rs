//! The 64-byte header of every segment and snapshot: file type, format version and owner.
//!
//! Magic, version and checksum keep their offsets in all future formats, so that a file in a newer
//! format can be distinguished from a corrupt one.
//!
//! ```text
//!  0  magic            8 bytes
//!  8  version          u32, little-endian as all numbers
//! 12  CRC32C           u32, of these 64 bytes with this field zero
//! 16  data id          u64
//! 24  node             u32
//! 28  reserved         u32, zero
//! 32  three numbers    u64 each, by kind of file
//! 56  reserved         8 bytes, zero
//! ```

use super::data::DataDirId;
use super::error::WalError;
use crate::base::ids::NodeId;

/// The length of a header in bytes.
pub(super) const HEADER_BYTES: usize = 64;
/// The format version that this build writes, and the newest that it can read.
pub(super) const VERSION: u32 = 1;

/// The file type, which determines the meaning of the three `u64` fields at offset 32 of the
/// header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileKind {
    /// A segment file. The header's three numbers are the segment's sequence number, its first LSN
    /// and the seed of its frame checksums.
    Segment,
    /// A snapshot file. The header's three numbers are the last LSN covered, the chunk count and
    /// the total chunk bytes.
    Snapshot,
}

/// The data directory and node that a file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileIdentity {
    pub(super) data: DataDirId,
    pub(super) node: NodeId,
}

/// A decoded file header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) kind: FileKind,
    pub(super) identity: FileIdentity,
    pub(super) numbers: [u64; 3],
}

impl FileHeader {
    pub(super) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[0..8].copy_from_slice(magic(self.kind));
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.identity.data.0.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.identity.node.0.to_le_bytes());
        for (i, number) in self.numbers.iter().enumerate() {
            bytes[32 + 8 * i..40 + 8 * i].copy_from_slice(&number.to_le_bytes());
        }
        let crc = crc32c::crc32c(&bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the header of `file`, and checks that it has type `kind` and belongs to `node`.
    pub(super) fn decode(
        kind: FileKind,
        node: NodeId,
        file: &str,
        bytes: &[u8],
    ) -> Result<FileHeader, WalError> {
        let Some(bytes) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(WalError::Unreadable {
                file: file.into(),
                reason: "the file is shorter than its header",
            });
        };
        if bytes[0..8] != *magic(kind) {
            return Err(WalError::NotOurs { file: file.into() });
        }
        let mut zeroed = *bytes;
        zeroed[12..16].fill(0);
        if u32_at(bytes, 12) != crc32c::crc32c(&zeroed) {
            let reason = "the header checksum does not match";
            return Err(WalError::Unreadable { file: file.into(), reason });
        }
        let version = u32_at(bytes, 8);
        if version == 0 {
            return Err(WalError::Unreadable {
                file: file.into(),
                reason: "the header has the invalid format version 0",
            });
        }
        if version > VERSION {
            return Err(WalError::NewerFormat { file: file.into(), found: version, known: VERSION });
        }
        let found = NodeId(u32_at(bytes, 24));
        if found != node {
            return Err(WalError::OtherNode { file: file.into(), found, expected: node });
        }
        let identity = FileIdentity { data: DataDirId(u64_at(bytes, 16)), node };
        Ok(FileHeader { kind, identity, numbers: [32, 40, 48].map(|at| u64_at(bytes, at)) })
    }
}

/// Reads a little-endian `u32` at offset `at`.
///
/// # Panics
/// If `bytes` is too short.
pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

/// Reads a little-endian `u64` at offset `at`.
///
/// # Panics
/// If `bytes` is too short.
pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

fn magic(kind: FileKind) -> &'static [u8; 8] {
    match kind {
        FileKind::Segment => b"QUORAWAL",
        FileKind::Snapshot => b"QUORASNP",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(3);

    fn header() -> FileHeader {
        let identity = FileIdentity { data: DataDirId(0xfeed), node: NODE };
        FileHeader { kind: FileKind::Segment, identity, numbers: [1, 2, 3] }
    }

    #[test]
    fn header_round_trips() {
        assert_eq!(FileHeader::decode(FileKind::Segment, NODE, "f", &header().encode()), Ok(header()));
    }

    #[test]
    fn the_bytes_of_format_1_are_these() {
        let hex: String = header().encode().iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = [
            "51554f524157414c010000006b6c4b9fedfe0000000000000300000000000000",
            "0100000000000000020000000000000003000000000000000000000000000000",
        ];
        assert_eq!(hex, expected.concat());
    }

    #[test]
    fn every_bit_flip_is_detected() {
        for bit in 0..HEADER_BYTES * 8 {
            let mut bytes = header().encode();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let found = FileHeader::decode(FileKind::Segment, NODE, "f", &bytes);
            let expected = if bit < 64 {
                matches!(found, Err(WalError::NotOurs { .. }))
            } else {
                matches!(found, Err(WalError::Unreadable { .. }))
            };
            assert!(expected, "bit {bit}: {found:?}");
        }
    }

    #[test]
    fn newer_format_and_other_node_are_distinguished_from_corruption() {
        let mut bytes = header().encode();
        bytes[8] = 2;
        bytes[12..16].fill(0);
        let crc = crc32c::crc32c(&bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        let newer = FileHeader::decode(FileKind::Segment, NODE, "f", &bytes).unwrap_err();
        assert_eq!(newer, WalError::NewerFormat { file: "f".into(), found: 2, known: 1 });
        let other = FileHeader::decode(FileKind::Segment, NodeId(4), "f", &header().encode()).unwrap_err();
        assert_eq!(other, WalError::OtherNode { file: "f".into(), found: NODE, expected: NodeId(4) });
    }
}
