//! Streaming WebSocket framing for a server (RFC 6455, section 5), without I/O.
//!
//! tungstenite encodes and parses the headers. Its own reader is not used, because it buffers whole
//! messages.

use std::io::{self, Cursor, IoSlice};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

const HEADER_BYTES_MAX: usize = 14;
const CONTROL_PAYLOAD_BYTES_MAX: u64 = 125;
/// Maximum payload of an outgoing message.
const OUTGOING_PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// A client's violation of the WebSocket protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("WebSocket protocol error: {why}")]
pub(super) struct WebSocketViolation {
    code: CloseCode,
    why: &'static str,
}

/// The reason why no more frames are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamEnd {
    /// The client has sent a Close frame.
    Closed(CloseCode),
    Failed(WebSocketViolation),
}

/// Extracts the binary payload from a client's frames.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    /// The frame whose payload is being read.
    frame: Option<PartialFrame>,
    /// The incomplete header or control payload.
    partial: Vec<u8>,
    /// Whether a message has begun, and its final frame has not.
    is_fragmented: bool,
    end: Option<StreamEnd>,
}

#[derive(Debug)]
struct PartialFrame {
    opcode: OpCode,
    /// The masking key, rotated so that it starts at the next payload byte.
    mask: [u8; 4],
    remaining: u64,
}

/// Encoded frames that wait for the socket.
#[derive(Debug, Default)]
pub(super) struct FrameQueue {
    bytes: Vec<u8>,
    sent: usize,
    /// No frame may follow a Close frame.
    is_closed: bool,
}

impl FrameDecoder {
    pub(super) fn end(&self) -> Option<StreamEnd> {
        self.end
    }

    /// Decodes the next `bytes` of the stream in place. Returns the number of payload bytes, which are
    /// moved to the front. Bytes after the [`StreamEnd`] are discarded.
    pub(super) fn decode(&mut self, bytes: &mut [u8], mut on_ping: impl FnMut(&[u8])) -> usize {
        let (mut read, mut written) = (0, 0);
        while read < bytes.len() && self.end.is_none() {
            if self.frame.is_none() {
                match self.read_header(&bytes[read..]) {
                    Ok(count) => read += count,
                    Err(violation) => self.end = Some(StreamEnd::Failed(violation)),
                }
            }
            let Some(frame) = &mut self.frame else { break };
            let count = frame.unmask(&mut bytes[read..]);
            match frame.opcode {
                OpCode::Control(_) => self.partial.extend_from_slice(&bytes[read..read + count]),
                OpCode::Data(_) => {
                    bytes.copy_within(read..read + count, written);
                    written += count;
                }
            }
            read += count;
            let Some(complete) = self.frame.take_if(|frame| frame.remaining == 0) else { break };
            match complete.opcode {
                OpCode::Control(Control::Ping) => on_ping(&self.partial),
                OpCode::Control(Control::Close) => {
                    self.end =
                        Some(close_code(&self.partial).map_or_else(StreamEnd::Failed, StreamEnd::Closed));
                }
                OpCode::Control(_) | OpCode::Data(_) => {}
            }
            self.partial.clear();
        }
        written
    }

    /// Returns the number of bytes consumed, and sets `frame` if they complete a header.
    fn read_header(&mut self, bytes: &[u8]) -> Result<usize, WebSocketViolation> {
        let before = self.partial.len();
        self.partial.extend_from_slice(&bytes[..bytes.len().min(HEADER_BYTES_MAX - before)]);
        let mut cursor = Cursor::new(&self.partial);
        let parsed =
            FrameHeader::parse(&mut cursor).map_err(|_| violation("a frame has a reserved opcode"))?;
        let Some((header, length)) = parsed else { return Ok(self.partial.len() - before) };
        let consumed = cursor.position() as usize - before;
        self.partial.clear();
        self.frame = Some(self.begin_frame(&header, length)?);
        Ok(consumed)
    }

    fn begin_frame(&mut self, header: &FrameHeader, length: u64) -> Result<PartialFrame, WebSocketViolation> {
        let mask = header.mask.ok_or(violation("a frame is not masked"))?;
        if header.rsv1 || header.rsv2 || header.rsv3 || length.leading_zeros() == 0 {
            return Err(violation("a frame has a reserved bit set, but no extension was negotiated"));
        }
        match (header.opcode, self.is_fragmented) {
            (OpCode::Control(_), _) if header.is_final && length <= CONTROL_PAYLOAD_BYTES_MAX => {}
            (OpCode::Control(_), _) => return Err(violation("a control frame is fragmented or too long")),
            (OpCode::Data(Data::Binary), false) | (OpCode::Data(Data::Continue), true) => {
                self.is_fragmented = !header.is_final;
            }
            // [MQTT-6.0.0-1]
            (OpCode::Data(Data::Text), false) => {
                let why = "received a text message, but MQTT requires binary messages";
                return Err(WebSocketViolation { code: CloseCode::Unsupported, why });
            }
            (OpCode::Data(_), _) => return Err(violation("the fragments of a message are out of sequence")),
        }
        Ok(PartialFrame { opcode: header.opcode, mask, remaining: length })
    }
}

impl PartialFrame {
    /// Unmasks this frame's share of `bytes`, and returns its length.
    fn unmask(&mut self, bytes: &mut [u8]) -> usize {
        let count = bytes.len().min(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        let (words, rest) = bytes[..count].as_chunks_mut();
        for word in words {
            *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(self.mask)).to_ne_bytes();
        }
        rest.iter_mut().zip(self.mask).for_each(|(byte, mask)| *byte ^= mask);
        self.mask.rotate_left(rest.len());
        self.remaining -= count as u64;
        count
    }
}

impl FrameQueue {
    pub(super) fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Records that `count` bytes were sent. An idle connection keeps no buffer.
    pub(super) fn advance(&mut self, count: usize) {
        self.sent += count;
        if self.sent == self.bytes.len() {
            (self.bytes, self.sent) = (Vec::new(), 0);
        }
    }

    /// Discards all present and future frames, because the socket has failed.
    pub(super) fn abandon(&mut self) {
        *self = FrameQueue { is_closed: true, ..FrameQueue::default() };
    }

    /// Queues a binary message with a prefix of `slices`, and returns the length of that prefix.
    pub(super) fn binary(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.push(OpCode::Data(Data::Binary), slices).ok_or(io::ErrorKind::BrokenPipe.into())
    }

    pub(super) fn pong(&mut self, payload: &[u8]) {
        self.push(OpCode::Control(Control::Pong), &[IoSlice::new(payload)]);
    }

    /// Queues the Close frame, once. It repeats the client's status code, or reports its violation.
    pub(super) fn close(&mut self, end: Option<StreamEnd>) {
        let code = match end {
            None => CloseCode::Normal,
            Some(StreamEnd::Closed(code) | StreamEnd::Failed(WebSocketViolation { code, .. })) => code,
        };
        self.push(OpCode::Control(Control::Close), &[IoSlice::new(&u16::from(code).to_be_bytes())]);
        self.is_closed = true;
    }

    fn push(&mut self, opcode: OpCode, slices: &[IoSlice<'_>]) -> Option<usize> {
        if self.is_closed {
            return None;
        }
        let length = slices.iter().map(|slice| slice.len()).sum::<usize>().min(OUTGOING_PAYLOAD_BYTES_MAX);
        self.bytes.reserve(HEADER_BYTES_MAX + length);
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        header.format(length as u64, &mut self.bytes).expect("writing to a Vec cannot fail");
        let end = self.bytes.len() + length;
        for slice in slices {
            self.bytes.extend_from_slice(&slice[..slice.len().min(end - self.bytes.len())]);
        }
        Some(length)
    }
}

/// Validates the payload of a Close frame (section 5.5.1).
fn close_code(payload: &[u8]) -> Result<CloseCode, WebSocketViolation> {
    match payload
        .split_first_chunk()
        .map(|(code, reason)| (CloseCode::from(u16::from_be_bytes(*code)), reason))
    {
        None if payload.is_empty() => Ok(CloseCode::Normal),
        Some((_, reason)) if str::from_utf8(reason).is_err() => Err(WebSocketViolation {
            code: CloseCode::Invalid,
            why: "the reason in the Close frame is not UTF-8",
        }),
        Some((code, _)) if code.is_allowed() => Ok(code),
        _ => Err(violation("the Close frame has an invalid status code")),
    }
}

fn violation(why: &'static str) -> WebSocketViolation {
    WebSocketViolation { code: CloseCode::Protocol, why }
}
