//! Socket offloading: the interface of a pool of I/O threads, and the pipe that connects an
//! offloaded socket to its connection. The pool itself is in `io_threads`.

pub(super) mod pipe;
pub(super) mod proxy;
pub(super) mod wake_queue;

use broker_core::time::Instant;

/// A pool of I/O threads to which a busy node can offload sockets.
pub trait OffloadPool<S> {
    /// Called in each event-loop turn to decide how many sockets to migrate next.
    fn look(&mut self, now: Instant);
    /// Called after each read or write on a connection. If the socket is offloaded, replaces
    /// `stream` with an equivalent proxy stream and returns true.
    fn take(&mut self, stream: &mut S) -> bool;
    /// Whether the socket of `stream` is offloaded to one of these threads.
    fn serves(&self, stream: &S) -> bool {
        let _ = stream;
        false
    }
    /// Wakes the I/O threads. In each event-loop turn, called after flushing the offloaded
    /// connections and before flushing the others, so that all threads write in parallel.
    fn wake(&self) {}
}
