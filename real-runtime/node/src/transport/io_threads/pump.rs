//! Copies bytes between an offloaded socket and its pipe, on an I/O thread.

use super::transfer::{Socket, pack};
use crate::transport::offload::pipe::{
    HalfPipe, KEPT_BYTES_MAX, PipeCloseReason, PipeSide, SocketPipe, lock,
};
use crate::transport::offload::wake_queue::WakeQueue;
use bytes::{Buf as _, Bytes};
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

/// Maximum number of reads per poll before the task yields to other sockets.
const READS_PER_POLL: usize = 4;

/// The read buffer that all sockets of a thread share.
pub(super) type ReadBuffer = Rc<RefCell<Box<[u8]>>>;

/// The task that serves one offloaded socket.
pub(super) struct SocketPump {
    /// `None` once the socket has been returned to the node's thread.
    socket: Option<Socket>,
    end: PipeEnd,
}

/// The I/O thread's end of the byte pipe between an offloaded socket and the node's thread.
struct PipeEnd {
    pipe: Arc<SocketPipe<Socket>>,
    wake_queue: Rc<WakeQueue<Socket>>,
    read_buffer: ReadBuffer,
    /// Bytes taken from the pipe but not yet written to the socket.
    writing: Bytes,
}

impl SocketPump {
    pub(super) fn new(
        socket: Socket,
        pipe: Arc<SocketPipe<Socket>>,
        wake_queue: Rc<WakeQueue<Socket>>,
        read_buffer: ReadBuffer,
    ) -> Self {
        SocketPump {
            socket: Some(socket),
            end: PipeEnd { pipe, wake_queue, read_buffer, writing: Bytes::new() },
        }
    }

    /// Returns the socket to the node's thread if no output is pending and neither direction has
    /// ended. True on success.
    fn return_socket(&mut self) -> bool {
        let PipeEnd { pipe, wake_queue, .. } = &self.end;
        let mut outbound = lock(&pipe.outbound);
        let has_ended = outbound.end.is_some() || lock(&pipe.inbound).end.is_some();
        if has_ended || !outbound.buffer.is_empty() {
            return false;
        }
        match self.socket.take().map(pack) {
            Some(Ok((in_transit, _))) => *lock(&pipe.returned) = Some(in_transit),
            Some(Err(stream)) => {
                self.socket = Some(stream);
                pipe.is_recalled.store(false, Ordering::Release);
                return false;
            }
            None => return true,
        }
        outbound.end = Some(PipeCloseReason::Returned);
        drop(outbound);
        lock(&pipe.inbound).end = Some(PipeCloseReason::Returned);
        wake_queue.notify(pipe);
        true
    }
}

impl PipeEnd {
    /// Writes the pipe's outgoing bytes to the socket. Ready when none are left.
    fn poll_send(&mut self, socket: &mut Socket, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.writing.is_empty() {
                let mut half = lock(&self.pipe.outbound);
                if half.buffer.is_empty() {
                    let is_last = half.end == Some(PipeCloseReason::ShutdownRequested);
                    drop(half);
                    return self.poll_flush(socket, is_last, context);
                }
                self.writing = match half.buffer.capacity() > KEPT_BYTES_MAX {
                    true => std::mem::take(&mut half.buffer).freeze(),
                    false => half.buffer.split().freeze(),
                };
                half.taken = self.writing.len();
            }
            let count = ready!(Pin::new(&mut *socket).poll_write(context, &self.writing))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.writing.advance(count);
            let mut half = lock(&self.pipe.outbound);
            half.taken = self.writing.len();
            if half.should_wake_writer() {
                drop(half);
                self.wake_queue.notify(&self.pipe);
            }
        }
    }

    /// Flushes the socket once the pipe is empty. If `is_last`, shuts down the write side and
    /// notifies the connection.
    fn poll_flush(
        &mut self,
        socket: &mut Socket,
        is_last: bool,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        // Even an empty slice would keep the whole allocation alive.
        self.writing = Bytes::new();
        let mut socket = Pin::new(socket);
        if !is_last {
            return socket.poll_flush(context);
        }
        ready!(socket.as_mut().poll_shutdown(context))?;
        lock(&self.pipe.outbound).end = Some(PipeCloseReason::ShutdownComplete);
        self.wake_queue.notify(&self.pipe);
        Poll::Ready(Ok(()))
    }

    /// Reads from the socket into the pipe. Ready once the inbound direction has ended.
    fn poll_receive(&mut self, socket: &mut Socket, context: &mut Context<'_>) -> Poll<()> {
        let mut read_buffer = self.read_buffer.borrow_mut();
        for _ in 0..READS_PER_POLL {
            let free_capacity = {
                let mut half = lock(&self.pipe.inbound);
                if half.end.is_some() {
                    return Poll::Ready(());
                }
                half.is_writer_blocked = half.free_capacity() == 0;
                half.free_capacity()
            };
            if free_capacity == 0 {
                return Poll::Pending;
            }
            let mut read = ReadBuf::new(&mut read_buffer[..free_capacity]);
            let result = ready!(Pin::new(&mut *socket).poll_read(context, &mut read));
            let mut half = lock(&self.pipe.inbound);
            match result {
                Ok(()) if !read.filled().is_empty() => half.buffer.extend_from_slice(read.filled()),
                Ok(()) => half.end = Some(PipeCloseReason::ShutdownRequested),
                Err(error) => {
                    half.end = Some(PipeCloseReason::Failed(error.kind()));
                    half.error = Some(error);
                }
            }
            drop(half);
            self.wake_queue.notify(&self.pipe);
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether the pipe holds received bytes that the node's thread has not read yet. If so, this
    /// task is woken when they are read.
    fn is_unread(&self) -> bool {
        let mut half = lock(&self.pipe.inbound);
        half.is_writer_blocked = !half.buffer.is_empty();
        half.is_writer_blocked
    }
}

impl Future for SocketPump {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let pump = &mut *self;
        let (Some(socket), end) = (&mut pump.socket, &mut pump.end) else { return Poll::Ready(()) };
        end.pipe.register_waker(PipeSide::Socket, context);
        // Read before sending, so that the bytes written just before the drop are sent too.
        let is_proxy_dropped = end.pipe.is_proxy_dropped.load(Ordering::Acquire);
        let has_failed = |half: &HalfPipe| matches!(half.end, Some(PipeCloseReason::Failed(_)));
        let mut is_all_sent = false;
        if !has_failed(&lock(&end.pipe.outbound)) {
            match end.poll_send(socket, context) {
                Poll::Ready(Ok(())) => is_all_sent = true,
                Poll::Ready(Err(error)) => {
                    let mut half = lock(&end.pipe.outbound);
                    (half.end, half.taken) = (Some(PipeCloseReason::Failed(error.kind())), 0);
                    half.buffer.clear();
                    drop(half);
                    end.writing = Bytes::new();
                    end.wake_queue.notify(&end.pipe);
                }
                Poll::Pending => {}
            }
        }
        // Stop once the client connection has dropped its end of the pipe. Any final output has
        // been either flushed or abandoned by then.
        if is_proxy_dropped {
            return Poll::Ready(());
        }
        // If the node's thread has requested the socket back, return it only once all output is
        // sent. Keep reading until then: the client may not read until it has finished writing.
        if is_all_sent && end.pipe.is_recalled.load(Ordering::Acquire) {
            if end.is_unread() {
                return Poll::Pending;
            }
            if pump.return_socket() {
                return Poll::Ready(());
            }
        }
        if let Some(socket) = &mut pump.socket {
            let _ = pump.end.poll_receive(socket, context);
        }
        Poll::Pending
    }
}

impl Drop for SocketPump {
    /// Ends both directions of the pipe, so that the client connection does not wait forever for
    /// this dropped task.
    fn drop(&mut self) {
        let PipeEnd { pipe, wake_queue, .. } = &self.end;
        if pipe.is_proxy_dropped.load(Ordering::Acquire) {
            return;
        }
        let aborted = Some(PipeCloseReason::Failed(io::ErrorKind::ConnectionAborted));
        let mut half = lock(&pipe.inbound);
        half.end = half.end.or(aborted);
        drop(half);
        let mut half = lock(&pipe.outbound);
        half.end = half.end.filter(|end| *end != PipeCloseReason::ShutdownRequested).or(aborted);
        drop(half);
        wake_queue.notify(pipe);
    }
}
