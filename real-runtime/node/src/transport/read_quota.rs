//! Bounds the bytes that the unfinished handshakes of a listener can make the node buffer.
//!
//! A TLS message or a WebSocket request can have 64 KiB, which is too much for each of thousands of
//! handshakes. Real clients send far less, so only a few handshakes at a time may be that large.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes that any handshake may receive. A chain of three RSA certificates of 4096 bits fits.
const ORDINARY_BYTES_MAX: usize = 8 << 10;
/// The number of larger handshakes that a listener runs at a time.
const LARGE_HANDSHAKES_MAX: usize = 128;

/// The permits of a listener for large handshakes.
#[derive(Clone, Debug)]
pub(crate) struct ReadQuota(Arc<Semaphore>);

impl Default for ReadQuota {
    fn default() -> Self {
        ReadQuota(Arc::new(Semaphore::new(LARGE_HANDSHAKES_MAX)))
    }
}

/// A stream whose reads count against a [`ReadQuota`] until its handshake ends.
#[derive(Debug)]
pub(crate) struct MeteredStream<S> {
    pub(crate) stream: S,
    /// Boxed, because an established connection keeps the field.
    meter: Option<Box<ReadMeter>>,
}

#[derive(Debug)]
struct ReadMeter {
    quota: ReadQuota,
    received_bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
}

impl<S> MeteredStream<S> {
    pub(crate) fn new(stream: S, quota: ReadQuota) -> Self {
        MeteredStream { stream, meter: Some(Box::new(ReadMeter { quota, received_bytes: 0, permit: None })) }
    }

    /// Stops counting, and releases the permit.
    pub(crate) fn end_handshake(&mut self) {
        self.meter = None;
    }
}

impl ReadMeter {
    fn count(&mut self, bytes: usize) -> io::Result<()> {
        self.received_bytes = self.received_bytes.saturating_add(bytes);
        if self.received_bytes > ORDINARY_BYTES_MAX && self.permit.is_none() {
            self.permit = Some(self.quota.0.clone().try_acquire_owned().map_err(|_| {
                io::Error::other(format!(
                    "{LARGE_HANDSHAKES_MAX} other handshakes of more than {ORDINARY_BYTES_MAX} bytes are in \
                     progress; the client can try again"
                ))
            })?);
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MeteredStream<S> {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let MeteredStream { stream, meter } = self.get_mut();
        let Some(meter) = meter else { return Pin::new(stream).poll_read(context, buffer) };
        let before = buffer.filled().len();
        ready!(Pin::new(stream).poll_read(context, buffer))?;
        // A failed read must return no bytes.
        Poll::Ready(meter.count(buffer.filled().len() - before).inspect_err(|_| buffer.set_filled(before)))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MeteredStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::{LARGE_HANDSHAKES_MAX, MeteredStream, ORDINARY_BYTES_MAX, ReadQuota};
    use tokio::io::{AsyncReadExt as _, repeat};
    use tokio::runtime::Builder;

    #[test]
    fn only_large_handshakes_compete_for_permits() {
        let (quota, runtime) =
            (ReadQuota::default(), Builder::new_current_thread().build().expect("a runtime"));
        let receive = |bytes: usize| {
            let mut stream = MeteredStream::new(repeat(0), quota.clone());
            runtime.block_on(stream.read_exact(&mut vec![0; bytes])).ok()?;
            Some(stream)
        };
        let mut large: Vec<_> = (0..1_000).filter_map(|_| receive(ORDINARY_BYTES_MAX + 1)).collect();
        assert_eq!(large.len(), LARGE_HANDSHAKES_MAX);
        assert!(receive(ORDINARY_BYTES_MAX).is_some());
        large[0].end_handshake();
        assert!(receive(ORDINARY_BYTES_MAX + 1).is_some());
    }
}
