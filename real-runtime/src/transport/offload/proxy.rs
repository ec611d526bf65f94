//! The proxy stream that stands in for an offloaded socket on the node's thread.

use super::pipe::{End, Pipe, Side, lock};
use super::wake_queue::Line;
use bytes::{Buf as _, BytesMut};
use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A buffer that has grown beyond this is freed when it becomes empty.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// The connection's end of a pipe: a proxy for the offloaded socket. Once the socket has been
/// returned, I/O is delegated to it directly.
pub struct SocketProxy<S> {
    pipe: Arc<Pipe<S>>,
    line: Rc<Line<S>>,
    home: Option<Box<S>>,
}

impl<S: Unpin> SocketProxy<S> {
    pub(crate) fn new(pipe: Arc<Pipe<S>>, line: Rc<Line<S>>) -> Self {
        SocketProxy { pipe, line, home: None }
    }

    /// Whether the socket is on the thread that `line` leads to, and has not been recalled.
    pub(crate) fn is_at(&self, line: &Rc<Line<S>>) -> bool {
        Rc::ptr_eq(&self.line, line) && !self.pipe.is_recalled.load(Ordering::Relaxed)
    }

    /// Requests the socket back. It is returned once the pipe is empty in both directions.
    pub(crate) fn recall(&self) {
        if !self.pipe.is_recalled.swap(true, Ordering::AcqRel) {
            self.line.tell(&self.pipe);
        }
    }

    /// Takes the returned socket. `None` until an I/O call on this proxy has noticed the return.
    pub(crate) fn take_returned_socket(&mut self) -> Option<S> {
        self.home.take().map(|home| *home)
    }

    /// The returned socket, which is registered with this thread's runtime on first use.
    fn returned_socket(&mut self) -> io::Result<Pin<&mut S>> {
        if self.home.is_none() {
            let parcel = lock(&self.pipe.returned).take().ok_or(ErrorKind::NotConnected)?;
            self.home = Some(Box::new(parcel()?));
        }
        self.home.as_deref_mut().map(Pin::new).ok_or_else(|| ErrorKind::NotConnected.into())
    }

    /// Number of bytes not yet written to the socket.
    #[cfg(test)]
    pub(crate) fn waiting_bytes(&self) -> usize {
        super::pipe::PIPE_BYTES_MAX - lock(&self.pipe.outward).room()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SocketProxy<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pipe.listen(Side::Core, context);
        let mut way = lock(&self.pipe.inward);
        if way.buffer.is_empty() {
            return match way.end {
                Some(End::Returned) => {
                    drop(way);
                    self.returned_socket()?.poll_read(context, into)
                }
                None => Poll::Pending,
                Some(End::Said | End::Arrived) => Poll::Ready(Ok(())),
                Some(End::Failed(kind)) => Poll::Ready(Err(kind.into())),
            };
        }
        let count = way.buffer.len().min(into.remaining());
        into.put_slice(&way.buffer[..count]);
        way.buffer.advance(count);
        if way.buffer.is_empty() && way.buffer.capacity() > KEPT_BYTES_MAX {
            way.buffer = BytesMut::new();
        }
        let has_to_tell = way.should_wake_writer();
        drop(way);
        if has_to_tell {
            self.line.tell(&self.pipe);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SocketProxy<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.pipe.listen(Side::Core, context);
        let mut way = lock(&self.pipe.outward);
        match way.end {
            None => {}
            Some(End::Returned) => {
                drop(way);
                return self.returned_socket()?.poll_write_vectored(context, slices);
            }
            Some(End::Failed(kind)) => return Poll::Ready(Err(kind.into())),
            Some(End::Said | End::Arrived) => return Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
        }
        let room = way.room();
        if room == 0 {
            way.is_awaited = true;
            return Poll::Pending;
        }
        let before = way.buffer.len();
        for slice in slices {
            let left = room - (way.buffer.len() - before);
            way.buffer.extend_from_slice(&slice[..slice.len().min(left)]);
        }
        let count = way.buffer.len() - before;
        drop(way);
        self.line.tell(&self.pipe);
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.home {
            Some(home) => Pin::new(&mut **home).poll_flush(context),
            None => Poll::Ready(Ok(())),
        }
    }

    /// Ready once all bytes are written and the socket's write side is shut down.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pipe.listen(Side::Core, context);
        let mut way = lock(&self.pipe.outward);
        match way.end {
            Some(End::Returned) => {
                drop(way);
                self.returned_socket()?.poll_shutdown(context)
            }
            Some(End::Arrived) => Poll::Ready(Ok(())),
            Some(End::Failed(kind)) => Poll::Ready(Err(kind.into())),
            Some(End::Said) => Poll::Pending,
            None => {
                way.end = Some(End::Said);
                drop(way);
                self.line.tell(&self.pipe);
                Poll::Pending
            }
        }
    }
}

impl<S> Drop for SocketProxy<S> {
    fn drop(&mut self) {
        self.pipe.is_left.store(true, Ordering::Release);
        self.line.tell(&self.pipe);
    }
}

impl<S: fmt::Debug> fmt::Debug for SocketProxy<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SocketProxy { pipe, home, .. } = self;
        let (inward, outward) = (lock(&pipe.inward), lock(&pipe.outward));
        f.debug_struct("SocketProxy")
            .field("inward", &*inward)
            .field("outward", &*outward)
            .field("home", home)
            .finish_non_exhaustive()
    }
}
