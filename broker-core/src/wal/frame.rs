//! The on-disk framing of records, and the scanning of a segment's frames.
//!
//! ```text
//!  0  CRC32C of bytes 4..24   u32, seeded with the segment's salt
//!  4  CRC32C of the body      u32, seeded with the segment's salt
//!  8  length of the body      u32
//! 12  distance                u32: records up to (lsn - distance) were durable before this write
//! 16  lsn                     u64
//! 24  body, then zeros up to a multiple of 8
//! ```
//! A frame with distance 0 is an *attestation*: it holds no record and only states that all records
//! up to its LSN are durable. The header has its own checksum, so a frame with a torn body still
//! yields its length and the LSN that was durable when it was written.

use super::data::WalRecord;
use super::header::{u32_at, u64_at};
use super::repair::repair;
use crate::base::ids::Lsn;
use bytes::Bytes;
use std::ops::Range;

const HEADER_BYTES: usize = 24;
const ALIGN: usize = 8;

/// The on-disk size of a record with a body of `body` bytes.
pub(super) const fn frame_bytes(body: usize) -> usize {
    (HEADER_BYTES + body).next_multiple_of(ALIGN)
}

/// The on-disk size of an attestation: a frame without a record that marks earlier records as
/// synced.
pub(super) const ATTEST_BYTES: usize = frame_bytes(0);

/// Appends a record frame to `out`. The frame also states that all records up to `durable` are on
/// disk.
///
/// # Panics
/// If `durable` is not below `lsn`, or the body is longer than 2^32 - 1 bytes.
pub(super) fn put_record(out: &mut Vec<u8>, salt: u32, lsn: Lsn, durable: Lsn, body: &[u8]) {
    assert!(durable < lsn, "record {lsn} is not written yet, but counted as durable");
    // `distance` is exact unless 2^32 or more records are unsynced. In that case it saturates, and
    // the frame overstates the durable LSN.
    let distance = u32::try_from(lsn.0 - durable.0).unwrap_or(u32::MAX);
    put(out, salt, lsn, distance, body);
}

/// Appends an attestation frame, which states that all records up to `durable` are on disk.
pub(super) fn put_attest(out: &mut Vec<u8>, salt: u32, durable: Lsn) {
    put(out, salt, durable, 0, &[]);
}

/// The records of a segment up to the first invalid frame.
#[derive(Debug)]
pub(super) struct SegmentScan {
    /// Each record with its byte offset.
    pub(super) records: Vec<(usize, WalRecord)>,
    /// The offset at which the scan stopped: the end of the last valid frame.
    pub(super) end: usize,
    /// The LSN after the last valid record, which a frame at offset `end` would have had.
    pub(super) next: Lsn,
    /// The highest LSN that any scanned frame reports as already synced.
    pub(super) durable: Lsn,
}

/// Scans the segment `bytes` from offset `start`, where record `first` is expected. Stops before
/// record `stop` or at the first invalid frame.
pub(super) fn scan(bytes: &Bytes, start: usize, salt: u32, first: Lsn, stop: Option<Lsn>) -> SegmentScan {
    let mut scan = SegmentScan { records: Vec::new(), end: start, next: first, durable: Lsn(0) };
    while stop != Some(scan.next) {
        let Some(header) = FrameHeader::read(bytes, scan.end, salt) else { break };
        if header.distance == 0 {
            if header.lsn.next() != scan.next {
                break;
            }
        } else {
            if header.lsn != scan.next || !header.body_is_intact(bytes, salt) {
                break;
            }
            scan.records.push((scan.end, WalRecord { lsn: header.lsn, body: bytes.slice(header.body()) }));
            scan.next = scan.next.next();
        }
        scan.durable = scan.durable.max(header.durable());
        scan.end = header.end();
    }
    scan
}

/// The size of the frame at the start of `bytes`, if its header is intact. The frame may end after `bytes`.
pub(super) fn first_frame_bytes(bytes: &[u8], salt: u32) -> Option<usize> {
    let header = bytes.get(..HEADER_BYTES)?;
    let is_intact = u32_at(header, 0) == crc32c::crc32c_append(salt, &header[4..]);
    is_intact.then(|| frame_bytes(u32_at(header, 8) as usize))
}

/// The result of searching for intact frame headers after an invalid frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TailScan {
    /// The highest LSN that any intact frame header reports as already synced.
    pub(super) durable: Lsn,
    /// The end offset of the last frame with an intact header.
    pub(super) end: usize,
}

/// Searches for intact frame headers at and after offset `from`, where record `next` was expected
/// but the frame is invalid.
pub(super) fn beyond(bytes: &[u8], from: usize, salt: u32, next: Lsn) -> TailScan {
    let mut found = TailScan { durable: Lsn(0), end: from };
    // The segment's size bounds the LSNs that can follow `from`. Checking the LSN first avoids
    // almost all checksum computations.
    let highest = next.0.saturating_add((bytes.len() / HEADER_BYTES) as u64);
    let numbers = next.0.saturating_sub(1).max(1)..=highest;
    let mut at = from;
    while at + HEADER_BYTES <= bytes.len() {
        let candidate = numbers.contains(&u64_at(bytes, at + 16));
        match candidate.then(|| FrameHeader::read(bytes, at, salt)).flatten() {
            Some(header) => {
                found.durable = found.durable.max(header.durable());
                found.end = header.end();
                at = header.end();
            }
            None => at += ALIGN,
        }
    }
    found
}

/// The records of a segment that may be damaged.
#[derive(Debug, Default)]
pub(super) struct SalvagedRecords {
    /// The intact and the corrected records, in the order of their offsets.
    pub(super) records: Vec<WalRecord>,
    /// The records in which a damaged byte was corrected.
    pub(super) corrected: Vec<Lsn>,
    /// The highest LSN that any frame reports as already synced.
    pub(super) durable: Lsn,
}

/// Scans the whole segment `bytes` from offset `start`, where record `first` is expected. Corrects
/// single damaged bytes, and skips frames with wider damage.
pub(super) fn salvage(mut bytes: Vec<u8>, start: usize, salt: u32, first: Lsn) -> SalvagedRecords {
    let (mut found, mut bodies) = (SalvagedRecords::default(), Vec::new());
    let numbers =
        first.0.saturating_sub(1).max(1)..=first.0.saturating_add((bytes.len() / HEADER_BYTES) as u64);
    let (mut at, mut is_frame_expected) = (start, true);
    while at + HEADER_BYTES <= bytes.len() {
        let read = |bytes: &[u8]| {
            numbers.contains(&u64_at(bytes, at + 16)).then(|| FrameHeader::read(bytes, at, salt)).flatten()
        };
        let (mut header, mut is_corrected) = (read(&bytes), false);
        if header.is_none() && is_frame_expected {
            let stored = u32_at(&bytes, at);
            let (crc, fields) = bytes[at..at + HEADER_BYTES].split_at_mut(4);
            if repair(fields, salt, stored) {
                crc.copy_from_slice(&crc32c::crc32c_append(salt, fields).to_le_bytes());
                (header, is_corrected) = (read(&bytes), true);
            }
        }
        is_frame_expected = header.is_some();
        let Some(header) = header else {
            at += ALIGN;
            continue;
        };
        found.durable = found.durable.max(header.durable());
        let is_intact = header.body_is_intact(&bytes, salt);
        if header.distance > 0 && (is_intact || repair(&mut bytes[header.body()], salt, header.body_crc)) {
            found.corrected.extend((is_corrected || !is_intact).then_some(header.lsn));
            bodies.push((header.lsn, header.body()));
        }
        at = header.end();
    }
    let bytes = Bytes::from(bytes);
    found.records =
        bodies.into_iter().map(|(lsn, body)| WalRecord { lsn, body: bytes.slice(body) }).collect();
    found
}

fn put(out: &mut Vec<u8>, salt: u32, lsn: Lsn, distance: u32, body: &[u8]) {
    let mut header = [0; HEADER_BYTES];
    let body_bytes = u32::try_from(body.len()).expect("a record is smaller than 4 GiB");
    header[4..8].copy_from_slice(&crc32c::crc32c_append(salt, body).to_le_bytes());
    header[8..12].copy_from_slice(&body_bytes.to_le_bytes());
    header[12..16].copy_from_slice(&distance.to_le_bytes());
    header[16..24].copy_from_slice(&lsn.0.to_le_bytes());
    let crc = crc32c::crc32c_append(salt, &header[4..]);
    header[0..4].copy_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&header);
    out.extend_from_slice(body);
    out.resize(out.len().next_multiple_of(ALIGN), 0);
}

struct FrameHeader {
    at: usize,
    body_crc: u32,
    body_bytes: usize,
    distance: u32,
    lsn: Lsn,
}

impl FrameHeader {
    /// Parses the header at offset `at`, if it is intact and its frame ends within `bytes`.
    fn read(bytes: &[u8], at: usize, salt: u32) -> Option<FrameHeader> {
        let header = bytes.get(at..at + HEADER_BYTES)?;
        if u32_at(header, 0) != crc32c::crc32c_append(salt, &header[4..]) {
            return None;
        }
        let (distance, lsn) = (u32_at(header, 12), Lsn(u64_at(header, 16)));
        let body_bytes = usize::try_from(u32_at(header, 8)).ok()?;
        let fits = frame_bytes(body_bytes) <= bytes.len() - at;
        let sound = u64::from(distance) <= lsn.0 && lsn.0 < u64::MAX;
        (fits && sound).then_some(FrameHeader { at, body_crc: u32_at(header, 4), body_bytes, distance, lsn })
    }

    fn body(&self) -> Range<usize> {
        self.at + HEADER_BYTES..self.at + HEADER_BYTES + self.body_bytes
    }

    fn body_is_intact(&self, bytes: &[u8], salt: u32) -> bool {
        self.body_crc == crc32c::crc32c_append(salt, &bytes[self.body()])
    }

    fn end(&self) -> usize {
        self.at + frame_bytes(self.body_bytes)
    }

    fn durable(&self) -> Lsn {
        Lsn(self.lsn.0 - u64::from(self.distance))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: u32 = 0x5a17;

    /// Frames of records 1 to 3, followed by an attestation of all three. Record 3 states that
    /// record 1 is durable.
    fn frames() -> Vec<u8> {
        let mut bytes = Vec::new();
        put_record(&mut bytes, SALT, Lsn(1), Lsn(0), b"one");
        put_record(&mut bytes, SALT, Lsn(2), Lsn(0), b"");
        put_record(&mut bytes, SALT, Lsn(3), Lsn(1), b"three and more");
        put_attest(&mut bytes, SALT, Lsn(3));
        bytes.resize(512, 0);
        bytes
    }

    fn read(bytes: &[u8]) -> SegmentScan {
        scan(&Bytes::copy_from_slice(bytes), 0, SALT, Lsn(1), None)
    }

    #[test]
    fn scan_returns_records_up_to_first_invalid_frame() {
        let scan = read(&frames());
        let bodies: Vec<&[u8]> = scan.records.iter().map(|(_, record)| &record.body[..]).collect();
        assert_eq!(bodies, [&b"one"[..], b"", b"three and more"]);
        assert_eq!((scan.next, scan.durable, scan.end), (Lsn(4), Lsn(3), 32 + 24 + 40 + 24));
    }

    #[test]
    fn scan_rejects_frames_with_wrong_salt_or_lsn() {
        let bytes = Bytes::from(frames());
        assert_eq!(scan(&bytes, 0, SALT + 1, Lsn(1), None).next, Lsn(1));
        assert_eq!(scan(&bytes, 0, SALT, Lsn(2), None).next, Lsn(2));
        assert_eq!(
            scan(&bytes, 0, SALT, Lsn(1), Some(Lsn(3))).next,
            Lsn(3),
            "a scan stops at the given limit"
        );
    }

    #[test]
    fn every_flipped_bit_of_a_frame_ends_the_log_before_it() {
        for bit in 0..27 * 8 {
            let mut bytes = frames();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!((read(&bytes).next, read(&bytes).end), (Lsn(1), 0), "bit {bit}");
        }
    }

    #[test]
    fn durable_lsn_is_found_after_corrupt_frame() {
        let mut bytes = frames();
        bytes[3] ^= 1;
        assert_eq!(beyond(&bytes, 0, SALT, Lsn(1)), TailScan { durable: Lsn(3), end: 120 });
        bytes[32 + 24 + 40] ^= 1;
        assert_eq!(beyond(&bytes, 0, SALT, Lsn(1)), TailScan { durable: Lsn(1), end: 96 });
        bytes[32 + 24 + 30] ^= 1;
        assert_eq!(beyond(&bytes, 0, SALT, Lsn(1)).durable, Lsn(1), "even if its body is torn");
        assert_eq!(beyond(&bytes, 0, SALT + 1, Lsn(1)), TailScan { durable: Lsn(0), end: 0 });
    }

    #[test]
    fn format_1_encoding_is_stable() {
        let mut bytes = Vec::new();
        put_record(&mut bytes, SALT, Lsn(0x0102), Lsn(0x0100), b"body");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "d84ae3973c51a21604000000020000000201000000000000626f647900000000");
    }
}
