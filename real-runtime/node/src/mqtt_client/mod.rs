//! The client side of an MQTT connection, for the load generator, `chaos` and the tests.
//!
//! [`MqttClient`] encodes, batches, frames and decodes packets on an asynchronous or a blocking stream. It
//! sends nothing by itself: acknowledgements, pings and timeouts are left to the caller. [`Publisher`] and
//! [`Subscriber`] hold the state that a client takes from one connection to the next.

mod session;

pub use session::{Publisher, Subscriber, acknowledgement};

use broker_core::codec::packet::{
    Disconnect, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{
    DecodeError, Framer, PACKET_BYTES_MAX, Packet, ReasonCode, Version, decode, encode,
};
use broker_core::ids::PacketId;
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use std::io::{self, ErrorKind, Read, Write};
use std::{fmt, mem};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The initial read size, in bytes. It grows up to `READ_BYTES_MAX` for busy clients, so that idle
/// clients use little memory.
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 64 << 10;
const BLOCKING_READ_BYTES: usize = 16 << 10;

/// A connection to a broker.
///
/// To send, [queue](Self::queue) packets and [flush](Self::flush) them. To receive, take the
/// [buffered packets](Self::next_buffered), and [read](Self::read) when there are none. On a blocking stream,
/// use [`Self::blocking_send`] and [`Self::blocking_receive`].
pub struct MqttClient<S> {
    stream: S,
    version: Version,
    framer: Framer,
    input: BytesMut,
    read_bytes: usize,
    output: BytesMut,
    /// The length of the prefix of `output` that an unfinished flush has written.
    written_bytes: usize,
}

impl<S> MqttClient<S> {
    /// Wraps an open stream. The caller sends the CONNECT.
    pub fn new(stream: S, version: Version) -> Self {
        MqttClient {
            stream,
            version,
            framer: Framer::new(PACKET_BYTES_MAX),
            input: BytesMut::new(),
            read_bytes: READ_BYTES_MIN,
            output: BytesMut::new(),
            written_bytes: 0,
        }
    }

    /// The protocol version of all packets.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Adds a packet to the next write.
    pub fn queue(&mut self, packet: &Packet) {
        encode(self.version, packet, &mut self.output);
    }

    /// The size of the next write.
    pub fn queued_bytes(&self) -> usize {
        self.output.len() - self.written_bytes
    }

    /// Takes the next packet that has been read completely.
    ///
    /// # Errors
    /// If the broker has sent malformed MQTT.
    #[inline]
    pub fn next_buffered(&mut self) -> Result<Option<Packet>, DecodeError> {
        self.framer.next_frame()?.map(|frame| decode(self.version, frame)).transpose()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> MqttClient<S> {
    /// Writes the queued packets, in a single write if the socket accepts them all. This method is cancel
    /// safe.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn flush(&mut self) -> io::Result<()> {
        while self.queued_bytes() > 0 {
            match self.stream.write(&self.output[self.written_bytes..]).await? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.written_bytes += count,
            }
        }
        self.output.clear();
        self.written_bytes = 0;
        self.stream.flush().await
    }

    /// Reads from the stream once. This method is cancel safe.
    ///
    /// # Errors
    /// If the connection is lost. The end of the stream is [`ErrorKind::UnexpectedEof`].
    pub async fn read(&mut self) -> io::Result<()> {
        self.input.reserve(self.read_bytes);
        let count = self.stream.read_buf(&mut self.input).await?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if count >= self.read_bytes {
            self.read_bytes = (self.read_bytes * 2).min(READ_BYTES_MAX);
        }
        self.framer.push(self.input.split().freeze());
        Ok(())
    }

    /// Writes the queued packets, followed by DISCONNECT.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn send_disconnect(&mut self) -> io::Result<()> {
        self.queue(&Packet::Disconnect(Disconnect::new(ReasonCode::Success)));
        self.flush().await
    }

    /// Discards all input until the connection ends.
    pub async fn wait_until_closed(&mut self) {
        self.input.reserve(self.read_bytes);
        while self.stream.read_buf(&mut self.input).await.is_ok_and(|count| count > 0) {
            self.input.clear();
        }
    }
}

impl<S: Read + Write> MqttClient<S> {
    /// Sends `packets` in one write.
    ///
    /// # Errors
    /// If the connection is lost, or the stream's write timeout expires.
    pub fn blocking_send(&mut self, packets: &[Packet]) -> io::Result<()> {
        packets.iter().for_each(|packet| self.queue(packet));
        self.stream.write_all(&mem::take(&mut self.output))
    }

    /// Waits for the next packet. Returns `None` at the end of the stream.
    ///
    /// # Errors
    /// If the connection is lost, or the stream's read timeout expires. For malformed MQTT, the error
    /// wraps a [`DecodeError`].
    pub fn blocking_receive(&mut self) -> io::Result<Option<Packet>> {
        loop {
            if let Some(packet) = self.next_buffered().map_err(io::Error::other)? {
                return Ok(Some(packet));
            }
            let mut chunk = [0; BLOCKING_READ_BYTES];
            match self.stream.read(&mut chunk) {
                Ok(0) => return Ok(None),
                Ok(count) => self.framer.push(Bytes::copy_from_slice(&chunk[..count])),
                // For example, this process was suspended.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl<S> fmt::Debug for MqttClient<S> {
    /// Omits the buffers, which may hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MqttClient").field("version", &self.version).finish_non_exhaustive()
    }
}

/// A SUBSCRIBE for `filters` with the packet identifier 1.
pub fn subscribe_packet(
    filters: impl IntoIterator<Item: Into<ByteString>>,
    options: SubscriptionOptions,
) -> Packet {
    let filters = filters.into_iter().map(|filter| SubscribeFilter { filter: filter.into(), options });
    Packet::Subscribe(Subscribe {
        id: PacketId::new(1).expect("the identifier is not 0"),
        properties: SubscribeProperties::default(),
        filters: filters.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::MqttClient;
    use broker_core::codec::packet::Publish;
    use broker_core::codec::{DecodeError, Packet, Version};
    use futures_util::FutureExt as _;
    use std::io::Cursor;

    #[test]
    fn cancelled_flush_neither_repeats_nor_loses_bytes() {
        let (near, far) = tokio::io::duplex(4);
        let [mut sender, mut receiver] = [near, far].map(|stream| MqttClient::new(stream, Version::V5));
        let packet = Packet::Publish(Publish::new("topic", "payload"));
        sender.queue(&packet);
        for writes_left in (0..sender.queued_bytes().div_ceil(4)).rev() {
            assert_eq!(receiver.next_buffered().unwrap(), None);
            assert_eq!(sender.flush().now_or_never().is_some(), writes_left == 0);
            receiver.read().now_or_never().expect("bytes have arrived").unwrap();
        }
        assert_eq!(receiver.next_buffered().unwrap(), Some(packet));
    }

    #[test]
    fn end_of_stream_differs_from_malformed_input() {
        let receive =
            |bytes: &[u8]| MqttClient::new(Cursor::new(bytes.to_vec()), Version::V3).blocking_receive();
        assert_eq!(receive(&[0xd0, 0]).unwrap(), Some(Packet::PingResp));
        assert_eq!(receive(&[]).unwrap(), None);
        assert!(receive(&[0, 0]).unwrap_err().downcast::<DecodeError>().is_ok());
    }
}
