//! The read buffer that all connections share.

use super::read_budget::ReadBudget;
use bytes::{BufMut as _, Bytes, BytesMut};
use std::future::Future as _;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Maximum number of bytes per read.
const READ_BYTES: usize = 64 << 10;
/// More buffer space is reserved when the spare capacity falls below this many bytes.
const SPARE_CAPACITY_MIN: usize = 16 << 10;
/// Reads smaller than this are copied, so that a long-lived message does not pin the whole buffer
/// in memory.
const COPIED_BELOW: usize = 1 << 10;

/// One read buffer for all sockets of a thread, so that an idle connection needs none.
#[derive(Debug, Default)]
pub(super) struct ReadBuffer {
    buffer: BytesMut,
}

/// The result of one read.
#[derive(Debug)]
pub(super) struct ReadResult {
    /// The bytes that were read. Empty at the end of the stream.
    pub(super) bytes: Bytes,
    /// Whether the read returned the maximum size, so that more bytes may be available.
    pub(super) filled: bool,
}

impl ReadBuffer {
    /// Reads at most `read_budget` bytes from `stream`.
    pub(super) fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        read_budget: ReadBudget,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<ReadResult>> {
        if self.buffer.capacity() < SPARE_CAPACITY_MIN {
            self.buffer.reserve(READ_BYTES);
        }
        let limit = self.buffer.capacity().min(read_budget.bytes());
        // `read_buf` keeps no state between polls, so creating a new future each time is safe.
        let count = ready!(pin!(stream.read_buf(&mut (&mut self.buffer).limit(limit))).poll(context))?;
        let bytes = if count < COPIED_BELOW {
            let copy = Bytes::copy_from_slice(&self.buffer);
            self.buffer.clear();
            copy
        } else {
            self.buffer.split().freeze()
        };
        Poll::Ready(Ok(ReadResult { bytes, filled: count == limit }))
    }
}

#[cfg(test)]
mod tests {
    use super::{COPIED_BELOW, Context, Poll, READ_BYTES, ReadBudget, ReadBuffer};
    use std::task::Waker;

    #[test]
    fn large_stream_is_read_completely() {
        let data: Vec<u8> = (0..300_000_u32).map(|i| i.to_le_bytes()[0]).collect();
        let mut stream = data.as_slice();
        let mut read_buffer = ReadBuffer::default();
        let mut context = Context::from_waker(Waker::noop());
        let mut kept = Vec::new();
        loop {
            let Poll::Ready(Ok(read)) = read_buffer.poll_read(&mut stream, ReadBudget::FULL, &mut context)
            else {
                panic!("a slice is always ready");
            };
            if read.bytes.is_empty() {
                break;
            }
            assert!(read.bytes.len() <= READ_BYTES);
            kept.push(read.bytes);
        }
        assert_eq!(kept.concat(), data);
    }

    #[test]
    fn small_read_does_not_pin_the_buffer() {
        let mut read_buffer = ReadBuffer::default();
        let mut stream: &[u8] = &[7; COPIED_BELOW - 1];
        let mut context = Context::from_waker(Waker::noop());
        let Poll::Ready(Ok(read)) = read_buffer.poll_read(&mut stream, ReadBudget::FULL, &mut context) else {
            panic!("a slice is always ready");
        };
        let before = read_buffer.buffer.as_ptr();
        assert_eq!(read.bytes.len(), COPIED_BELOW - 1);
        assert!(!read.filled);
        let mut more: &[u8] = &[8; 10];
        assert!(read_buffer.poll_read(&mut more, ReadBudget::FULL, &mut context).is_ready());
        assert_eq!(read_buffer.buffer.as_ptr(), before, "the same memory is read into again");
    }
}
