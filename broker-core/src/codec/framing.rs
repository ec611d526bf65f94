//! Splits a byte stream into frames. This is the only part of the codec that handles partial
//! packets.
//!
//! The fixed header is validated as soon as it arrives, so an oversized packet or a peer that does
//! not speak MQTT is rejected before its body is buffered. \[MQTT-2.1\]

use super::encode::packet_bytes;
use super::error::DecodeError;
use super::packet::PacketType;
use super::read::{VARINT_MAX, varint};
use super::reason::ReasonCode;
use crate::base::lazy_box::LazyBox;
use bytes::{Buf, Bytes, BytesMut};

/// The largest packet that MQTT allows, in bytes: a five-byte fixed header plus the longest body.
pub const PACKET_BYTES_MAX: u32 = 5 + VARINT_MAX;

/// The type, flags and undecoded body of one control packet. Reserved flags have been validated,
/// unless `Framer::ignore_flags` was called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub(super) packet_type: PacketType,
    pub(super) flags: u8,
    pub(super) body: Bytes,
}

impl Frame {
    /// Parses `bytes` as exactly one frame.
    ///
    /// # Errors
    /// If the fixed header is malformed, or its remaining length does not match the length of
    /// `bytes`.
    pub fn whole(bytes: &Bytes) -> Result<Self, DecodeError> {
        let header = FixedHeader::parse(bytes, PACKET_BYTES_MAX, false)?
            .ok_or(DecodeError::malformed("fixed header", "is truncated"))?;
        if header.frame_bytes() != bytes.len() {
            return Err(DecodeError::malformed("remaining length", "does not match the size of the packet"));
        }
        Ok(header.frame(bytes.clone()))
    }

    /// The packet's type.
    pub fn packet_type(&self) -> PacketType {
        self.packet_type
    }

    /// The bytes after the fixed header.
    pub(crate) fn body(&self) -> &[u8] {
        &self.body
    }

    /// The size of the packet, including the fixed header (whose length encoding is always
    /// minimal).
    pub fn packet_bytes(&self) -> usize {
        packet_bytes(self.body.len())
    }
}

/// Splits a byte stream into frames.
///
/// A frame contained in one chunk is returned as a slice of that chunk. For a frame that spans
/// chunks, the buffer grows only as bytes arrive, so a large declared length alone causes no
/// allocation.
#[derive(Clone, Debug)]
pub struct Framer {
    packet_bytes_max: u32,
    /// Skip validating the flags of packets other than PUBLISH.
    ignores_flags: bool,
    /// The buffered start of a frame that spans chunks.
    partial: LazyBox<Vec<u8>>,
    /// Received bytes that have not been parsed yet.
    chunk: Bytes,
}

impl Framer {
    /// A framer that refuses packets of more than `packet_bytes_max` bytes, fixed header included,
    /// with 0x95.
    pub fn new(packet_bytes_max: u32) -> Self {
        Framer { packet_bytes_max, ignores_flags: false, partial: LazyBox::default(), chunk: Bytes::new() }
    }

    /// Stops validating the flags of packets other than PUBLISH. Needed for MQTT 3.1, where a
    /// client may set DUP on a retransmitted SUBSCRIBE.
    pub fn ignore_flags(&mut self) {
        self.ignores_flags = true;
    }

    /// Raises the maximum packet size to at least `packet_bytes_max`.
    pub(crate) fn raise_limit(&mut self, packet_bytes_max: u32) {
        self.packet_bytes_max = self.packet_bytes_max.max(packet_bytes_max);
    }

    /// The declared size of the next packet, if it exceeds the maximum.
    pub(crate) fn oversized_packet_bytes(&self) -> Option<usize> {
        let bytes: &[u8] = if self.partial.is_empty() { &self.chunk } else { &self.partial };
        let header = FixedHeader::parse(bytes, PACKET_BYTES_MAX, self.ignores_flags).ok()??;
        Some(header.frame_bytes()).filter(|bytes| *bytes > self.packet_bytes_max as usize)
    }

    /// Appends `chunk` to the stream. This avoids a copy if [`Framer::next_frame`] has returned
    /// `None` since the previous push.
    pub fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
            return;
        }
        // A uniquely owned buffer grows in place, so pushing single bytes does not copy the whole
        // buffer each time.
        let mut joined = BytesMut::from(std::mem::take(&mut self.chunk));
        joined.extend_from_slice(&chunk);
        self.chunk = joined.freeze();
    }

    /// Removes the start of a frame that has not arrived completely. Afterwards the stream ends at a
    /// frame boundary.
    pub(crate) fn take_incomplete(&mut self) -> Bytes {
        if !self.partial.is_empty() {
            let mut joined = self.partial.take();
            joined.extend_from_slice(&self.chunk);
            self.chunk = joined.into();
        }
        let mut boundary = 0;
        while let Ok(Some(header)) = self.header(&self.chunk[boundary..])
            && boundary + header.frame_bytes() <= self.chunk.len()
        {
            boundary += header.frame_bytes();
        }
        self.chunk.split_off(boundary)
    }

    /// Returns the next frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// If the fixed header is malformed (0x81) or the packet is too large (0x95). The stream cannot
    /// recover: every further call returns the same error.
    #[inline]
    pub fn next_frame(&mut self) -> Result<Option<Frame>, DecodeError> {
        if !self.partial.is_empty() {
            return self.finish_partial_frame();
        }
        match self.header(&self.chunk)? {
            Some(header) if header.frame_bytes() <= self.chunk.len() => {
                Ok(Some(header.frame(self.chunk.split_to(header.frame_bytes()))))
            }
            None if self.chunk.is_empty() => {
                // Even an empty slice would keep the read buffer alive.
                self.chunk = Bytes::new();
                Ok(None)
            }
            _ => {
                self.partial = LazyBox::new(std::mem::take(&mut self.chunk).to_vec());
                Ok(None)
            }
        }
    }

    /// The number of buffered bytes that have not been returned as a frame.
    pub fn held_bytes(&self) -> usize {
        self.partial.len() + self.chunk.len()
    }

    /// The capacity allocated for a partial frame: at most twice the bytes received of that frame.
    pub fn reserved_bytes(&self) -> usize {
        self.partial.capacity()
    }

    fn header(&self, bytes: &[u8]) -> Result<Option<FixedHeader>, DecodeError> {
        FixedHeader::parse(bytes, self.packet_bytes_max, self.ignores_flags)
    }

    #[inline(never)]
    fn finish_partial_frame(&mut self) -> Result<Option<Frame>, DecodeError> {
        loop {
            let header = self.header(&self.partial)?;
            // While the fixed header is incomplete, take one byte at a time.
            let needed = header.as_ref().map_or(1, |header| header.frame_bytes() - self.partial.len());
            match header {
                Some(header) if needed == 0 => {
                    return Ok(Some(header.frame(self.partial.take().into())));
                }
                _ if self.chunk.is_empty() => return Ok(None),
                _ => self.take(needed),
            }
        }
    }

    /// Moves up to `needed` bytes from the current chunk to the partial frame.
    fn take(&mut self, needed: usize) {
        let taken = needed.min(self.chunk.len());
        let partial = &mut *self.partial;
        if partial.capacity() - partial.len() < taken {
            // Double the capacity to amortize many small chunks, but cap it at the frame's size so
            // that the finished buffer has no excess.
            partial.reserve_exact(taken.max(partial.len().min(needed)));
        }
        partial.extend_from_slice(&self.chunk[..taken]);
        self.chunk.advance(taken);
    }
}

/// A parsed fixed header.
struct FixedHeader {
    packet_type: PacketType,
    flags: u8,
    header_bytes: usize,
    body_bytes: usize,
}

impl FixedHeader {
    /// Parses a fixed header. Returns `None` if it is incomplete.
    #[inline]
    fn parse(bytes: &[u8], packet_bytes_max: u32, ignores_flags: bool) -> Result<Option<Self>, DecodeError> {
        let Some((&first, rest)) = bytes.split_first() else { return Ok(None) };
        let (packet_type, flags) = first_byte(first, ignores_flags)?;
        let Some((body, length_bytes)) =
            varint(rest).map_err(|why| DecodeError::malformed("remaining length", why))?
        else {
            return Ok(None);
        };
        let header =
            FixedHeader { packet_type, flags, header_bytes: 1 + length_bytes, body_bytes: body as usize };
        if header.frame_bytes() > packet_bytes_max as usize {
            return Err(DecodeError {
                reason: ReasonCode::PacketTooLarge,
                what: "packet",
                why: "is larger than accepted",
            });
        }
        Ok(Some(header))
    }

    fn frame_bytes(&self) -> usize {
        self.header_bytes + self.body_bytes
    }

    /// Builds the frame from `bytes`, which must be exactly this header and its body.
    #[inline]
    fn frame(&self, mut bytes: Bytes) -> Frame {
        assert_eq!(bytes.len(), self.frame_bytes());
        bytes.advance(self.header_bytes);
        Frame { packet_type: self.packet_type, flags: self.flags, body: bytes }
    }
}

/// Parses the packet type and flags. Reserved flags must have their specified values.
/// \[MQTT-2.1.3-1\]
fn first_byte(byte: u8, ignores_flags: bool) -> Result<(PacketType, u8), DecodeError> {
    let flags = byte & 0x0F;
    let packet_type =
        PacketType::new(byte >> 4).ok_or(DecodeError::malformed("packet type", "is 0, which is reserved"))?;
    if !ignores_flags && packet_type.flags().is_some_and(|required| required != flags) {
        return Err(DecodeError::malformed("fixed header", "has other flags than its packet type demands"));
    }
    Ok((packet_type, flags))
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Frame, Framer, PacketType, ReasonCode};

    const PUBLISH: &[u8] = b"\x30\x05\x00\x01apq";

    fn frames(framer: &mut Framer) -> Vec<Frame> {
        std::iter::from_fn(|| framer.next_frame().expect("well formed")).collect()
    }

    #[test]
    fn a_frame_within_one_chunk_is_a_slice_of_it() {
        let chunk = Bytes::from([PUBLISH, b"\xC0\x00", PUBLISH].concat());
        let mut framer = Framer::new(100);
        framer.push(chunk.clone());
        let frames = frames(&mut framer);
        let types: Vec<_> = frames.iter().map(Frame::packet_type).collect();
        assert_eq!(types, [PacketType::Publish, PacketType::PingReq, PacketType::Publish]);
        assert_eq!(frames[2].body.as_ptr(), chunk[11..].as_ptr());
        assert_eq!(framer.held_bytes(), 0);
    }

    #[test]
    fn a_frame_can_be_inserted_wherever_the_stream_is_cut() {
        let stream = Bytes::from(PUBLISH.repeat(3));
        for (parsed, arrived) in
            (0..=stream.len()).flat_map(|arrived| (0..=arrived).map(move |parsed| (parsed, arrived)))
        {
            let mut framer = Framer::new(100);
            framer.push(stream.slice(..parsed));
            let mut all = frames(&mut framer);
            framer.push(stream.slice(parsed..arrived));
            for chunk in [Bytes::from_static(b"\xC0\x00"), framer.take_incomplete(), stream.slice(arrived..)]
            {
                framer.push(chunk);
            }
            all.append(&mut frames(&mut framer));
            assert_eq!(all.remove(arrived / PUBLISH.len()).packet_type(), PacketType::PingReq);
            assert_eq!(all, vec![Frame::whole(&PUBLISH.into()).expect("well formed"); 3]);
        }
    }

    #[test]
    fn frames_do_not_depend_on_chunk_boundaries() {
        let long = [b"\x30\xC8\x01\x00\x01a".as_slice(), &[7; 197]].concat();
        let stream = [PUBLISH, &long, b"\xC0\x00", PUBLISH].concat();
        let mut whole = Framer::new(1000);
        whole.push(stream.clone().into());
        let whole = frames(&mut whole);
        for size in 1..stream.len() {
            let mut framer = Framer::new(1000);
            let mut cut = Vec::new();
            for chunk in stream.chunks(size) {
                framer.push(Bytes::copy_from_slice(chunk));
                cut.append(&mut frames(&mut framer));
            }
            assert_eq!(cut, whole, "in chunks of {size}");
        }
    }

    #[test]
    fn chunks_pushed_before_the_last_was_read_are_kept_in_order() {
        let mut framer = Framer::new(100);
        for byte in PUBLISH {
            framer.push(Bytes::copy_from_slice(&[*byte]));
        }
        assert_eq!(frames(&mut framer).len(), 1);
    }

    #[test]
    fn single_byte_pushes_rarely_reallocate() {
        let mut framer = Framer::new(1 << 20);
        let mut copies = 0;
        let mut place = framer.chunk.as_ptr();
        for _ in 0..60_000 {
            framer.push(Bytes::from_static(b"x"));
            copies += usize::from(std::mem::replace(&mut place, framer.chunk.as_ptr()) != place);
        }
        assert_eq!(framer.held_bytes(), 60_000);
        assert!(copies < 40, "{copies}");
    }

    #[test]
    fn oversized_length_is_rejected_before_buffering() {
        let mut framer = Framer::new(1 << 20);
        framer.push(Bytes::from_static(b"\x30\xFF\xFF\xFF\x7F\x00\x01a"));
        for _ in 0..2 {
            let error = framer.next_frame().expect_err("268 MB");
            assert_eq!(error.reason, ReasonCode::PacketTooLarge);
        }
        assert_eq!(framer.reserved_bytes(), 0);
    }

    #[test]
    fn partial_frame_memory_is_proportional_to_bytes_received() {
        let mut framer = Framer::new(1 << 20);
        framer.push(Bytes::from_static(b"\x30\x80\x80\x20\x00\x01a"));
        assert_eq!(framer.next_frame(), Ok(None));
        for sent in 1..5_000 {
            framer.push(Bytes::from_static(b"x"));
            assert_eq!(framer.next_frame(), Ok(None));
            assert!(framer.reserved_bytes() <= 2 * (sent + 7), "{} for {sent}", framer.reserved_bytes());
        }
    }

    #[test]
    fn the_largest_packet_accepted_is_exactly_the_limit() {
        for (limit, accepted) in [(6, false), (7, true), (8, true)] {
            let mut framer = Framer::new(limit);
            framer.push(Bytes::from_static(PUBLISH));
            assert_eq!(framer.next_frame().is_ok(), accepted, "{limit}");
        }
    }

    #[test]
    fn a_peer_that_speaks_another_protocol_is_refused_at_once() {
        for greeting in ["GET / HTTP/1.1\r\n", "\u{16}\u{3}\u{1}", "SSH-2.0"] {
            let mut framer = Framer::new(1 << 20);
            framer.push(Bytes::copy_from_slice(&greeting.as_bytes()[..1]));
            let error = framer.next_frame().expect_err(greeting);
            assert_eq!(error.reason, ReasonCode::MalformedPacket);
        }
    }
}
