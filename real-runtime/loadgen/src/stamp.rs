//! The header of each benchmark payload. It identifies the message and holds its scheduled send
//! time.

use bytes::{BufMut as _, Bytes, BytesMut};

/// The size of the header, and thus the minimum payload size, in bytes.
pub(crate) const STAMP_BYTES: usize = 20;

/// The sequence number that marks a probe message, which only checks that subscribers are
/// reachable.
const PROBE_SEQUENCE: u64 = u64::MAX;

/// The header of a payload. Publisher indexes and sequence numbers start at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PayloadHeader {
    pub publisher: u32,
    pub sequence: u64,
    /// The scheduled send time, in nanoseconds since the start of the run.
    pub due: u64,
}

impl PayloadHeader {
    /// The header of a probe message, which is not counted in the results.
    pub(crate) fn probe(publisher: u32) -> Self {
        PayloadHeader { publisher, sequence: PROBE_SEQUENCE, due: 0 }
    }

    pub(crate) fn is_probe(self) -> bool {
        self.sequence == PROBE_SEQUENCE
    }

    /// Builds a payload of `size` bytes that starts with this header.
    pub fn payload(self, size: usize) -> Bytes {
        let mut payload = BytesMut::with_capacity(size);
        payload.put_u32(self.publisher);
        payload.put_u64(self.sequence);
        payload.put_u64(self.due);
        payload.resize(size.max(STAMP_BYTES), b'x');
        payload.freeze()
    }

    /// Parses the header of `payload`. Returns `None` if the payload is too short.
    pub fn of(payload: &[u8]) -> Option<Self> {
        let (publisher, rest) = payload.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (due, _) = rest.split_first_chunk()?;
        Some(PayloadHeader {
            publisher: u32::from_be_bytes(*publisher),
            sequence: u64::from_be_bytes(*sequence),
            due: u64::from_be_bytes(*due),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{PayloadHeader, STAMP_BYTES};

    #[test]
    fn stamp_round_trips_at_any_payload_size() {
        let stamp = PayloadHeader { publisher: 7, sequence: 1 << 40, due: 123_456_789_012 };
        for size in [STAMP_BYTES, 64, 1_000_000] {
            let payload = stamp.payload(size);
            assert_eq!((payload.len(), PayloadHeader::of(&payload)), (size, Some(stamp)));
        }
        assert_eq!(PayloadHeader::of(&[0; STAMP_BYTES - 1]), None);
        assert!(PayloadHeader::probe(1).is_probe() && !stamp.is_probe());
    }
}
