//! A bounded, bidirectional byte pipe between a socket on an I/O thread and its connection on the
//! node's thread.

use super::transfer::SocketInTransit;
use super::wake_queue::Line;
use crate::transport::tls::SecureStream;
use bytes::{Buf as _, BytesMut};
use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Capacity of each direction of a pipe, comparable to a socket buffer.
pub(super) const PIPE_BYTES_MAX: usize = 64 << 10;
/// A buffer that has grown beyond this is freed when it becomes empty.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// One of the two ends of a pipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// The node's thread, which runs the connection.
    Core = 0,
    /// The I/O thread, which owns the socket.
    Socket = 1,
}

impl Side {
    pub(super) fn other(self) -> Side {
        match self {
            Side::Core => Side::Socket,
            Side::Socket => Side::Core,
        }
    }
}

/// The state shared by an offloaded socket and its connection.
pub(super) struct Pipe {
    /// Bytes from the client.
    pub(super) inward: Mutex<Way>,
    /// Bytes to the client.
    pub(super) outward: Mutex<Way>,
    /// Set when the connection has dropped its end of the pipe.
    pub(super) is_left: AtomicBool,
    /// Set when the node's thread has requested the socket back.
    pub(super) is_recalled: AtomicBool,
    /// The socket, while it is being returned to the node's thread.
    pub(super) returned: Mutex<Option<SocketInTransit>>,
    bells: [WakeSlot; 2],
}

/// One direction of a pipe.
#[derive(Debug, Default)]
pub(super) struct Way {
    pub(super) buffer: BytesMut,
    /// Number of bytes taken from `buffer` but not yet written to the socket.
    pub(super) taken: usize,
    /// Whether the writing side is waiting for free capacity.
    pub(super) is_awaited: bool,
    pub(super) end: Option<End>,
}

/// How one direction of a pipe has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The writer has shut down. No bytes follow those in the buffer.
    Said,
    /// The writer has shut down, and all bytes have been written to the socket.
    Arrived,
    /// All bytes have been delivered, and the socket is being returned to the node's thread.
    Returned,
    /// The socket has failed.
    Failed(ErrorKind),
}

/// The wake-up state of one end of a pipe.
#[derive(Debug)]
struct WakeSlot {
    /// Whether a wake-up is queued but not yet delivered.
    is_rung: AtomicBool,
    waker: Mutex<Waker>,
}

impl Pipe {
    pub(super) fn new() -> Arc<Pipe> {
        let bell = || WakeSlot { is_rung: AtomicBool::new(false), waker: Mutex::new(Waker::noop().clone()) };
        let (inward, outward, is_left, is_recalled, returned) = Default::default();
        Arc::new(Pipe { inward, outward, is_left, is_recalled, returned, bells: [bell(), bell()] })
    }

    /// Registers the waker of the task on `side`.
    pub(super) fn listen(&self, side: Side, context: &Context<'_>) {
        let mut waker = lock(&self.bells[side as usize].waker);
        if !waker.will_wake(context.waker()) {
            waker.clone_from(context.waker());
        }
    }

    /// Marks a wake-up as pending for `side`. Returns false if one was already pending.
    pub(super) fn ring(&self, side: Side) -> bool {
        !self.bells[side as usize].is_rung.swap(true, Ordering::AcqRel)
    }

    /// Wakes the task on `side` and clears the pending flag, so that later events queue a new
    /// wake-up.
    pub(super) fn answer(&self, side: Side) {
        let bell = &self.bells[side as usize];
        bell.is_rung.swap(false, Ordering::AcqRel);
        lock(&bell.waker).wake_by_ref();
    }
}

impl Way {
    /// The free capacity in bytes.
    pub(super) fn room(&self) -> usize {
        PIPE_BYTES_MAX.saturating_sub(self.buffer.len() + self.taken)
    }

    /// Whether a blocked writer should be woken, because half the capacity is free. If so, clears
    /// the waiting flag.
    pub(super) fn should_wake_writer(&mut self) -> bool {
        self.is_awaited && self.room() >= PIPE_BYTES_MAX / 2 && std::mem::take(&mut self.is_awaited)
    }
}

/// Locks `mutex`, ignoring poisoning. The critical sections only move data, so a panic leaves no
/// inconsistent state.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The connection's end of a pipe: a proxy for the offloaded socket. Once the socket has been
/// returned, I/O is delegated to it directly.
pub struct OffloadedSocket {
    pipe: Arc<Pipe>,
    line: Rc<Line>,
    home: Option<Box<SecureStream<TcpStream>>>,
}

impl OffloadedSocket {
    pub(super) fn new(pipe: Arc<Pipe>, line: Rc<Line>) -> Self {
        OffloadedSocket { pipe, line, home: None }
    }

    /// Whether the socket is on the thread that `line` leads to, and has not been recalled.
    pub(super) fn is_at(&self, line: &Rc<Line>) -> bool {
        Rc::ptr_eq(&self.line, line) && !self.pipe.is_recalled.load(Ordering::Relaxed)
    }

    /// Requests the socket back. It is returned once the pipe is empty in both directions.
    pub(crate) fn recall(&self) {
        if !self.pipe.is_recalled.swap(true, Ordering::AcqRel) {
            self.line.tell(&self.pipe);
        }
    }

    /// Takes the returned socket. `None` until an I/O call on this proxy has noticed the return.
    pub(super) fn take_returned_socket(&mut self) -> Option<SecureStream<TcpStream>> {
        self.home.take().map(|home| *home)
    }

    /// The returned socket, which is registered with this thread's runtime on first use.
    fn returned_socket(&mut self) -> io::Result<Pin<&mut SecureStream<TcpStream>>> {
        if self.home.is_none() {
            let parcel = lock(&self.pipe.returned).take().ok_or(ErrorKind::NotConnected)?;
            self.home = Some(Box::new(parcel()?));
        }
        self.home.as_deref_mut().map(Pin::new).ok_or_else(|| ErrorKind::NotConnected.into())
    }

    /// Number of bytes not yet written to the socket.
    #[cfg(test)]
    pub(super) fn waiting_bytes(&self) -> usize {
        PIPE_BYTES_MAX - lock(&self.pipe.outward).room()
    }
}

impl AsyncRead for OffloadedSocket {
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

impl AsyncWrite for OffloadedSocket {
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

impl Drop for OffloadedSocket {
    fn drop(&mut self) {
        self.pipe.is_left.store(true, Ordering::Release);
        self.line.tell(&self.pipe);
    }
}

impl fmt::Debug for OffloadedSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OffloadedSocket { pipe, home, .. } = self;
        let (inward, outward) = (lock(&pipe.inward), lock(&pipe.outward));
        f.debug_struct("Distant")
            .field("inward", &*inward)
            .field("outward", &*outward)
            .field("home", home)
            .finish_non_exhaustive()
    }
}
