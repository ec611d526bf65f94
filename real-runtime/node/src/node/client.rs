//! A client connection: its socket, its outbox (send queue), and the task that reads from it.
//!
//! ```text
//!            core: CloseClient           everything sent
//!   Open ───────────────────► Closing ──────────────────► Draining ──► (task ends)
//!     │ │                        │                            end of stream, or timeout
//!     │                          │ error or timeout
//!     ├─ write error ──────────► WriteFailed: read until end of stream
//!     ├─ end of stream ────────► HalfClosed: the core is notified and closes the connection
//!     └─ read error ───────────► (core is notified, task ends)
//! ```
//! A client sends nothing after DISCONNECT, so its task skips `Draining` and ends once the outbox
//! is flushed.

use super::outbox::WriteBuffer;
use super::read_budget::ReadBudget;
use super::{Node, SharedNode};
use crate::transport::{OffloadPool, Stream};
use broker_core::ids::ConnId;
use bytes::Bytes;
use std::cell::RefCell;
use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::Sleep;

/// Maximum number of reads per poll before the task yields to other connections.
const READS_PER_POLL: usize = 4;

/// Number of reads and writes before a socket may migrate between threads. For a client that
/// connects, publishes once and disconnects, migrating costs more than it saves.
pub(super) const USES_BEFORE_OFFLOAD: u8 = 8;

/// A connection's activity since the last idle check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionActivity {
    /// The connection is new and has had no idle check yet.
    New,
    /// Bytes were received or sent.
    Active,
    /// No activity.
    Idle,
}

/// A client connection, shared by its own task and by the turn task, which writes to it.
#[derive(Debug)]
pub(super) struct ClientConnection<S> {
    conn: ConnId,
    io: RefCell<ClientIo<S>>,
}

#[derive(Debug)]
struct ClientIo<S> {
    stream: S,
    outbox: WriteBuffer,
    phase: ConnectionPhase,
    read_budget: ReadBudget,
    /// Whether the core allows reading (flow control).
    reading: bool,
    /// Whether this connection is already listed for flushing at the end of this event-loop turn.
    is_to_flush: bool,
    /// Whether reads are paused by storage backpressure.
    stalled: bool,
    /// Whether the client has sent DISCONNECT, so that no more bytes are expected.
    has_sent_disconnect: bool,
    /// Activity since the last idle check.
    activity: ConnectionActivity,
    /// Number of reads and writes on this connection, saturating at [`USES_BEFORE_OFFLOAD`].
    uses: u8,
    /// Whether the task should park the socket at its next poll.
    should_park: bool,
    /// Wakes the connection's task. Also registered for write readiness when a turn finds the
    /// socket's send buffer full.
    waker: Waker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPhase {
    /// The connection is open in both directions, and the core has not closed it.
    Open,
    /// The client has closed its sending side.
    HalfClosed,
    /// The core has closed the connection. The rest of the outbox is being flushed.
    Closing,
    /// The write side is shut down, and incoming bytes are discarded. Closing a socket with unread
    /// bytes would send a reset, and the client might never see our last packet.
    Draining,
    /// A write has failed. The socket is still read to the end, because the client may have sent
    /// its last packets and then closed the connection.
    WriteFailed,
}

impl<S> ClientIo<S> {
    /// Records activity for the idle check.
    fn record_activity(&mut self) {
        if self.activity == ConnectionActivity::Idle {
            self.activity = ConnectionActivity::Active;
        }
    }

    /// Offers the socket to the I/O threads after a read or write. Returns true if it was
    /// offloaded.
    fn offer(&mut self, threads: &mut Option<Box<dyn OffloadPool<S>>>) -> bool {
        if self.uses < USES_BEFORE_OFFLOAD {
            self.uses += 1;
            return false;
        }
        threads.as_mut().is_some_and(|threads| threads.take(&mut self.stream))
    }
}

impl<S: Stream> ClientConnection<S> {
    pub(super) fn new(conn: ConnId, stream: S) -> Self {
        let io = ClientIo {
            stream,
            outbox: WriteBuffer::default(),
            phase: ConnectionPhase::Open,
            read_budget: ReadBudget::FULL,
            reading: true,
            is_to_flush: false,
            stalled: false,
            has_sent_disconnect: false,
            activity: ConnectionActivity::New,
            uses: 0,
            should_park: false,
            waker: Waker::noop().clone(),
        };
        ClientConnection { conn, io: RefCell::new(io) }
    }

    pub(super) fn conn(&self) -> ConnId {
        self.conn
    }

    pub(super) fn is_served_by(&self, threads: &dyn OffloadPool<S>) -> bool {
        threads.serves(&self.io.borrow().stream)
    }

    /// Queues `bytes`. Returns true if the connection was not yet on the current turn's flush list.
    pub(super) fn push(&self, bytes: Bytes) -> bool {
        let mut io = self.io.borrow_mut();
        io.outbox.push(bytes);
        io.record_activity();
        !std::mem::replace(&mut io.is_to_flush, true)
    }

    /// Returns and resets the activity since the last idle check. If there was none, asks the
    /// connection's task to hand its socket to the store of idle sockets (parking).
    pub(super) fn take_activity(&self) -> ConnectionActivity {
        let mut io = self.io.borrow_mut();
        let activity = std::mem::replace(&mut io.activity, ConnectionActivity::Idle);
        if activity == ConnectionActivity::Idle {
            io.should_park = true;
            io.waker.wake_by_ref();
        }
        activity
    }

    /// Whether the connection has been idle since the last idle check and has no pending work.
    pub(super) fn is_idle(&self) -> bool {
        let io = self.io.borrow();
        let has_work = !io.reading || io.is_to_flush || io.stalled || !io.outbox.is_empty();
        io.activity == ConnectionActivity::Idle && io.phase == ConnectionPhase::Open && !has_work
    }

    /// Consumes the connection and returns its socket.
    pub(super) fn into_stream(self) -> S {
        self.io.into_inner().stream
    }

    /// Pauses or resumes reading.
    pub(super) fn set_reading(&self, on: bool) {
        let mut io = self.io.borrow_mut();
        io.reading = on;
        if on {
            io.waker.wake_by_ref();
        }
    }

    /// Resumes reading after storage backpressure has ended.
    pub(super) fn resume(&self) {
        let mut io = self.io.borrow_mut();
        io.stalled = false;
        io.waker.wake_by_ref();
    }

    /// Records that the client has sent DISCONNECT.
    pub(super) fn mark_disconnect_received(&self) {
        self.io.borrow_mut().has_sent_disconnect = true;
    }

    /// Starts closing the connection at the core's request.
    pub(super) fn close(&self) {
        let mut io = self.io.borrow_mut();
        io.phase = ConnectionPhase::Closing;
        io.waker.wake_by_ref();
    }

    /// Writes the outbox at the end of a turn. Returns the number of bytes to report to the core as
    /// sent.
    pub(super) fn flush(&self, threads: &mut Option<Box<dyn OffloadPool<S>>>) -> usize {
        let mut io = self.io.borrow_mut();
        let io = &mut *io;
        io.is_to_flush = false;
        // Use the connection task's waker: if the send buffer is full, that task is woken when the
        // socket becomes writable, and sends the rest.
        let mut context = Context::from_waker(&io.waker);
        let mut sent = 0;
        if io.phase != ConnectionPhase::WriteFailed
            && let Poll::Ready(Err(_)) = io.outbox.poll_send(&mut io.stream, &mut context, &mut sent)
        {
            if io.phase == ConnectionPhase::Open {
                io.phase = ConnectionPhase::WriteFailed;
            }
            // Wake the connection's task to handle the write error. In `ConnectionPhase::Closing`, the task
            // retries the write and sees the error itself.
            io.waker.wake_by_ref();
        }
        // QoS 0 subscribers rarely send anything, so writes must trigger offloading too.
        if io.phase == ConnectionPhase::Open && io.outbox.is_empty() && io.offer(threads) {
            // The socket was replaced by a proxy for an I/O thread. Wake the connection's task so
            // that it polls the new stream.
            io.waker.wake_by_ref();
        }
        match io.phase {
            ConnectionPhase::Open => sent,
            ConnectionPhase::WriteFailed => sent + io.outbox.discard(),
            ConnectionPhase::HalfClosed | ConnectionPhase::Closing | ConnectionPhase::Draining => 0,
        }
    }
}

/// The task of one client connection. Kept small, because idle clients have one too until they are
/// parked.
pub(super) struct ClientTask<S: Stream> {
    /// The connection. `None` once its idle socket has been parked, that is, stored without a task.
    client: Option<Rc<ClientConnection<S>>>,
    node: SharedNode<S>,
    /// The close timeout, set when closing starts.
    close_timer: Option<Pin<Box<Sleep>>>,
}

impl<S: Stream> ClientTask<S> {
    pub(super) fn new(client: Rc<ClientConnection<S>>, node: SharedNode<S>) -> Self {
        ClientTask { client: Some(client), node, close_timer: None }
    }

    fn poll_open(
        io: &mut ClientIo<S>,
        client: &Rc<ClientConnection<S>>,
        node: &SharedNode<S>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let conn = client.conn;
        if !io.outbox.is_empty() {
            let mut sent = 0;
            let sending = io.outbox.poll_send(&mut io.stream, context, &mut sent);
            let mut node = node.borrow_mut();
            if sent > 0 {
                node.on_sent(conn, sent);
            }
            if let Poll::Ready(Err(_)) = sending {
                io.phase = ConnectionPhase::WriteFailed;
                node.on_sent(conn, io.outbox.discard());
            }
        }
        for _ in 0..READS_PER_POLL {
            let mut node = node.borrow_mut();
            if !Self::may_read(io, client, &mut node) {
                return Poll::Pending;
            }
            match ready!(node.read_buffer.poll_read(&mut io.stream, io.read_budget, context)) {
                Ok(read) if !read.bytes.is_empty() => {
                    io.record_activity();
                    let (began, length) = (node.clock.now(), read.bytes.len());
                    node.on_received(conn, read.bytes);
                    let work = node.clock.now().saturating_since(began);
                    let is_offloaded = io.offer(&mut node.offload_pool);
                    if io.read_budget.adapt(length, work) || read.filled || is_offloaded {
                        break;
                    }
                }
                // The client may have half-closed the connection and still expect responses. The
                // core closes the connection once it has produced them.
                Ok(_) => {
                    io.phase = ConnectionPhase::HalfClosed;
                    node.on_eof(conn);
                    return Poll::Pending;
                }
                Err(error) => {
                    node.log_transport_violation(conn, &error);
                    node.on_read_error(conn);
                    return Poll::Ready(());
                }
            }
        }
        // Yield to other connections, including those whose readiness has not been polled yet:
        // tokio polls the I/O driver before it resumes a task that yields, but not before it runs a
        // task that woke itself.
        let _ = pin!(yield_now()).poll(context);
        Poll::Pending
    }

    /// Whether reading is allowed now. If not, the task is woken when the core resumes reading, the
    /// socket becomes writable, or storage catches up.
    fn may_read(io: &mut ClientIo<S>, client: &Rc<ClientConnection<S>>, node: &mut Node<S>) -> bool {
        if !io.reading || io.outbox.len() > node.outbox_bytes_max {
            return false;
        }
        if node.storage.is_full() {
            if !std::mem::replace(&mut io.stalled, true) {
                node.stalled.push(client.clone());
            }
            return false;
        }
        true
    }

    fn poll_closing(io: &mut ClientIo<S>, node: &SharedNode<S>, context: &mut Context<'_>) -> Poll<()> {
        if io.phase == ConnectionPhase::Closing {
            let mut sent = 0;
            if ready!(io.outbox.poll_send(&mut io.stream, context, &mut sent)).is_err() {
                return Poll::Ready(());
            }
            if ready!(Pin::new(&mut io.stream).poll_shutdown(context)).is_err() {
                return Poll::Ready(());
            }
            if io.has_sent_disconnect {
                return Poll::Ready(());
            }
            io.phase = ConnectionPhase::Draining;
        }
        for _ in 0..READS_PER_POLL {
            match ready!(node.borrow_mut().read_buffer.poll_read(&mut io.stream, ReadBudget::FULL, context)) {
                Ok(read) if !read.bytes.is_empty() => {}
                Ok(_) | Err(_) => return Poll::Ready(()),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: Stream> Future for ClientTask<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let task = &mut *self;
        if task.client.as_ref().is_some_and(|client| std::mem::take(&mut client.io.borrow_mut().should_park))
        {
            let mut node = task.node.borrow_mut();
            task.client = task.client.take().and_then(|client| node.park(client));
        }
        let Some(client) = &task.client else { return Poll::Ready(()) };
        let mut io = client.io.borrow_mut();
        let io = &mut *io;
        if !io.waker.will_wake(context.waker()) {
            io.waker.clone_from(context.waker());
        }
        match io.phase {
            ConnectionPhase::Open | ConnectionPhase::WriteFailed => {
                Self::poll_open(io, client, &task.node, context)
            }
            ConnectionPhase::HalfClosed => {
                // Keep sending the output that is still queued for this half-closed connection. A
                // write error is ignored here.
                let _ = io.outbox.poll_send(&mut io.stream, context, &mut 0);
                Poll::Pending
            }
            ConnectionPhase::Closing | ConnectionPhase::Draining => {
                if Self::poll_closing(io, &task.node, context).is_ready() {
                    return Poll::Ready(());
                }
                let close_timer = task.close_timer.get_or_insert_with(|| {
                    let timeout: Duration = task.node.borrow().close_timeout;
                    Box::pin(tokio::time::sleep(timeout))
                });
                close_timer.as_mut().poll(context)
            }
        }
    }
}

impl<S: Stream> Drop for ClientTask<S> {
    fn drop(&mut self) {
        // `try_borrow_mut` fails only while the whole runtime is being dropped. The connection
        // count no longer matters then.
        if self.client.is_some()
            && let Ok(mut node) = self.node.try_borrow_mut()
        {
            node.on_socket_closed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientConnection, ClientTask};
    use tokio::net::TcpStream;

    #[test]
    #[cfg_attr(madsim, ignore = "simulated streams are larger")]
    fn idle_connection_state_is_small() {
        assert!(
            size_of::<ClientConnection<TcpStream>>() <= 192,
            "{}",
            size_of::<ClientConnection<TcpStream>>()
        );
        assert!(size_of::<ClientTask<TcpStream>>() <= 32, "{}", size_of::<ClientTask<TcpStream>>());
    }
}
