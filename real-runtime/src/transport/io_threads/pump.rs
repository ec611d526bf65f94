//! Copies bytes between an offloaded socket and its pipe, on an I/O thread.

use super::transfer::{Socket, pack};
use crate::transport::offload::pipe::{End, Pipe, Side, Way, lock};
use crate::transport::offload::wake_queue::Line;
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
const READS_A_POLL: usize = 4;

/// The read buffer that all sockets of a thread share.
pub(super) type Scratch = Rc<RefCell<Box<[u8]>>>;

/// The task that serves one offloaded socket.
pub(super) struct Pump {
    /// `None` once the socket has been returned to the node's thread.
    socket: Option<Socket>,
    end: PipeEnd,
}

/// The socket's end of a pipe.
struct PipeEnd {
    pipe: Arc<Pipe<Socket>>,
    line: Rc<Line<Socket>>,
    scratch: Scratch,
    /// Bytes taken from the pipe but not yet written to the socket.
    writing: Bytes,
}

impl Pump {
    pub(super) fn new(
        socket: Socket,
        pipe: Arc<Pipe<Socket>>,
        line: Rc<Line<Socket>>,
        scratch: Scratch,
    ) -> Self {
        Pump { socket: Some(socket), end: PipeEnd { pipe, line, scratch, writing: Bytes::new() } }
    }

    /// Returns the socket to the node's thread if no output is pending and neither direction has
    /// ended. True on success.
    fn give_back(&mut self) -> bool {
        let PipeEnd { pipe, line, .. } = &self.end;
        let mut outward = lock(&pipe.outward);
        let has_ended = outward.end.is_some() || lock(&pipe.inward).end.is_some();
        if has_ended || !outward.buffer.is_empty() {
            return false;
        }
        match self.socket.take().map(pack) {
            Some(Ok((parcel, _))) => *lock(&pipe.returned) = Some(parcel),
            Some(Err(stays)) => {
                self.socket = Some(stays);
                pipe.is_recalled.store(false, Ordering::Release);
                return false;
            }
            None => return true,
        }
        outward.end = Some(End::Returned);
        drop(outward);
        lock(&pipe.inward).end = Some(End::Returned);
        line.tell(pipe);
        true
    }
}

impl PipeEnd {
    /// Writes the pipe's outgoing bytes to the socket. Ready when none are left.
    fn poll_send(&mut self, socket: &mut Socket, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.writing.is_empty() {
                let mut way = lock(&self.pipe.outward);
                if way.buffer.is_empty() {
                    let is_last = way.end == Some(End::Said);
                    drop(way);
                    return self.poll_flush(socket, is_last, context);
                }
                self.writing = way.buffer.split().freeze();
                way.taken = self.writing.len();
            }
            let count = ready!(Pin::new(&mut *socket).poll_write(context, &self.writing))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.writing.advance(count);
            let mut way = lock(&self.pipe.outward);
            way.taken = self.writing.len();
            if way.should_wake_writer() {
                drop(way);
                self.line.tell(&self.pipe);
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
        lock(&self.pipe.outward).end = Some(End::Arrived);
        self.line.tell(&self.pipe);
        Poll::Ready(Ok(()))
    }

    /// Reads from the socket into the pipe. Ready once the inbound direction has ended.
    fn poll_receive(&mut self, socket: &mut Socket, context: &mut Context<'_>) -> Poll<()> {
        let mut scratch = self.scratch.borrow_mut();
        for _ in 0..READS_A_POLL {
            let room = {
                let mut way = lock(&self.pipe.inward);
                if way.end.is_some() {
                    return Poll::Ready(());
                }
                way.is_awaited = way.room() == 0;
                way.room()
            };
            if room == 0 {
                return Poll::Pending;
            }
            let mut read = ReadBuf::new(&mut scratch[..room]);
            let result = ready!(Pin::new(&mut *socket).poll_read(context, &mut read));
            let mut way = lock(&self.pipe.inward);
            match result {
                Ok(()) if !read.filled().is_empty() => way.buffer.extend_from_slice(read.filled()),
                Ok(()) => way.end = Some(End::Said),
                Err(error) => way.end = Some(End::Failed(error.kind())),
            }
            drop(way);
            self.line.tell(&self.pipe);
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether the pipe holds bytes that the connection has not read. If so, requests a wake-up for
    /// when it reads them.
    fn is_unread(&self) -> bool {
        let mut way = lock(&self.pipe.inward);
        way.is_awaited = !way.buffer.is_empty();
        way.is_awaited
    }
}

impl Future for Pump {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let pump = &mut *self;
        let (Some(socket), end) = (&mut pump.socket, &mut pump.end) else { return Poll::Ready(()) };
        end.pipe.listen(Side::Socket, context);
        let has_failed = |way: &Way| matches!(way.end, Some(End::Failed(_)));
        let mut is_all_sent = false;
        if !has_failed(&lock(&end.pipe.outward)) {
            match end.poll_send(socket, context) {
                Poll::Ready(Ok(())) => is_all_sent = true,
                Poll::Ready(Err(error)) => {
                    let mut way = lock(&end.pipe.outward);
                    (way.end, way.taken) = (Some(End::Failed(error.kind())), 0);
                    way.buffer.clear();
                    drop(way);
                    end.writing = Bytes::new();
                    end.line.tell(&end.pipe);
                }
                Poll::Pending => {}
            }
        }
        // The connection is gone, and has either flushed its last bytes or abandoned them.
        if end.pipe.is_left.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        // While output is blocked, postpone the recall and keep reading: the client may not read
        // until it has finished writing.
        if is_all_sent && end.pipe.is_recalled.load(Ordering::Acquire) {
            if end.is_unread() {
                return Poll::Pending;
            }
            if pump.give_back() {
                return Poll::Ready(());
            }
        }
        if let Some(socket) = &mut pump.socket {
            let _ = pump.end.poll_receive(socket, context);
        }
        Poll::Pending
    }
}

impl Drop for Pump {
    /// Ends both directions, so that the connection never waits for a task that is gone.
    fn drop(&mut self) {
        let PipeEnd { pipe, line, .. } = &self.end;
        let aborted = Some(End::Failed(io::ErrorKind::ConnectionAborted));
        let mut way = lock(&pipe.inward);
        way.end = way.end.or(aborted);
        drop(way);
        let mut way = lock(&pipe.outward);
        way.end = way.end.filter(|end| *end != End::Said).or(aborted);
        drop(way);
        line.tell(pipe);
    }
}
