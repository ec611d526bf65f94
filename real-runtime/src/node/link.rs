//! A client's connection: its socket, its outbox, and the task that reads from it.
//!
//! ```text
//!            core: CloseClient           everything sent
//!   Open ───────────────────► Closing ──────────────────► Draining ──► (task ends)
//!     │ │                        │                            end of stream, or time is up
//!     │                          │ error, time is up
//!     ├─ nothing can be sent ──► Deaf: is read to its end
//!     ├─ end of stream ────────► HungUp: the core is told, and closes it
//!     └─ error ────────────────► (core is told, task ends)
//! ```
//! A client that has said DISCONNECT sends nothing more. Its task ends when everything is sent.

use super::outbox::Outbox;
use super::portion::Portion;
use super::silent::Seen;
use super::{Node, SharedNode, Spread};
use crate::net::Stream;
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

/// How many reads one connection gets before the others have their turn.
const READS_A_POLL: usize = 4;

/// A socket stays with the node's own thread for so many reads and writes. A move costs more than it
/// saves for a client that connects, publishes a reading and leaves.
pub(super) const USES_AT_HOME: u8 = 8;

/// A connection, shared by its task and by the turns that write to it.
#[derive(Debug)]
pub(super) struct Link<S> {
    conn: ConnId,
    io: RefCell<Io<S>>,
}

#[derive(Debug)]
struct Io<S> {
    stream: S,
    outbox: Outbox,
    phase: Phase,
    portion: Portion,
    /// Whether the core lets us read.
    reading: bool,
    /// Whether the current turn already has this link on its list of links to write to.
    touched: bool,
    /// Whether the link waits for the disk to catch up.
    stalled: bool,
    /// Whether the client has said DISCONNECT, so that nothing more can come from it.
    farewell: bool,
    /// What was seen since the last look for silent connections.
    seen: Seen,
    /// How often bytes were read or written, up to [`USES_AT_HOME`].
    uses: u8,
    /// Whether the task is to give up the socket.
    is_to_go: bool,
    /// Wakes the connection's task. If a turn finds the socket full, the task is also woken when
    /// the socket has room again.
    waker: Waker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The core knows the connection.
    Open,
    /// The peer sends nothing more.
    HungUp,
    /// The core has forgotten the connection. The rest of the outbox is being sent.
    Closing,
    /// This side is closed, and what the peer still sends is discarded. Closing a socket with
    /// unread bytes would reset it, and the peer might never see our last packet.
    Draining,
    /// The peer takes nothing any more. What it sent before is still read to the end, because the
    /// peer may have said everything it had to say, and then hung up.
    Deaf,
}

impl<S> Io<S> {
    /// Bytes pass.
    fn note(&mut self) {
        if self.seen == Seen::Nothing {
            self.seen = Seen::Something;
        }
    }

    /// Offers the socket, which was just used, to other threads. Returns whether it has moved.
    fn offer(&mut self, threads: &mut Option<Box<dyn Spread<S>>>) -> bool {
        if self.uses < USES_AT_HOME {
            self.uses += 1;
            return false;
        }
        threads.as_mut().is_some_and(|threads| threads.take(&mut self.stream))
    }
}

impl<S: Stream> Link<S> {
    pub(super) fn new(conn: ConnId, stream: S) -> Self {
        let io = Io {
            stream,
            outbox: Outbox::default(),
            phase: Phase::Open,
            portion: Portion::FULL,
            reading: true,
            touched: false,
            stalled: false,
            farewell: false,
            seen: Seen::New,
            uses: 0,
            is_to_go: false,
            waker: Waker::noop().clone(),
        };
        Link { conn, io: RefCell::new(io) }
    }

    pub(super) fn conn(&self) -> ConnId {
        self.conn
    }

    pub(super) fn is_served_by(&self, threads: &dyn Spread<S>) -> bool {
        threads.serves(&self.io.borrow().stream)
    }

    /// Queues `bytes`. Returns true if the link was not yet on the current turn's list of links to
    /// write to.
    pub(super) fn push(&self, bytes: Bytes) -> bool {
        let mut io = self.io.borrow_mut();
        io.outbox.push(bytes);
        io.note();
        !std::mem::replace(&mut io.touched, true)
    }

    /// Tells what was seen since the last look. If that is nothing, the task is asked to give up the socket.
    pub(super) fn look(&self) -> Seen {
        let mut io = self.io.borrow_mut();
        let seen = std::mem::replace(&mut io.seen, Seen::Nothing);
        if seen == Seen::Nothing {
            io.is_to_go = true;
            io.waker.wake_by_ref();
        }
        seen
    }

    /// Whether nothing was seen since the last look, and nothing is about to happen.
    pub(super) fn is_silent(&self) -> bool {
        let io = self.io.borrow();
        let waits = !io.reading || io.touched || io.stalled || !io.outbox.is_empty();
        io.seen == Seen::Nothing && io.phase == Phase::Open && !waits
    }

    /// The socket, if nobody else needs the link any more.
    pub(super) fn into_stream(self) -> S {
        self.io.into_inner().stream
    }

    /// Stops or resumes reading.
    pub(super) fn set_reading(&self, on: bool) {
        let mut io = self.io.borrow_mut();
        io.reading = on;
        if on {
            io.waker.wake_by_ref();
        }
    }

    /// Resumes reading, because the disk has caught up.
    pub(super) fn resume(&self) {
        let mut io = self.io.borrow_mut();
        io.stalled = false;
        io.waker.wake_by_ref();
    }

    /// The client has said that it leaves.
    pub(super) fn note_farewell(&self) {
        self.io.borrow_mut().farewell = true;
    }

    /// Begins to close the connection, which the core has forgotten.
    pub(super) fn close(&self) {
        let mut io = self.io.borrow_mut();
        io.phase = Phase::Closing;
        io.waker.wake_by_ref();
    }

    /// Writes what is queued, at the end of a turn. Returns the number of bytes that the core may
    /// count as sent.
    pub(super) fn flush(&self, threads: &mut Option<Box<dyn Spread<S>>>) -> usize {
        let mut io = self.io.borrow_mut();
        let io = &mut *io;
        io.touched = false;
        // If the socket is full, it wakes the connection's own task when it has room again. The
        // task then sends the rest.
        let mut context = Context::from_waker(&io.waker);
        let mut sent = 0;
        if io.phase != Phase::Deaf
            && let Poll::Ready(Err(_)) = io.outbox.poll_send(&mut io.stream, &mut context, &mut sent)
        {
            if io.phase == Phase::Open {
                io.phase = Phase::Deaf;
            }
            // In `Closing`, the task finds the same error itself.
            io.waker.wake_by_ref();
        }
        // Subscribers with QoS 0 never say anything, so writing has to move their sockets.
        if io.phase == Phase::Open && io.outbox.is_empty() && io.offer(threads) {
            // The task still waits for the socket itself.
            io.waker.wake_by_ref();
        }
        match io.phase {
            Phase::Open => sent,
            Phase::Deaf => sent + io.outbox.discard(),
            Phase::HungUp | Phase::Closing | Phase::Draining => 0,
        }
    }
}

/// The task of one connection. It is kept small, because each idle client has one too.
pub(super) struct LinkTask<S: Stream> {
    /// `None` when the socket was put away.
    link: Option<Rc<Link<S>>>,
    node: SharedNode<S>,
    /// Set once the connection is being closed.
    time_left: Option<Pin<Box<Sleep>>>,
}

impl<S: Stream> LinkTask<S> {
    pub(super) fn new(link: Rc<Link<S>>, node: SharedNode<S>) -> Self {
        LinkTask { link: Some(link), node, time_left: None }
    }

    fn poll_open(
        io: &mut Io<S>,
        link: &Rc<Link<S>>,
        node: &SharedNode<S>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let conn = link.conn;
        if !io.outbox.is_empty() {
            let mut sent = 0;
            let sending = io.outbox.poll_send(&mut io.stream, context, &mut sent);
            let mut node = node.borrow_mut();
            if sent > 0 {
                node.sent(conn, sent);
            }
            if let Poll::Ready(Err(_)) = sending {
                io.phase = Phase::Deaf;
                node.sent(conn, io.outbox.discard());
            }
        }
        for _ in 0..READS_A_POLL {
            let mut node = node.borrow_mut();
            if !Self::may_read(io, link, &mut node) {
                return Poll::Pending;
            }
            match ready!(node.scratch.poll_read(&mut io.stream, io.portion, context)) {
                Ok(read) if !read.bytes.is_empty() => {
                    io.note();
                    let (began, length) = (node.clock.now(), read.bytes.len());
                    node.received(conn, read.bytes);
                    let work = node.clock.now().saturating_since(began);
                    let has_moved = io.offer(&mut node.spread);
                    if io.portion.learn(length, work) || read.filled || has_moved {
                        break;
                    }
                }
                // The peer may have closed only its sending side, and still wait for answers. The
                // core closes the connection once it has made them.
                Ok(_) => {
                    io.phase = Phase::HungUp;
                    node.hung_up(conn);
                    return Poll::Pending;
                }
                Err(_) => {
                    node.closed(conn);
                    return Poll::Ready(());
                }
            }
        }
        // Let the other connections have their turn first, also those of which the system has yet to
        // tell us: tokio asks it before it wakes a task that yields, but not before one that is awake.
        let _ = pin!(yield_now()).poll(context);
        Poll::Pending
    }

    /// Whether to read now. If not, the core, the peer or the disk will wake the task.
    fn may_read(io: &mut Io<S>, link: &Rc<Link<S>>, node: &mut Node<S>) -> bool {
        if !io.reading || io.outbox.len() > node.outbox_bytes_max {
            return false;
        }
        if node.storage.is_full() {
            if !std::mem::replace(&mut io.stalled, true) {
                node.stalled.push(link.clone());
            }
            return false;
        }
        true
    }

    fn poll_closing(io: &mut Io<S>, node: &SharedNode<S>, context: &mut Context<'_>) -> Poll<()> {
        if io.phase == Phase::Closing {
            let mut sent = 0;
            if ready!(io.outbox.poll_send(&mut io.stream, context, &mut sent)).is_err() {
                return Poll::Ready(());
            }
            if ready!(Pin::new(&mut io.stream).poll_shutdown(context)).is_err() {
                return Poll::Ready(());
            }
            if io.farewell {
                return Poll::Ready(());
            }
            io.phase = Phase::Draining;
        }
        for _ in 0..READS_A_POLL {
            match ready!(node.borrow_mut().scratch.poll_read(&mut io.stream, Portion::FULL, context)) {
                Ok(read) if !read.bytes.is_empty() => {}
                Ok(_) | Err(_) => return Poll::Ready(()),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: Stream> Future for LinkTask<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let task = &mut *self;
        if task.link.as_ref().is_some_and(|link| std::mem::take(&mut link.io.borrow_mut().is_to_go)) {
            let mut node = task.node.borrow_mut();
            task.link = task.link.take().and_then(|link| node.put_away(link));
        }
        let Some(link) = &task.link else { return Poll::Ready(()) };
        let mut io = link.io.borrow_mut();
        let io = &mut *io;
        if !io.waker.will_wake(context.waker()) {
            io.waker.clone_from(context.waker());
        }
        match io.phase {
            Phase::Open | Phase::Deaf => Self::poll_open(io, link, &task.node, context),
            Phase::HungUp => {
                // Send now what a turn could not send. If the peer does not take it, nothing
                // changes.
                let _ = io.outbox.poll_send(&mut io.stream, context, &mut 0);
                Poll::Pending
            }
            Phase::Closing | Phase::Draining => {
                if Self::poll_closing(io, &task.node, context).is_ready() {
                    return Poll::Ready(());
                }
                let time_left = task.time_left.get_or_insert_with(|| {
                    let timeout: Duration = task.node.borrow().close_timeout;
                    Box::pin(tokio::time::sleep(timeout))
                });
                time_left.as_mut().poll(context)
            }
        }
    }
}

impl<S: Stream> Drop for LinkTask<S> {
    fn drop(&mut self) {
        // The node is in use here only if the whole runtime is going away. Then nobody needs the
        // count.
        if self.link.is_some()
            && let Ok(mut node) = self.node.try_borrow_mut()
        {
            node.ended();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Link, LinkTask};
    use tokio::net::TcpStream;

    #[test]
    #[cfg_attr(madsim, ignore = "simulated streams are larger")]
    fn a_silent_connection_costs_the_loop_little_memory() {
        assert!(size_of::<Link<TcpStream>>() <= 192, "{}", size_of::<Link<TcpStream>>());
        assert!(size_of::<LinkTask<TcpStream>>() <= 32, "{}", size_of::<LinkTask<TcpStream>>());
    }
}
