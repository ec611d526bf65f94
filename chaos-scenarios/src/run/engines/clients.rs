//! Carries the connections of simulated clients over the engine's network, and applies the
//! scenario's faults to them.

use super::run_context::{ConnectionState, ConnectionView, PendingBytes, SharedRunContext};
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use quorate_node::transport::Net;
use sim::history::{ClientIndex, ClosedBy};
use sim::scenario_driver::PathFaults;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::spawn_local;

/// The size of the read buffer.
const READ_BYTES: usize = 16 << 10;
/// How often a slow reader reads.
const SLOW_READ_INTERVAL: Duration = Duration::from_millis(10);
/// How long a client keeps reading after a failed write. In madsim a write fails as soon as the peer has
/// closed, whereas a TCP reset arrives behind the peer's last bytes. Exceeds the latency of every engine.
const READ_AFTER_FAILED_WRITE: Duration = Duration::from_millis(20);

/// Opens each connection that `client` requests; never returns. Closed sockets are kept for `linger`.
pub(super) async fn connect_client<N: Net + Clone + 'static>(
    run_context: SharedRunContext,
    net: N,
    client: ClientIndex,
    address_of: impl Fn(NodeId) -> SocketAddr,
    linger: Duration,
) {
    loop {
        let (conn, node) = run_context.next_connect(client).await;
        let (net, address) = (net.clone(), address_of(node));
        let dial = async move { net.connect(address).await };
        spawn_local(run_connection(run_context.clone(), conn, dial, linger));
    }
}

/// Drives one connection from `dial` to close.
pub(super) async fn run_connection<S: AsyncRead + AsyncWrite + Unpin>(
    run_context: SharedRunContext,
    conn: ConnId,
    dial: impl Future<Output = io::Result<S>>,
    linger: Duration,
) {
    let opened = {
        let mut connecting = pin!(connect(&run_context, conn, dial));
        poll_fn(|context| match run_context.watch(conn, None, context).state {
            ConnectionState::Closing { in_order: false } => Poll::Ready(None),
            ConnectionState::Broken => Poll::Ready(Some(None)),
            // A graceful close must still flush the outbox.
            ConnectionState::Open
            | ConnectionState::Closing { in_order: true }
            | ConnectionState::HalfOpen => connecting.as_mut().poll(context).map(Some),
        })
        .await
    };
    let by = match opened {
        None => None,
        Some(None) => Some(ClosedBy::Network),
        Some(Some(stream)) => {
            let mut task = ConnectionTask::new(&run_context, conn, stream);
            let by = (&mut task).await;
            run_context.ended(conn, by);
            tokio::time::sleep(linger).await;
            return;
        }
    };
    run_context.ended(conn, by);
}

/// Connects as soon as no fault black-holes the client's packets. Returns `None` if connecting fails.
async fn connect<S>(
    run_context: &SharedRunContext,
    conn: ConnId,
    dial: impl Future<Output = io::Result<S>>,
) -> Option<S> {
    poll_fn(|context| {
        let view = run_context.watch(conn, None, context);
        let is_black_holed = view.faults.black_hole || view.state == ConnectionState::HalfOpen;
        if is_black_holed { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    dial.await.ok()
}

/// Transfers bytes in both directions until the connection ends. Resolves to the party that closed the
/// connection, or `None` if the client did.
struct ConnectionTask<'a, S> {
    run_context: &'a SharedRunContext,
    conn: ConnId,
    stream: S,
    /// Bytes that have arrived but are still held back by latency.
    inbox: VecDeque<(Instant, Bytes)>,
    /// How the other side ended the connection.
    end: Option<ClosedBy>,
    /// When a write failed because the peer accepts no more bytes.
    write_failed_at: Option<Instant>,
    /// A slow reader does not read before this time.
    next_read_at: Instant,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> ConnectionTask<'a, S> {
    fn new(run_context: &'a SharedRunContext, conn: ConnId, stream: S) -> Self {
        let (inbox, next_read_at) = (VecDeque::new(), Instant::ZERO);
        ConnectionTask { run_context, conn, stream, inbox, end: None, write_failed_at: None, next_read_at }
    }

    /// Writes the bytes that are due. Returns an error if the peer accepts no more bytes.
    fn send(&mut self, faults: &PathFaults, context: &mut Context<'_>) -> Result<SendResult, ()> {
        let bytes_max = faults.fragment_bytes.map_or(usize::MAX, |max| max.max(1) as usize);
        loop {
            let bytes = match self.run_context.to_send(self.conn, faults.extra, bytes_max) {
                PendingBytes::Nothing => {
                    let flushed = Pin::new(&mut self.stream).poll_flush(context);
                    return match flushed {
                        Poll::Ready(Ok(())) => Ok(SendResult::All),
                        Poll::Ready(Err(_)) => Err(()),
                        Poll::Pending => Ok(SendResult::Some(None)),
                    };
                }
                PendingBytes::Later(at) => return Ok(SendResult::Some(Some(at))),
                PendingBytes::Now(bytes) => bytes,
            };
            match Pin::new(&mut self.stream).poll_write(context, &bytes) {
                Poll::Ready(Ok(count)) if count > 0 => self.run_context.sent(self.conn, count),
                Poll::Ready(_) => return Err(()),
                Poll::Pending => return Ok(SendResult::Some(None)),
            }
            if faults.fragment_bytes.is_some() {
                // Flush after each fragment, so that every fragment leaves separately.
                let _ = Pin::new(&mut self.stream).poll_flush(context);
            }
        }
    }

    /// Reads the available bytes. Returns the time at which to read again, if no wake-up will come.
    fn read(&mut self, faults: &PathFaults, context: &mut Context<'_>) -> Option<Instant> {
        let now = self.run_context.now();
        let mut buffer = [0; READ_BYTES];
        while self.end.is_none() {
            let mut read_max =
                faults.fragment_bytes.map_or(READ_BYTES, |max| max.max(1) as usize).min(READ_BYTES);
            if let Some(read_bytes_max) = faults.read_bytes {
                if now < self.next_read_at {
                    return Some(self.next_read_at);
                }
                read_max = read_max.min(read_bytes_max.max(1) as usize);
            }
            let mut read = ReadBuf::new(&mut buffer[..read_max]);
            match Pin::new(&mut self.stream).poll_read(context, &mut read) {
                Poll::Pending => match self.write_failed_at.map(|at| at + READ_AFTER_FAILED_WRITE) {
                    Some(deadline) if deadline <= now => self.end = Some(ClosedBy::Network),
                    deadline => return deadline,
                },
                Poll::Ready(Ok(())) if read.filled().is_empty() => self.end = Some(ClosedBy::Broker),
                Poll::Ready(Ok(())) => {
                    self.inbox.push_back((now + faults.extra, Bytes::copy_from_slice(read.filled())));
                    self.next_read_at = now + SLOW_READ_INTERVAL;
                }
                Poll::Ready(Err(_)) => self.end = Some(ClosedBy::Network),
            }
        }
        None
    }
}

/// The result of a write attempt.
#[derive(PartialEq, Eq)]
enum SendResult {
    All,
    /// Not all bytes were written. The rest follows when the network accepts it, or at the given time.
    Some(Option<Instant>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Future for ConnectionTask<'_, S> {
    type Output = Option<ClosedBy>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        loop {
            let ConnectionView { state, faults } = this.run_context.watch(this.conn, None, context);
            match state {
                ConnectionState::Broken => return Poll::Ready(Some(ClosedBy::Network)),
                ConnectionState::HalfOpen => return Poll::Pending,
                // A close travels the same way as the data, so a stall holds it up too.
                ConnectionState::Closing { in_order: false } if faults.stalled_to_server => {
                    return Poll::Pending;
                }
                ConnectionState::Closing { in_order: false } => return Poll::Ready(None),
                ConnectionState::Open | ConnectionState::Closing { in_order: true } => {}
            }
            let mut sent = SendResult::Some(None);
            if !faults.stalled_to_server && this.write_failed_at.is_none() {
                match this.send(&faults, context) {
                    Ok(progress) => sent = progress,
                    // Keep reading: the broker's last bytes may still arrive.
                    Err(()) => this.write_failed_at = Some(this.run_context.now()),
                }
            }
            let more_at = if let SendResult::Some(at) = sent { at } else { None };
            if state != ConnectionState::Open {
                let is_done = sent == SendResult::All || this.write_failed_at.is_some();
                if is_done && Pin::new(&mut this.stream).poll_shutdown(context).is_ready() {
                    return Poll::Ready(None);
                }
                this.run_context.watch(this.conn, more_at, context);
                return Poll::Pending;
            }
            let read_at = if faults.stalled_to_client { None } else { this.read(&faults, context) };
            let arrives_at = this.inbox.front().map(|(at, _)| *at).filter(|_| !faults.stalled_to_client);
            if arrives_at.is_none_or(|at| at > this.run_context.now()) {
                if arrives_at.is_none() && !faults.stalled_to_client && this.end.is_some() {
                    return Poll::Ready(this.end);
                }
                let next = more_at.into_iter().chain(read_at).chain(arrives_at).min();
                this.run_context.watch(this.conn, next, context);
                return Poll::Pending;
            }
            // The client may react to these bytes, so the loop then checks everything again.
            if let Some((_, bytes)) = this.inbox.pop_front() {
                this.run_context.received(this.conn, &bytes);
            }
        }
    }
}
