//! The send buffer of one connection. Bytes accumulate during an event-loop turn, go to the driver
//! at its end, and count against the buffer limit until they are written to the socket.

use crate::base::lazy_box::{LazyBox, StaticEmpty};
use bytes::{Bytes, BytesMut};

/// A payload of at least this size is sent as a shared slice instead of being copied after its
/// header.
pub(crate) const SHARE_PAYLOAD_BYTES: usize = 2_048;

/// The upper bound on the buffer capacity that is preallocated.
const CAPACITY_HINT_MAX: u32 = 64 * 1024;

/// The outgoing bytes of one connection.
#[derive(Debug, Default)]
pub(crate) struct SendBuffer {
    /// The segment being encoded: whole packets, or a header whose payload follows as a separate
    /// segment.
    buffer: BytesMut,
    /// Completed segments that precede `buffer`. Used only for shared payloads.
    segments: LazyBox<BufferSegments>,
    /// The number of bytes passed to the driver but not yet written to the socket.
    unsent: usize,
    /// The number of packets started since the last call of `take_packets`.
    packets: u32,
    /// The length of the previous segment, used as the capacity hint for the next.
    capacity_hint: u32,
}

#[derive(Debug, Default)]
struct BufferSegments {
    list: Vec<Bytes>,
    bytes: usize,
}

impl StaticEmpty for BufferSegments {
    const NOTHING: &'static Self = &BufferSegments { list: Vec::new(), bytes: 0 };
}

impl BufferSegments {
    fn push(&mut self, segment: Bytes) {
        self.bytes += segment.len();
        self.list.push(segment);
    }
}

impl SendBuffer {
    /// Counts a new packet and returns the buffer into which to encode it, or its header.
    pub(crate) fn packet(&mut self) -> &mut BytesMut {
        self.packets += 1;
        self.buffer()
    }

    /// Returns the number of packets started since the last call.
    pub(crate) fn take_packets(&mut self) -> u64 {
        std::mem::take(&mut self.packets).into()
    }

    fn buffer(&mut self) -> &mut BytesMut {
        if self.buffer.capacity() == 0 {
            self.buffer.reserve(self.capacity_hint as usize);
        }
        &mut self.buffer
    }

    /// Appends a payload after the header in `buffer`.
    pub(crate) fn payload(&mut self, payload: &Bytes) {
        if payload.len() < threshold!(SharedPayloadBytes, SHARE_PAYLOAD_BYTES) {
            self.buffer().extend_from_slice(payload);
            return;
        }
        let before = self.close_segment();
        before.into_iter().for_each(|segment| self.segments.push(segment));
        self.segments.push(payload.clone());
    }

    /// Returns the number of bytes not yet written to the socket, including those passed to the
    /// driver.
    pub(crate) fn bytes(&self) -> usize {
        self.unsent + self.segments.bytes + self.buffer.len()
    }

    /// Whether there are no buffered bytes to pass to the driver.
    pub(crate) fn is_clean(&self) -> bool {
        self.buffer.is_empty() && self.segments.list.is_empty()
    }

    /// Takes the buffered segments for the driver.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = Bytes> {
        let (BufferSegments { list, bytes }, last) = (self.segments.take(), self.close_segment());
        self.unsent += bytes + last.as_ref().map_or(0, Bytes::len);
        list.into_iter().chain(last)
    }

    /// Records that `bytes` were written to the socket.
    pub(crate) fn sent(&mut self, bytes: usize) {
        self.unsent = self.unsent.saturating_sub(bytes);
    }

    fn close_segment(&mut self) -> Option<Bytes> {
        if self.buffer.is_empty() {
            return None;
        }
        // Take the whole buffer instead of splitting it, so that an idle connection keeps no
        // allocation.
        let segment = std::mem::take(&mut self.buffer).freeze();
        self.capacity_hint =
            u32::try_from(segment.len()).map_or(CAPACITY_HINT_MAX, |len| len.min(CAPACITY_HINT_MAX));
        Some(segment)
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, SHARE_PAYLOAD_BYTES, SendBuffer};

    #[test]
    fn large_payloads_are_shared_and_everything_is_counted_until_it_is_sent() {
        let mut send_buffer = SendBuffer::default();
        send_buffer.packet().extend_from_slice(b"head");
        send_buffer.payload(&Bytes::from_static(b"small"));
        let large = Bytes::from(vec![7; SHARE_PAYLOAD_BYTES]);
        send_buffer.payload(&large);
        assert_eq!(send_buffer.bytes(), 9 + large.len());
        let segments: Vec<Bytes> = send_buffer.take().collect();
        assert_eq!(segments[0], Bytes::from_static(b"headsmall"));
        assert_eq!(segments[1].as_ptr(), large.as_ptr());
        assert!(send_buffer.is_clean());
        send_buffer.sent(9);
        assert_eq!(send_buffer.bytes(), large.len());
    }
}
