//! Framing of connections between members: a four-byte little-endian length, then the payload. An
//! empty frame is a keep-alive.

use broker_core::codec::PACKET_BYTES_MAX;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Maximum frame size in bytes. It leaves space for the largest MQTT packet plus overhead, and for
/// the core's batches of a few megabytes. The limit is not configurable, because members'
/// configurations may differ.
pub(crate) const FRAME_BYTES_MAX: usize = PACKET_BYTES_MAX as usize + (32 << 20);

/// Size of the frame header in bytes.
pub const HEADER_BYTES: usize = 4;

/// The encoding of a keep-alive: an empty frame.
pub(crate) const KEEP_ALIVE: [u8; HEADER_BYTES] = [0; HEADER_BYTES];

/// Maximum memory reserved for a frame before its bytes have arrived.
const RESERVED_MAX: usize = 1 << 20;

/// A frame buffer up to this size is kept for reuse.
pub(crate) const KEPT_BYTES_MAX: usize = 64 << 10;

/// Takes the contents of `buffer`. If they exceed `KEPT_BYTES_MAX`, the allocation is released too,
/// so that the buffer does not stay as large as the largest frame.
pub(crate) fn take_all(buffer: &mut BytesMut) -> Bytes {
    let all = buffer.split();
    if all.len() > KEPT_BYTES_MAX {
        *buffer = BytesMut::new();
    }
    all.freeze()
}

/// Error for a frame that exceeds `FRAME_BYTES_MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {bytes} bytes exceeds the limit of {} bytes", FRAME_BYTES_MAX)]
pub struct FrameTooLong {
    /// The length that the frame claims to have.
    pub bytes: usize,
}

/// Appends the header of a frame of `bytes` bytes.
///
/// # Errors
/// If `bytes` exceeds `FRAME_BYTES_MAX`.
pub(crate) fn put_header(bytes: usize, out: &mut BytesMut) -> Result<(), FrameTooLong> {
    let checked = checked(bytes)?;
    out.put_u32_le(u32::try_from(checked).expect("the frame size limit is below 2^32"));
    Ok(())
}

/// Splits received bytes into frames.
#[derive(Debug, Default)]
pub struct FrameSplitter {
    /// The beginning of an incomplete frame, its header included.
    partial: BytesMut,
}

impl FrameSplitter {
    /// Whether no partial frame is buffered.
    pub fn is_empty(&self) -> bool {
        self.partial.is_empty()
    }

    /// Consumes received bytes and calls `each` for every complete frame except keep-alives. Frames
    /// that lie entirely within `bytes` are not copied.
    ///
    /// # Errors
    /// If a header announces an oversized frame. The stream is unusable afterwards.
    pub fn push(&mut self, mut bytes: Bytes, mut each: impl FnMut(Bytes)) -> Result<(), FrameTooLong> {
        while !bytes.is_empty() {
            let frame = if self.partial.is_empty() {
                self.take_frame(&mut bytes)?
            } else {
                self.complete(&mut bytes)?
            };
            if let Some(frame) = frame.filter(|frame| !frame.is_empty()) {
                each(frame);
            }
        }
        Ok(())
    }

    /// Takes the frame at the beginning of `bytes`. If the frame is incomplete, keeps its bytes for
    /// later.
    fn take_frame(&mut self, bytes: &mut Bytes) -> Result<Option<Bytes>, FrameTooLong> {
        let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else {
            self.partial.extend_from_slice(&bytes.split_off(0));
            return Ok(None);
        };
        let wanted = frame_len(*header)?;
        if bytes.len() < wanted {
            self.partial.reserve(wanted.min(RESERVED_MAX));
            self.partial.extend_from_slice(&bytes.split_off(0));
            return Ok(None);
        }
        bytes.advance(HEADER_BYTES);
        Ok(Some(bytes.split_to(wanted - HEADER_BYTES)))
    }

    /// Adds the next part of an incomplete frame from `bytes`.
    fn complete(&mut self, bytes: &mut Bytes) -> Result<Option<Bytes>, FrameTooLong> {
        if self.partial.len() < HEADER_BYTES {
            self.add(bytes, HEADER_BYTES);
        }
        let Some(header) = self.partial.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let wanted = frame_len(*header)?;
        self.add(bytes, wanted);
        if self.partial.len() < wanted {
            return Ok(None);
        }
        self.partial.advance(HEADER_BYTES);
        Ok(Some(take_all(&mut self.partial)))
    }

    /// Moves bytes from `bytes` to the buffered partial frame, until that frame is `wanted` bytes
    /// long or `bytes` is empty.
    fn add(&mut self, bytes: &mut Bytes, wanted: usize) {
        let missing = wanted - self.partial.len();
        self.partial.extend_from_slice(&bytes.split_to(missing.min(bytes.len())));
    }
}

/// Reads the next frame that is not empty. Returns `None` at the end of the stream.
///
/// # Errors
/// If the connection breaks, ends in the middle of a frame, or carries a frame that claims to be
/// too large.
pub async fn read_frame<S>(stream: &mut S) -> io::Result<Option<Vec<u8>>>
where
    S: AsyncRead + Unpin,
{
    loop {
        let mut header = [0; HEADER_BYTES];
        if stream.read(&mut header[..1]).await? == 0 {
            return Ok(None);
        }
        stream.read_exact(&mut header[1..]).await?;
        let bytes = frame_len(header).map_err(|error| io::Error::other(error.to_string()))? - HEADER_BYTES;
        let mut frame = Vec::new();
        // Memory grows with the bytes that arrive, not with the claimed length.
        (&mut *stream).take(bytes as u64).read_to_end(&mut frame).await?;
        if frame.len() < bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if !frame.is_empty() {
            return Ok(Some(frame));
        }
    }
}

/// The length of a frame with this header, header included.
fn frame_len(header: [u8; HEADER_BYTES]) -> Result<usize, FrameTooLong> {
    Ok(HEADER_BYTES + checked(u32::from_le_bytes(header) as usize)?)
}

fn checked(bytes: usize) -> Result<usize, FrameTooLong> {
    if bytes > FRAME_BYTES_MAX { Err(FrameTooLong { bytes }) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::{
        Bytes, BytesMut, FRAME_BYTES_MAX, FrameSplitter, FrameTooLong, HEADER_BYTES, KEEP_ALIVE,
        KEPT_BYTES_MAX, RESERVED_MAX, put_header,
    };

    fn framed(frames: &[&[u8]]) -> Bytes {
        let mut out = BytesMut::new();
        for frame in frames {
            put_header(frame.len(), &mut out).expect("the length fits");
            out.extend_from_slice(frame);
        }
        out.freeze()
    }

    #[test]
    fn frames_round_trip_for_any_chunking() {
        let big = [7; 1_000];
        let frames: [&[u8]; 5] = [b"a", b"bcd", &big, b"e", b"fg"];
        let stream = [&framed(&frames)[..], &KEEP_ALIVE].concat();
        for step in [1, 2, 3, 4, 5, 7, 100, 999, stream.len()] {
            let mut splitter = FrameSplitter::default();
            let mut out = Vec::new();
            for piece in stream.chunks(step) {
                splitter.push(Bytes::copy_from_slice(piece), |frame| out.push(frame)).expect("short frames");
            }
            assert_eq!(out, frames, "in pieces of {step}");
            assert!(splitter.partial.is_empty());
        }
    }

    #[test]
    fn large_frame_buffer_is_released() {
        let size = 10 * KEPT_BYTES_MAX;
        let (mut splitter, mut bytes) = (FrameSplitter::default(), framed(&[&vec![1; size]]));
        splitter
            .push(bytes.split_to(size / 2), |_| panic!("the frame is incomplete"))
            .expect("the frame is within the limit");
        let mut whole = None;
        splitter.push(bytes, |frame| whole = Some(frame.len())).expect("the frame is within the limit");
        assert_eq!((whole, splitter.partial.capacity()), (Some(size), 0));
    }

    #[test]
    fn oversized_frame_is_rejected_before_allocation() {
        let claim = |bytes: usize| u32::try_from(bytes).expect("32 bits").to_le_bytes();
        let mut splitter = FrameSplitter::default();
        let most = Bytes::copy_from_slice(&claim(FRAME_BYTES_MAX));
        assert_eq!(splitter.push(most, |_| panic!("the frame is incomplete")), Ok(()));
        assert!(splitter.partial.capacity() <= 2 * RESERVED_MAX, "{}", splitter.partial.capacity());
        for pieces in [1, 2, 4] {
            let mut splitter = FrameSplitter::default();
            let header = claim(FRAME_BYTES_MAX + 1);
            let refused = header
                .chunks(HEADER_BYTES / pieces)
                .map(|piece| {
                    splitter.push(Bytes::copy_from_slice(piece), |_| panic!("the frame is incomplete"))
                })
                .find(Result::is_err);
            assert_eq!(refused, Some(Err(FrameTooLong { bytes: FRAME_BYTES_MAX + 1 })), "in {pieces}");
        }
        assert!(put_header(FRAME_BYTES_MAX + 1, &mut BytesMut::new()).is_err());
    }
}
