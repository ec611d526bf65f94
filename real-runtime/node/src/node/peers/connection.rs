//! One connection with a member: its socket, its send queue, and its I/O task.

use crate::node::admin_connection::serve_admin;
use crate::node::outbox::WriteBuffer;
use crate::node::read_budget::ReadBudget;
use crate::node::{Node, SharedNode};
use crate::peer::frames::{KEEP_ALIVE, put_header, take_all};
use crate::peer::handshake::{READ_BYTES_MAX, with_timeout};
use crate::peer::links::{CloseMode, CloseReason, ConnectionId, ReadInterest};
use crate::transport::Stream;
use crate::util::deadline_timer::DeadlineTimer;
use bytes::{Bytes, BytesMut};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncWriteExt as _, ReadBuf};

/// Frames up to this size are copied into a shared batch buffer. Larger ones are queued without
/// copying.
const COPIED_MAX: usize = 4 << 10;

/// Maximum number of reads per poll before the task yields to other connections.
const READS_PER_POLL: usize = 4;

/// The I/O state of one connection with a member.
pub(super) struct PeerConnection<S> {
    /// The socket. `None` while an outbound connection is still connecting, and after
    /// [`CloseMode::Abort`].
    stream: Option<S>,
    /// The remote address of an accepted connection.
    from: Option<SocketAddr>,
    /// Batched frames that have not been moved to the outbox yet.
    batch: BytesMut,
    outbox: WriteBuffer,
    released: Option<CloseMode>,
    /// Wakes the connection's task.
    waker: Waker,
}

impl<S: Stream> PeerConnection<S> {
    /// A connection that is about to be dialled.
    pub(super) fn dialled() -> Self {
        PeerConnection {
            stream: None,
            from: None,
            batch: BytesMut::new(),
            outbox: WriteBuffer::default(),
            released: None,
            waker: Waker::noop().clone(),
        }
    }

    pub(super) fn accepted(stream: S, from: SocketAddr) -> Self {
        PeerConnection { stream: Some(stream), from: Some(from), ..PeerConnection::dialled() }
    }

    pub(super) fn accepted_from(&self) -> Option<SocketAddr> {
        self.from
    }

    /// Attaches the stream of a successful dial, unless the dial was cancelled.
    pub(super) fn attach(&mut self, stream: S) {
        self.stream = self.released.is_none().then_some(stream);
    }

    pub(super) fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Signals the connection's task to dispose of the connection as `release` specifies.
    pub(super) fn release(&mut self, release: CloseMode) {
        if release == CloseMode::Abort {
            self.stream = None;
        }
        self.released = Some(release);
        self.wake();
    }

    /// Queues `frame` until the next flush.
    ///
    /// A frame larger than `queue_bytes_max` is accepted if the queue is empty, since it could
    /// never be sent otherwise.
    pub(super) fn push_frame(&mut self, frame: Bytes, queue_bytes_max: usize) -> Result<(), CloseReason> {
        let waiting = self.batch.len() + self.outbox.len();
        if waiting > 0 && waiting + frame.len() > queue_bytes_max {
            return Err(CloseReason::QueueFull { bytes: frame.len() });
        }
        put_header(frame.len(), &mut self.batch).map_err(CloseReason::TooLong)?;
        if frame.len() <= COPIED_MAX {
            self.batch.extend_from_slice(&frame);
        } else {
            self.seal();
            self.outbox.push(frame);
        }
        Ok(())
    }

    /// Appends `bytes` to the queue and flushes it.
    pub(super) fn send(&mut self, bytes: Bytes) -> Result<(), CloseReason> {
        self.seal();
        self.outbox.push(bytes);
        self.flush()
    }

    pub(super) fn send_keep_alive(&mut self) -> Result<(), CloseReason> {
        if self.outbox.is_empty() { self.send(Bytes::from_static(&KEEP_ALIVE)) } else { Ok(()) }
    }

    /// Writes until the queue is empty or the socket would block. In the latter case, the
    /// connection's task is woken when the socket becomes writable, and sends the rest.
    pub(super) fn flush(&mut self) -> Result<(), CloseReason> {
        self.seal();
        let Some(stream) = &mut self.stream else { return Ok(()) };
        if self.outbox.is_empty() {
            return Ok(());
        }
        let mut context = Context::from_waker(&self.waker);
        match self.outbox.poll_send(stream, &mut context, &mut 0) {
            Poll::Ready(Err(error)) => Err(CloseReason::Failed(error)),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
        }
    }

    fn seal(&mut self) {
        if !self.batch.is_empty() {
            self.outbox.push(take_all(&mut self.batch));
        }
    }
}

/// The task of a connection: performs I/O until the link state machine releases the connection,
/// then closes it or serves it as an admin connection.
pub(super) async fn serve<S: Stream>(node: SharedNode<S>, id: ConnectionId) {
    let mut deadline_timer = DeadlineTimer::new();
    let release =
        poll_fn(|context| node.borrow_mut().poll_connection(id, &mut deadline_timer, context)).await;
    let connection = node
        .borrow_mut()
        .peers
        .connections
        .remove(&id)
        .expect("only a connection's own task removes its entry");
    let PeerConnection { stream: Some(mut stream), from, mut outbox, .. } = connection else { return };
    let inbound = usize::from(from.is_some());
    node.borrow_mut().peers.released_inbound += inbound;
    let flushed = with_timeout(async {
        poll_fn(|context| outbox.poll_send(&mut stream, context, &mut 0)).await?;
        if release == CloseMode::Flush {
            // Shut down gracefully, so that the peer receives the refusal before the close.
            stream.shutdown().await?;
        }
        Ok(())
    })
    .await;
    // Ignore a failure to send a handshake refusal, because this node has already logged it. Only
    // an admin connection needs further handling.
    if let (CloseMode::Operator(peer_id), Some(from)) = (release, from) {
        match flushed {
            Ok(()) => serve_admin(stream, from, peer_id, node.clone()).await,
            Err(error) => node.borrow_mut().inbound_failed(from, &error),
        }
    }
    node.borrow_mut().peers.released_inbound -= inbound;
}

impl<S: Stream> Node<S> {
    /// Writes, reads, and runs the timer of a connection. Ready once the connection is released.
    pub(super) fn poll_connection(
        &mut self,
        id: ConnectionId,
        deadline_timer: &mut DeadlineTimer,
        context: &mut Context<'_>,
    ) -> Poll<CloseMode> {
        let connection = self.peer_connection(id);
        if let Some(release) = connection.released {
            return Poll::Ready(release);
        }
        connection.waker.clone_from(context.waker());
        self.peers.operate(id, PeerConnection::flush);
        self.run_link_actions();
        // Read the clock before the socket, so that the timeout is checked against a time before
        // the read. Otherwise, if the process were suspended after the read, the member would time
        // out although its bytes had arrived.
        let now = self.peers.clock.now();
        if (0..READS_PER_POLL).all(|_| self.poll_read_peer(id, context).is_ready()) {
            // Yield to other connections.
            context.waker().wake_by_ref();
        }
        self.peers.links.on_connection_timer(now, id);
        self.run_link_actions();
        if let Some(deadline) = self.peers.links.connection_deadline(id)
            && deadline_timer.poll(self.peers.clock.timer(deadline), context).is_ready()
        {
            context.waker().wake_by_ref();
        }
        self.peer_connection(id).released.map_or(Poll::Pending, Poll::Ready)
    }

    pub(super) fn peer_connection(&mut self, id: ConnectionId) -> &mut PeerConnection<S> {
        self.peers.connections.get_mut(&id).expect("only a connection's own task removes its entry")
    }

    /// Reads once, and reports the result to the state machine.
    fn poll_read_peer(&mut self, id: ConnectionId, context: &mut Context<'_>) -> Poll<()> {
        let peers = &mut self.peers;
        let Some(PeerConnection { stream: Some(stream), .. }) = peers.connections.get_mut(&id) else {
            return Poll::Pending;
        };
        let read = match peers.links.interest(id) {
            ReadInterest::Paused => return Poll::Pending,
            ReadInterest::Frames if self.storage.is_full() => {
                peers.links.on_read_deferred(peers.clock.now(), id);
                peers.stalled.push(context.waker().clone());
                return Poll::Pending;
            }
            ReadInterest::Handshake(bytes_max) => ready!(poll_read_at_most(stream, bytes_max, context)),
            ReadInterest::Frames | ReadInterest::Liveness => {
                ready!(self.read_buffer.poll_read(stream, ReadBudget::FULL, context)).map(|read| read.bytes)
            }
        };
        self.drive_links(|links, now| match read {
            Ok(bytes) if bytes.is_empty() => links.on_closed(now, id, CloseReason::Closed),
            Ok(bytes) => links.on_bytes(now, id, bytes),
            Err(error) => links.on_closed(now, id, CloseReason::Failed(error)),
        });
        Poll::Ready(())
    }
}

/// Reads at most `bytes_max` bytes of a handshake message.
fn poll_read_at_most<S: Stream>(
    stream: &mut S,
    bytes_max: usize,
    context: &mut Context<'_>,
) -> Poll<io::Result<Bytes>> {
    let mut buffer = [0; READ_BYTES_MAX];
    let mut read = ReadBuf::new(&mut buffer[..bytes_max]);
    ready!(Pin::new(stream).poll_read(context, &mut read))?;
    Poll::Ready(Ok(Bytes::copy_from_slice(read.filled())))
}
