//! A bounded, bidirectional byte pipe between a socket on an I/O thread and its connection on the
//! node's thread.

use bytes::BytesMut;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};

/// A socket in transit between threads. Calling the closure registers the socket with the calling
/// thread's runtime.
pub(crate) type SocketInTransit<S> = Box<dyn FnOnce() -> io::Result<S> + Send>;

/// Capacity of each direction of a pipe, comparable to a socket buffer.
pub(crate) const PIPE_BYTES_MAX: usize = 64 << 10;
/// A buffer that has grown beyond this is freed when it becomes empty.
pub(crate) const KEPT_BYTES_MAX: usize = 4 << 10;

/// One of the two ends of a pipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PipeSide {
    /// The node's thread, which runs the connection.
    Core = 0,
    /// The I/O thread, which owns the socket.
    Socket = 1,
}

impl PipeSide {
    pub(crate) fn other(self) -> PipeSide {
        match self {
            PipeSide::Core => PipeSide::Socket,
            PipeSide::Socket => PipeSide::Core,
        }
    }
}

/// The state shared by an offloaded socket and its connection.
pub(crate) struct SocketPipe<S> {
    /// Bytes from the client.
    pub(crate) inbound: Mutex<HalfPipe>,
    /// Bytes to the client.
    pub(crate) outbound: Mutex<HalfPipe>,
    /// Set when the connection has dropped its end of the pipe.
    pub(crate) is_proxy_dropped: AtomicBool,
    /// Set when the node's thread has requested the socket back.
    pub(crate) is_recalled: AtomicBool,
    /// The socket, while it is being returned to the node's thread.
    pub(crate) returned: Mutex<Option<SocketInTransit<S>>>,
    wake_slots: [WakeSlot; 2],
}

/// One direction of a pipe.
#[derive(Debug, Default)]
pub(crate) struct HalfPipe {
    pub(crate) buffer: BytesMut,
    /// Number of bytes taken from `buffer` but not yet written to the socket.
    pub(crate) taken: usize,
    /// Whether the writing side is waiting for free capacity.
    pub(crate) is_writer_blocked: bool,
    pub(crate) end: Option<PipeCloseReason>,
    /// The cause of a failed read, until the connection takes it for its log message.
    pub(crate) error: Option<io::Error>,
}

/// How one direction of a pipe has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PipeCloseReason {
    /// The writer has shut down. No bytes follow those in the buffer.
    ShutdownRequested,
    /// The writer has shut down, and all bytes have been written to the socket.
    ShutdownComplete,
    /// All bytes have been delivered, and the socket is being returned to the node's thread.
    Returned,
    /// The socket has failed.
    Failed(ErrorKind),
}

/// The wake-up state of one end of a pipe.
#[derive(Debug)]
struct WakeSlot {
    /// Whether a wake-up is queued but not yet delivered.
    is_pending: AtomicBool,
    waker: Mutex<Waker>,
}

impl<S> SocketPipe<S> {
    pub(crate) fn new() -> Arc<Self> {
        let slot =
            || WakeSlot { is_pending: AtomicBool::new(false), waker: Mutex::new(Waker::noop().clone()) };
        let (inbound, outbound, is_proxy_dropped, is_recalled, returned) = Default::default();
        Arc::new(SocketPipe {
            inbound,
            outbound,
            is_proxy_dropped,
            is_recalled,
            returned,
            wake_slots: [slot(), slot()],
        })
    }

    /// Registers the waker of the task on `side`.
    pub(crate) fn register_waker(&self, side: PipeSide, context: &Context<'_>) {
        let mut waker = lock(&self.wake_slots[side as usize].waker);
        if !waker.will_wake(context.waker()) {
            waker.clone_from(context.waker());
        }
    }

    /// Marks a wake-up as pending for `side`. Returns false if one was already pending.
    pub(crate) fn mark_pending(&self, side: PipeSide) -> bool {
        !self.wake_slots[side as usize].is_pending.swap(true, Ordering::AcqRel)
    }

    /// Wakes the task on `side` and clears the pending flag, so that later events queue a new
    /// wake-up.
    pub(crate) fn wake(&self, side: PipeSide) {
        let slot = &self.wake_slots[side as usize];
        slot.is_pending.swap(false, Ordering::AcqRel);
        lock(&slot.waker).wake_by_ref();
    }
}

impl HalfPipe {
    /// The free capacity in bytes.
    pub(crate) fn free_capacity(&self) -> usize {
        PIPE_BYTES_MAX.saturating_sub(self.buffer.len() + self.taken)
    }

    /// Whether a blocked writer should be woken, because half the capacity is free. If so, clears
    /// the waiting flag.
    pub(crate) fn should_wake_writer(&mut self) -> bool {
        self.is_writer_blocked
            && self.free_capacity() >= PIPE_BYTES_MAX / 2
            && std::mem::take(&mut self.is_writer_blocked)
    }
}

/// Locks `mutex`, ignoring poisoning. The critical sections only move data, so a panic leaves no
/// inconsistent state.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
