//! The proxy stream that stands in for an offloaded socket on the node's thread.

use super::pipe::{KEPT_BYTES_MAX, PipeCloseReason, PipeSide, SocketPipe, lock};
use super::wake_queue::WakeQueue;
use crate::transport::tls::PeerIdentity;
use bytes::{Buf as _, BytesMut};
use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The connection's end of a pipe: a proxy for the offloaded socket. Once the socket has been
/// returned, I/O is delegated to it directly.
pub struct SocketProxy<S> {
    pipe: Arc<SocketPipe<S>>,
    wake_queue: Rc<WakeQueue<S>>,
    returned_socket: Option<Box<S>>,
    /// Set if the I/O thread has performed the TLS handshake. Otherwise an identity moves with its socket.
    pub(crate) identity: Option<Box<PeerIdentity>>,
}

impl<S: Unpin> SocketProxy<S> {
    pub(crate) fn new(pipe: Arc<SocketPipe<S>>, wake_queue: Rc<WakeQueue<S>>) -> Self {
        SocketProxy { pipe, wake_queue, returned_socket: None, identity: None }
    }

    /// Whether this socket is offloaded to the I/O thread behind `wake_queue`. False once the
    /// node's thread has requested the socket back.
    pub(crate) fn is_served_by(&self, wake_queue: &Rc<WakeQueue<S>>) -> bool {
        Rc::ptr_eq(&self.wake_queue, wake_queue) && !self.pipe.is_recalled.load(Ordering::Relaxed)
    }

    /// Requests the socket back. It is returned once the pipe is empty in both directions.
    pub(crate) fn recall(&self) {
        if !self.pipe.is_recalled.swap(true, Ordering::AcqRel) {
            self.wake_queue.notify(&self.pipe);
        }
    }

    /// Takes the socket that the I/O thread has given back. `None` until a read or write on this
    /// proxy has detected that the socket is back.
    pub(crate) fn take_returned_socket(&mut self) -> Option<S> {
        self.returned_socket.take().map(|returned_socket| *returned_socket)
    }

    /// The socket that the I/O thread has given back. Registers it with this thread's runtime on
    /// first use.
    fn returned_socket(&mut self) -> io::Result<Pin<&mut S>> {
        if self.returned_socket.is_none() {
            let in_transit = lock(&self.pipe.returned).take().ok_or(ErrorKind::NotConnected)?;
            self.returned_socket = Some(Box::new(in_transit()?));
        }
        self.returned_socket.as_deref_mut().map(Pin::new).ok_or_else(|| ErrorKind::NotConnected.into())
    }

    /// Number of bytes not yet written to the socket.
    #[cfg(test)]
    pub(crate) fn waiting_bytes(&self) -> usize {
        super::pipe::PIPE_BYTES_MAX - lock(&self.pipe.outbound).free_capacity()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SocketProxy<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pipe.register_waker(PipeSide::Core, context);
        let mut half = lock(&self.pipe.inbound);
        if half.buffer.is_empty() {
            return match half.end {
                Some(PipeCloseReason::Returned) => {
                    drop(half);
                    self.returned_socket()?.poll_read(context, into)
                }
                None => Poll::Pending,
                Some(PipeCloseReason::ShutdownRequested | PipeCloseReason::ShutdownComplete) => {
                    Poll::Ready(Ok(()))
                }
                Some(PipeCloseReason::Failed(kind)) => {
                    Poll::Ready(Err(half.error.take().unwrap_or_else(|| kind.into())))
                }
            };
        }
        let count = half.buffer.len().min(into.remaining());
        into.put_slice(&half.buffer[..count]);
        half.buffer.advance(count);
        // `capacity` would omit the part of the allocation that has been read.
        if half.buffer.is_empty() && half.buffer.try_reclaim(KEPT_BYTES_MAX + 1) {
            half.buffer = BytesMut::new();
        }
        let should_notify = half.should_wake_writer();
        drop(half);
        if should_notify {
            self.wake_queue.notify(&self.pipe);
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
        self.pipe.register_waker(PipeSide::Core, context);
        let mut half = lock(&self.pipe.outbound);
        match half.end {
            None => {}
            Some(PipeCloseReason::Returned) => {
                drop(half);
                return self.returned_socket()?.poll_write_vectored(context, slices);
            }
            Some(PipeCloseReason::Failed(kind)) => return Poll::Ready(Err(kind.into())),
            Some(PipeCloseReason::ShutdownRequested | PipeCloseReason::ShutdownComplete) => {
                return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
            }
        }
        let capacity = half.free_capacity();
        if capacity == 0 {
            half.is_writer_blocked = true;
            return Poll::Pending;
        }
        let before = half.buffer.len();
        for slice in slices {
            let left = capacity - (half.buffer.len() - before);
            half.buffer.extend_from_slice(&slice[..slice.len().min(left)]);
        }
        let count = half.buffer.len() - before;
        drop(half);
        self.wake_queue.notify(&self.pipe);
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.returned_socket {
            Some(returned_socket) => Pin::new(&mut **returned_socket).poll_flush(context),
            None => Poll::Ready(Ok(())),
        }
    }

    /// Ready once all bytes are written and the socket's write side is shut down.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pipe.register_waker(PipeSide::Core, context);
        let mut half = lock(&self.pipe.outbound);
        match half.end {
            Some(PipeCloseReason::Returned) => {
                drop(half);
                self.returned_socket()?.poll_shutdown(context)
            }
            Some(PipeCloseReason::ShutdownComplete) => Poll::Ready(Ok(())),
            Some(PipeCloseReason::Failed(kind)) => Poll::Ready(Err(kind.into())),
            Some(PipeCloseReason::ShutdownRequested) => Poll::Pending,
            None => {
                half.end = Some(PipeCloseReason::ShutdownRequested);
                drop(half);
                self.wake_queue.notify(&self.pipe);
                Poll::Pending
            }
        }
    }
}

impl<S> Drop for SocketProxy<S> {
    fn drop(&mut self) {
        self.pipe.is_proxy_dropped.store(true, Ordering::Release);
        self.wake_queue.notify(&self.pipe);
    }
}

impl<S: fmt::Debug> fmt::Debug for SocketProxy<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SocketProxy { pipe, returned_socket, .. } = self;
        let (inbound, outbound) = (lock(&pipe.inbound), lock(&pipe.outbound));
        f.debug_struct("SocketProxy")
            .field("inbound", &*inbound)
            .field("outbound", &*outbound)
            .field("returned_socket", returned_socket)
            .finish_non_exhaustive()
    }
}
