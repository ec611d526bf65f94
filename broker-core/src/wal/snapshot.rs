//! Snapshot files. Each is written under a temporary name, synced and then renamed.
//!
//! The header (see `header.rs`) is followed by the chunks: length u32, CRC32C u32 (seeded with the
//! chunk's index), data.

use super::data::Snapshot;
use super::disk::{Disk, DiskError, remove_durably};
use super::error::WalError;
use super::header::{FileHeader, FileIdentity, FileKind, HEADER_BYTES, u32_at};
use super::repair::repair;
use super::segment::parse_hex;
use crate::base::ids::{Lsn, NodeId};
use bytes::Bytes;

/// The file name of a snapshot while it is being written.
pub(super) const TEMPORARY: &str = "snapshot.tmp";
/// The bytes after which a step of whole chunks ends.
pub(super) const STEP_BYTES: usize = 1 << 20;
const CHUNK_HEADER_BYTES: usize = 8;

/// A snapshot that is being written incrementally, interleaved with appends.
#[derive(Debug)]
pub struct SnapshotJob {
    snapshot: Snapshot,
    /// Identifies this snapshot job. The job was abandoned if the WAL's current job number differs.
    number: u64,
    /// The index of the next chunk to encode.
    chunk: usize,
    /// The encoded bytes that did not fit into the last step.
    unwritten: Bytes,
    /// Bytes written so far.
    offset: u64,
}

impl SnapshotJob {
    /// Creates the temporary file, which must not exist.
    pub(super) fn begin<D: Disk>(
        disk: &mut D,
        identity: FileIdentity,
        snapshot: Snapshot,
        number: u64,
    ) -> Result<SnapshotJob, DiskError> {
        disk.create(TEMPORARY, 0)?;
        let bytes = snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum();
        let numbers = [snapshot.upto.0, snapshot.chunks.len() as u64, bytes];
        let header = FileHeader { kind: FileKind::Snapshot, identity, numbers }.encode();
        disk.write_at(TEMPORARY, 0, &header)?;
        Ok(SnapshotJob { snapshot, number, chunk: 0, unwritten: Bytes::new(), offset: HEADER_BYTES as u64 })
    }

    /// Writes and syncs the next chunks, until they reach `bytes_min`. Their bytes beyond `bytes_max` are left
    /// for the next step. Returns true when all chunks are written.
    pub(super) fn step<D: Disk>(
        &mut self,
        disk: &mut D,
        bytes_min: usize,
        bytes_max: usize,
    ) -> Result<bool, DiskError> {
        if self.unwritten.len() < bytes_min {
            self.encode_chunks(bytes_min);
        }
        let step = self.unwritten.split_to(self.unwritten.len().min(bytes_max));
        if !step.is_empty() {
            disk.write_at(TEMPORARY, self.offset, &step)?;
            self.offset += step.len() as u64;
        }
        disk.sync(TEMPORARY)?;
        Ok(self.chunk == self.snapshot.chunks.len() && self.unwritten.is_empty())
    }

    fn encode_chunks(&mut self, bytes_min: usize) {
        let mut step = self.unwritten.to_vec();
        while step.len() < bytes_min {
            let Some(chunk) = self.snapshot.chunks.get_mut(self.chunk) else { break };
            // Free each chunk as it is written. Freeing them all at the end would cause a long
            // pause.
            let chunk = std::mem::take(chunk);
            let len = u32::try_from(chunk.len()).expect("a chunk is smaller than 4 GiB");
            step.extend_from_slice(&len.to_le_bytes());
            step.extend_from_slice(&chunk_crc(self.chunk, &chunk).to_le_bytes());
            step.extend_from_slice(&chunk);
            self.chunk += 1;
        }
        self.unwritten = step.into();
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// The current length of the file.
    pub(super) fn bytes(&self) -> u64 {
        self.offset
    }

    /// The last record that the snapshot covers.
    pub fn upto(&self) -> Lsn {
        self.snapshot.upto
    }
}

/// The length of the file that holds `snapshot`.
pub(super) fn file_bytes(snapshot: &Snapshot) -> u64 {
    let chunks = snapshot.chunks.iter().map(|chunk| CHUNK_HEADER_BYTES + chunk.len());
    (HEADER_BYTES + chunks.sum::<usize>()) as u64
}

/// Removes the temporary file of an unfinished snapshot, if there is one.
pub(super) fn discard<D: Disk>(disk: &mut D) -> Result<(), DiskError> {
    if disk.list()?.iter().any(|name| name == TEMPORARY) {
        remove_durably(disk, TEMPORARY)?;
    }
    Ok(())
}

/// The file name of the snapshot that covers records up to `upto`.
pub(super) fn name(upto: Lsn) -> String {
    format!("snapshot-{:016x}", upto.0)
}

/// Parses the last covered LSN from a snapshot's file name. `None` for other names.
pub(super) fn upto(name: &str) -> Option<Lsn> {
    parse_hex(name.strip_prefix("snapshot-")?).map(Lsn)
}

/// Decodes and validates the snapshot `file`.
pub(super) fn decode(node: NodeId, file: &str, bytes: &Bytes) -> Result<(Snapshot, FileIdentity), WalError> {
    let header = FileHeader::decode(FileKind::Snapshot, node, file, bytes)?;
    let [upto, count, total] = header.numbers;
    let damaged = |reason| Err(WalError::Unreadable { file: file.into(), reason });
    if Some(Lsn(upto)) != self::upto(file) {
        return damaged("the file name does not match the record number in the header");
    }
    let mut chunks: Vec<Bytes> = Vec::new();
    let mut at = HEADER_BYTES;
    while at < bytes.len() {
        if bytes.len() - at < CHUNK_HEADER_BYTES {
            return damaged("the file is truncated within a chunk");
        }
        let (len, crc) = (u32_at(bytes, at) as usize, u32_at(bytes, at + 4));
        at += CHUNK_HEADER_BYTES;
        if bytes.len() - at < len {
            return damaged("the file is truncated within a chunk");
        }
        let chunk = bytes.slice(at..at + len);
        if crc != chunk_crc(chunks.len(), &chunk) {
            return damaged("a chunk checksum does not match");
        }
        at += len;
        chunks.push(chunk);
    }
    if count != chunks.len() as u64 || total != chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>() {
        return damaged("the chunk count or total size does not match the header");
    }
    Ok((Snapshot { upto: Lsn(upto), chunks }, header.identity))
}

/// Whether `stored` is the header of the snapshot up to `upto`, in a file of length `file_bytes`.
pub(super) fn has_header(stored: &[u8], identity: FileIdentity, upto: Lsn, file_bytes: u64) -> bool {
    FileHeader::decode(FileKind::Snapshot, identity.node, &name(upto), stored).is_ok_and(|header| {
        let [stored_upto, count, total] = header.numbers;
        let expected_bytes = (HEADER_BYTES as u64) + count * CHUNK_HEADER_BYTES as u64 + total;
        (header.identity, stored_upto, expected_bytes) == (identity, upto.0, file_bytes)
    })
}

/// The size that the chunk at the start of `bytes` claims, with its header.
pub(super) fn first_chunk_bytes(bytes: &[u8]) -> Option<usize> {
    Some(CHUNK_HEADER_BYTES.saturating_add(u32_at(bytes.get(..CHUNK_HEADER_BYTES)?, 0) as usize))
}

/// The number and the total size of the intact chunks at the start of `bytes`, which begins with the chunk
/// at index `first`.
pub(super) fn intact_chunks(bytes: &[u8], first: u64) -> (u64, usize) {
    let (mut count, mut rest) = (0, bytes);
    while let Some((chunk, after)) = first_chunk_bytes(rest).and_then(|len| rest.split_at_checked(len))
        && u32_at(chunk, 4) == chunk_crc((first + count) as usize, &chunk[CHUNK_HEADER_BYTES..])
    {
        (count, rest) = (count + 1, after);
    }
    (count, bytes.len() - rest.len())
}

/// Corrects single damaged bytes in the chunks of the snapshot file `bytes`, and returns the number
/// of corrected chunks.
pub(super) fn repair_chunks(bytes: &mut [u8]) -> usize {
    let (mut rest, mut corrected) = (bytes.get_mut(HEADER_BYTES..).unwrap_or_default(), 0);
    for position in 0.. {
        let Some((header, after)) = rest.split_at_mut_checked(CHUNK_HEADER_BYTES) else { break };
        let stored = u32_at(header, 4);
        if let Some(len) = corrected_length(position, u32_at(header, 0), stored, after) {
            header[..4].copy_from_slice(&len.to_le_bytes());
            corrected += 1;
        }
        let Some((chunk, after)) = after.split_at_mut_checked(u32_at(header, 0) as usize) else { break };
        if chunk_crc(position, chunk) != stored && repair(chunk, chunk_seed(position, chunk.len()), stored) {
            header[4..].copy_from_slice(&chunk_crc(position, chunk).to_le_bytes());
            corrected += 1;
        }
        rest = after;
    }
    corrected
}

/// The true length of the chunk at the start of `data`, if one byte of the stored length `len` is damaged.
fn corrected_length(position: usize, len: u32, crc: u32, data: &[u8]) -> Option<u32> {
    let matches =
        |len: &u32| data.get(..*len as usize).is_some_and(|chunk| chunk_crc(position, chunk) == crc);
    if matches(&len) {
        return None;
    }
    (0..4).flat_map(|byte| (1..=0xff).map(move |error: u32| len ^ (error << (8 * byte)))).find(matches)
}

fn chunk_crc(position: usize, chunk: &[u8]) -> u32 {
    crc32c::crc32c_append(chunk_seed(position, chunk.len()), chunk)
}

fn chunk_seed(position: usize, len: usize) -> u32 {
    let position = u32::try_from(position).expect("the chunk count fits u32");
    // The checksum also covers the length, so that a chunk of zeros does not have the same checksum
    // as a shorter chunk of zeros.
    crc32c::crc32c_append(position, &(len as u64).to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::{HEADER_BYTES, chunk_crc, repair_chunks};

    #[test]
    fn every_damaged_byte_after_the_header_is_corrected() {
        let mut original = vec![0; HEADER_BYTES];
        for (position, chunk) in [vec![7; 300], Vec::new(), vec![0; 20]].iter().enumerate() {
            original.extend(u32::try_from(chunk.len()).unwrap().to_le_bytes());
            original.extend(chunk_crc(position, chunk).to_le_bytes());
            original.extend(chunk);
        }
        for offset in HEADER_BYTES..original.len() {
            for error in [0x01, 0x5a, 0xff] {
                let mut bytes = original.clone();
                bytes[offset] ^= error;
                assert!(repair_chunks(&mut bytes) == 1 && bytes == original, "byte {offset}, error {error}");
            }
        }
    }
}
