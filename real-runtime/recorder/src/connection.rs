//! The recorder's connection to a broker.
//!
//! Unlike `MqttClient`, it gets past a PUBLISH that the codec rejects. The broker would resend such a message
//! on each connection, and deliver nothing after it.

use crate::lenient_publish::{self, varint};
use broker_core::codec::packet::{ConnAck, Disconnect};
use broker_core::codec::{
    DecodeError, Frame, Framer, PACKET_BYTES_MAX, Packet, PacketType, ReasonCode, Version, decode, encode,
};
use bytes::{Buf as _, BytesMut};
use quorate_node::transport::Stream;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};

const READ_BYTES: usize = 64 << 10;
/// The length of the longest fixed header.
const HEADER_BYTES_MAX: usize = 5;
/// The CONNACK with which a broker of MQTT 3.1.1 refuses a newer version. \[MQTT-3.1.2-2\]
const V3_REFUSAL: [u8; 4] = [0x20, 2, 0, 1];

pub(crate) struct BrokerConnection {
    stream: Box<dyn Stream>,
    version: Version,
    input: BytesMut,
    output: BytesMut,
}

impl BrokerConnection {
    pub(crate) fn new(stream: Box<dyn Stream>, version: Version) -> Self {
        BrokerConnection { stream, version, input: BytesMut::new(), output: BytesMut::new() }
    }

    pub(crate) fn version(&self) -> Version {
        self.version
    }

    pub(crate) fn queue(&mut self, packet: &Packet) {
        encode(self.version, packet, &mut self.output);
    }

    /// Reads from the stream once. Its end is [`ErrorKind::UnexpectedEof`].
    pub(crate) fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(READ_BYTES);
        // After a large message, the spare capacity would exceed the session's memory limit in one read.
        let mut stream = (&mut self.stream).take(READ_BYTES as u64);
        let count = ready!(pin!(stream.read_buf(&mut self.input)).poll(context))?;
        Poll::Ready(if count == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) })
    }

    pub(crate) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => self.output.advance(count),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Takes the next packet that has been read completely.
    pub(crate) fn next_buffered(&mut self) -> Result<Option<Packet>, DecodeError> {
        let header = &self.input[..self.input.len().min(HEADER_BYTES_MAX)];
        let mut rest = header.get(1..).unwrap_or_default();
        let lengths = varint(&mut rest).map(|body_bytes| (header.len() - rest.len(), body_bytes));
        let Some((header_bytes, body_bytes)) = lengths.filter(|(head, body)| head + body <= self.input.len())
        else {
            // The framer rejects a peer that does not speak MQTT by its first bytes.
            let mut framer = Framer::new(PACKET_BYTES_MAX);
            framer.push(header.to_vec().into());
            return framer.next_frame().map(|_| None);
        };
        let bytes = self.input.split_to(header_bytes + body_bytes).freeze();
        if bytes[..] == V3_REFUSAL {
            return Ok(Some(Packet::ConnAck(ConnAck::new(false, ReasonCode::UnsupportedProtocolVersion))));
        }
        let frame = Frame::whole(&bytes)?;
        let is_publish = frame.packet_type() == PacketType::Publish;
        decode(self.version, frame).map(Some).or_else(|error| {
            let parse = || lenient_publish::parse(self.version, bytes[0], &bytes[header_bytes..]);
            is_publish.then(parse).flatten().map(|publish| Some(Packet::Publish(publish))).ok_or(error)
        })
    }

    /// Sends the queued packets and DISCONNECT, and discards all input until the connection ends.
    pub(crate) async fn disconnect(&mut self) -> io::Result<()> {
        self.queue(&Packet::Disconnect(Disconnect::new(ReasonCode::Success)));
        poll_fn(|context| self.poll_flush(context)).await?;
        while poll_fn(|context| self.poll_read(context)).await.is_ok() {
            self.input.clear();
        }
        Ok(())
    }
}
