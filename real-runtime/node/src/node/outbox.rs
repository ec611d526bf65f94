//! The send queue of one socket.

use bytes::{Buf as _, Bytes};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// Maximum number of slices in one vectored write.
const SLICES_MAX: usize = 256;

/// Bytes not yet written to a socket. The outbox does not limit its own size. For a client, the
/// core does, by counting the bytes that are reported to it as sent. For a cluster member,
/// `queue_bytes_max` is the limit.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    chunks: VecDeque<Bytes>,
    len: usize,
    /// Whether the stream may still buffer bytes that it has accepted, as a TLS stream does.
    unflushed: bool,
}

impl WriteBuffer {
    /// Appends `chunk`.
    pub(super) fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.len += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// The number of bytes in the outbox.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether everything has been written and flushed.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0 && !self.unflushed
    }

    /// Discards all queued bytes and returns their number.
    pub(super) fn discard(&mut self) -> usize {
        std::mem::take(self).len
    }

    /// Writes until the outbox is empty or `stream` would block. Adds the number of bytes written
    /// to `sent`. Ready when everything is written and flushed.
    pub(super) fn poll_send<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
        sent: &mut usize,
    ) -> Poll<io::Result<()>> {
        let mut stream = Pin::new(stream);
        while let Some(first) = self.chunks.front() {
            let taken = if self.chunks.len() == 1 {
                ready!(stream.as_mut().poll_write(context, first))?
            } else {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let count = self.chunks.len().min(SLICES_MAX);
                for (slice, chunk) in slices.iter_mut().zip(&self.chunks) {
                    *slice = IoSlice::new(chunk);
                }
                ready!(stream.as_mut().poll_write_vectored(context, &slices[..count]))?
            };
            if taken == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            *sent += taken;
            self.unflushed = true;
            self.advance(taken);
        }
        // Free the queue's allocation, since most connections are idle most of the time.
        self.chunks = VecDeque::new();
        // Flushing is a no-op on TCP, but a TLS or simulated stream may buffer bytes until flushed.
        ready!(stream.poll_flush(context))?;
        self.unflushed = false;
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut taken: usize) {
        self.len -= taken;
        while let Some(first) = self.chunks.front_mut() {
            if taken < first.len() {
                first.advance(taken);
                return;
            }
            taken -= first.len();
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AsyncWrite, Bytes, Context, IoSlice, Pin, Poll, WriteBuffer, io};
    use std::task::Waker;

    /// A writer that accepts up to `capacity` bytes in each of the first `calls` calls, then
    /// blocks.
    struct LimitedWriter {
        capacity: usize,
        calls: usize,
        taken: Vec<u8>,
    }

    impl AsyncWrite for LimitedWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.calls == 0 {
                return Poll::Pending;
            }
            self.calls -= 1;
            let count = bytes.len().min(self.capacity);
            self.taken.extend_from_slice(&bytes[..count]);
            Poll::Ready(Ok(count))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            context: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let joined: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
            self.poll_write(context, &joined)
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn partial_writes_preserve_order() {
        for capacity in 1..12 {
            let mut outbox = WriteBuffer::default();
            for chunk in ["ab", "", "cde", "f"] {
                outbox.push(Bytes::from_static(chunk.as_bytes()));
            }
            assert_eq!(outbox.len(), 6);
            let mut stream = LimitedWriter { capacity, calls: 1, taken: Vec::new() };
            let mut context = Context::from_waker(Waker::noop());
            let mut sent = 0;
            let first = outbox.poll_send(&mut stream, &mut context, &mut sent);
            assert_eq!(first.is_pending(), capacity < 6, "capacity {capacity}");
            assert_eq!(sent, capacity.min(6));
            stream.calls = 6;
            assert!(outbox.poll_send(&mut stream, &mut context, &mut sent).is_ready());
            assert_eq!((stream.taken.as_slice(), sent, outbox.len()), (b"abcdef".as_slice(), 6, 0));
        }
    }

    /// A writer that accepts everything, but completes only the second flush.
    #[derive(Default)]
    struct SlowFlushWriter {
        flushes: u32,
    }

    impl AsyncWrite for SlowFlushWriter {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.flushes += 1;
            if self.flushes < 2 { Poll::Pending } else { Poll::Ready(Ok(())) }
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn outbox_is_not_empty_until_flushed() {
        let mut outbox = WriteBuffer::default();
        outbox.push(Bytes::from_static(b"x"));
        let (mut stream, mut sent) = (SlowFlushWriter::default(), 0);
        let mut context = Context::from_waker(Waker::noop());
        assert!(outbox.poll_send(&mut stream, &mut context, &mut sent).is_pending());
        assert_eq!(outbox.len(), 0);
        assert!(!outbox.is_empty());
        assert!(outbox.poll_send(&mut stream, &mut context, &mut sent).is_ready());
        assert!(outbox.is_empty() && sent == 1);
    }

    #[test]
    fn long_queue_is_split_over_vectored_writes() {
        let mut outbox = WriteBuffer::default();
        for _ in 0..1000 {
            outbox.push(Bytes::from_static(b"x"));
        }
        let mut stream = LimitedWriter { capacity: usize::MAX, calls: 4, taken: Vec::new() };
        let mut sent = 0;
        let sending = outbox.poll_send(&mut stream, &mut Context::from_waker(Waker::noop()), &mut sent);
        assert!(sending.is_ready() && outbox.is_empty());
        assert_eq!((sent, stream.calls), (1000, 0));
    }
}
