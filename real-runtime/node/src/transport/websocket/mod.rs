//! MQTT over WebSocket (RFC 6455). \[MQTT-6\]
//!
//! After the HTTP upgrade, the payloads of binary frames form an ordinary byte stream. They are passed
//! on as they arrive, so a WebSocket message of any size needs no buffer, and only the limits on MQTT
//! packets apply.

mod frames;
mod handshake;
mod origin;
#[cfg(test)]
mod tests;

pub use handshake::UpgradeError;
pub(crate) use origin::ConnectionSecurity;

use crate::transport::Stream;
use crate::transport::read_quota::{MeteredStream, ReadQuota};
use bytes::{Buf as _, Bytes};
use frames::{FrameDecoder, FrameQueue, StreamEnd};
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Restrictions on WebSocket clients.
#[derive(Clone, Debug, Default)]
pub struct WebSocketLimits {
    /// Allowed origins, in addition to the request's own host if that is an IP address or
    /// `localhost`.
    pub origins: Vec<String>,
    /// Maximum MQTT packet size in bytes. The broker enforces it; the transport buffers no packets.
    pub packet_bytes_max: u32,
}

/// A connection that carries bytes in WebSocket messages.
pub struct WebSocketTransport<S> {
    stream: S,
    /// Bytes that arrived together with the upgrade request.
    early: Bytes,
    decoder: FrameDecoder,
    outgoing: FrameQueue,
    /// Whether a pong must be flushed before reading on. Otherwise a client that sends pings but
    /// never reads could exhaust memory.
    has_pending_pong: bool,
}

impl<S: Stream> WebSocketTransport<S> {
    /// Performs the server side of the WebSocket upgrade. It allows the further origins that `security`
    /// makes safe.
    ///
    /// # Errors
    /// If the upgrade fails or is refused.
    pub(crate) async fn upgrade(
        stream: S,
        limits: &WebSocketLimits,
        security: ConnectionSecurity,
        quota: ReadQuota,
    ) -> Result<Self, UpgradeError> {
        let mut metered = MeteredStream::new(stream, quota);
        let early = handshake::accept(&mut metered, &limits.origins, security).await?;
        let (decoder, outgoing) = Default::default();
        Ok(WebSocketTransport { stream: metered.stream, early, decoder, outgoing, has_pending_pong: false })
    }

    /// The underlying stream.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Writes the queued frames to the underlying stream.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.unsent().is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, self.outgoing.unsent()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.outgoing.advance(count),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads undecoded bytes.
    fn poll_receive(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.early.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = self.early.len().min(buffer.remaining());
        buffer.put_slice(&self.early[..count]);
        self.early.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncRead for WebSocketTransport<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.decoder.end() {
            None => {}
            Some(StreamEnd::Closed(_)) => return Poll::Ready(Ok(())),
            Some(StreamEnd::Failed(violation)) => {
                // The Close frame is optional here (section 7.1.7), so do not wait for the socket.
                let _ = self.poll_shutdown(context);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, violation)));
            }
        }
        if self.has_pending_pong {
            // A client that has closed its socket may still have sent packets, so read on.
            if ready!(self.as_mut().poll_flush(context)).is_err() {
                self.outgoing.abandon();
            }
            self.has_pending_pong = false;
        }
        let start = buffer.filled().len();
        ready!(self.poll_receive(context, buffer))?;
        if buffer.filled().len() == start {
            // Browsers often close the socket without a closing handshake.
            return Poll::Ready(Ok(()));
        }
        let WebSocketTransport { decoder, outgoing, has_pending_pong, .. } = &mut *self;
        let count = decoder.decode(&mut buffer.filled_mut()[start..], |ping| {
            outgoing.pong(ping);
            *has_pending_pong = true;
        });
        buffer.set_filled(start + count);
        if count > 0 {
            return Poll::Ready(Ok(()));
        }
        // Yield, so that a flood of frames without payload cannot starve other connections.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: Stream> AsyncWrite for WebSocketTransport<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        Poll::Ready(self.outgoing.binary(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let end = self.decoder.end();
        self.outgoing.close(end);
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S> fmt::Debug for WebSocketTransport<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebSocketTransport").field("end", &self.decoder.end()).finish_non_exhaustive()
    }
}
