//! The state of a proxied connection. Each direction splits its bytes into packets, and holds them until
//! they are due.

use crate::schedule::Side;
use broker_core::codec::{self, DecodeError, Frame, Framer, Packet, Version};
use bytes::{Buf as _, Bytes, BytesMut};
use std::collections::VecDeque;
use std::time::Duration;

/// The largest packet that the proxy accepts.
const PACKET_BYTES_MAX: u32 = 16 << 20;

#[derive(Default)]
pub(crate) struct ProxiedConnection {
    /// The bytes that each side sends, indexed by [`Side`].
    pub(crate) streams: [Stream; 2],
    /// The protocol level, or 0 before CONNECT.
    pub(crate) level: u8,
    pub(crate) redirect_address: String,
    pub(crate) keep_alive: Duration,
    /// The start of the client's silence, once it was sent a CONNACK.
    pub(crate) last_packet_at: Option<Duration>,
    /// The last write to the broker.
    pub(crate) relayed_at: Duration,
    /// The unanswered PINGREQs of the proxy itself.
    pub(crate) own_pings: u32,
    /// Until this time, the proxy drops all packets. Then it closes the connection.
    pub(crate) silent_until: Option<Duration>,
    pub(crate) slow_until: Duration,
    /// The side whose last packet waits for its next one.
    pub(crate) merging: Option<Side>,
}

impl ProxiedConnection {
    pub(crate) fn stream(&mut self, from: Side) -> &mut Stream {
        &mut self.streams[from as usize]
    }

    /// Decodes a packet of `by`. The first packet sets the protocol level.
    pub(crate) fn decode(&mut self, by: Side, frame: Frame) -> Result<Packet, DecodeError> {
        if self.level == 0 {
            let level = codec::dialect(&frame).level;
            let connect = codec::decode_connect(frame)?;
            (self.level, self.keep_alive) = (level, Duration::from_secs(connect.keep_alive_s.into()));
            if level == 3 {
                // MQTT 3.1 has DUP in more packets than PUBLISH.
                self.streams.iter_mut().for_each(|stream| stream.framer.ignore_flags());
            }
            return Ok(Packet::Connect(Box::new(connect)));
        }
        let packet = codec::decode(version(self.level), frame)?;
        match packet {
            Packet::Connect(_) => Err(DecodeError::protocol("CONNECT", "is sent twice on one connection")),
            _ if by == Side::Client => codec::check_from_client(&packet).map(|()| packet),
            _ => Ok(packet),
        }
    }
}

fn version(level: u8) -> Version {
    if level == 5 { Version::V5 } else { Version::V3 }
}

pub(crate) fn encode(level: u8, packet: &Packet) -> Bytes {
    let mut bytes = BytesMut::new();
    codec::encode(version(level), packet, &mut bytes);
    bytes.freeze()
}

/// One direction of a connection.
pub(crate) struct Stream {
    framer: Framer,
    /// The bytes in `framer`. Packets are forwarded as they arrived, and not encoded again.
    unparsed: BytesMut,
    queue: VecDeque<DelayedChunk>,
}

struct DelayedChunk {
    due: Duration,
    bytes: Bytes,
    /// The history index of the packet that this chunk completes.
    completes: Option<usize>,
}

impl Default for Stream {
    fn default() -> Self {
        Stream { framer: Framer::new(PACKET_BYTES_MAX), unparsed: BytesMut::new(), queue: VecDeque::new() }
    }
}

impl Stream {
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        self.unparsed.extend_from_slice(bytes);
        self.framer.push(Bytes::copy_from_slice(bytes));
    }

    /// The next complete frame, with its bytes.
    pub(crate) fn next_frame(&mut self) -> Result<Option<(Frame, Bytes)>, DecodeError> {
        let Some(frame) = self.framer.next_frame()? else { return Ok(None) };
        let bytes = self.unparsed.split_to(frame.packet_bytes()).freeze();
        Ok(Some((frame, bytes)))
    }

    /// Removes one byte of padding from the Remaining Length of the next packet. Returns whether there was
    /// any. `level` is the connection's protocol level.
    pub(crate) fn shorten_length(&mut self, level: u8) -> bool {
        let last = (1..self.unparsed.len().min(5)).find(|at| self.unparsed[*at] < 0x80);
        let Some(last) = last.filter(|at| *at > 1 && self.unparsed[*at] == 0) else { return false };
        self.unparsed[last - 1] &= 0x7F;
        self.unparsed.copy_within(..last, 1);
        self.unparsed.advance(1);
        self.framer = Framer::new(PACKET_BYTES_MAX);
        if level == 3 {
            self.framer.ignore_flags();
        }
        self.framer.push(Bytes::copy_from_slice(&self.unparsed));
        true
    }

    /// Queues `bytes`. They leave at `due`, but never before the bytes that are already queued.
    pub(crate) fn hold(&mut self, due: Duration, bytes: Bytes, completes: Option<usize>) {
        self.queue.push_back(DelayedChunk { due, bytes, completes });
    }

    /// Makes all queued bytes due.
    pub(crate) fn release(&mut self) {
        self.queue.iter_mut().for_each(|chunk| chunk.due = Duration::ZERO);
    }

    pub(crate) fn discard(&mut self) {
        self.queue.clear();
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Removes the due bytes. Also returns the history indexes of the packets that they complete.
    pub(crate) fn take_due(&mut self, now: Duration) -> (Bytes, Vec<usize>) {
        let (mut bytes, mut packets) = (BytesMut::new(), Vec::new());
        while let Some(chunk) = self.queue.pop_front_if(|chunk| chunk.due <= now) {
            bytes.extend_from_slice(&chunk.bytes);
            packets.extend(chunk.completes);
        }
        (bytes.freeze(), packets)
    }
}
