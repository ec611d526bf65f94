//! Carries the connections of simulated clients over the engine's network, and applies the
//! scenario's faults to them.

use super::stage::{LineState, LineView, SharedStage, ToSend};
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use real_runtime::Net;
use sim::conductor::Weather;
use sim::history::{ClientNo, Closer};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::spawn_local;

/// The most bytes that are read at once.
const READ_BYTES: usize = 16 << 10;
/// How often a slow reader reads.
const SIP: Duration = Duration::from_millis(10);

/// Opens the connections that `client` wants, for ever. A socket that was closed stays there for
/// `linger`.
pub(super) async fn connect_client<N: Net + Clone + 'static>(
    stage: SharedStage,
    net: N,
    client: ClientNo,
    address_of: Rc<dyn Fn(NodeId) -> SocketAddr>,
    linger: Duration,
) {
    loop {
        let (conn, node) = stage.next_call(client).await;
        spawn_local(carry(stage.clone(), net.clone(), conn, address_of(node), linger));
    }
}

/// The life of one connection.
async fn carry<N: Net>(stage: SharedStage, net: N, conn: ConnId, address: SocketAddr, linger: Duration) {
    let opened = {
        let mut connecting = pin!(connect(&stage, &net, conn, address));
        poll_fn(|context| match stage.look(conn, None, context).state {
            LineState::Closing { in_order: false } => Poll::Ready(None),
            LineState::Broken => Poll::Ready(Some(None)),
            // A client that closes in order still has everything to send.
            LineState::Open | LineState::Closing { in_order: true } | LineState::Forgotten => {
                connecting.as_mut().poll(context).map(Some)
            }
        })
        .await
    };
    let by = match opened {
        None => None,
        Some(None) => Some(Closer::Network),
        Some(Some(stream)) => {
            let mut carrier = Carrier::new(&stage, conn, stream);
            let by = (&mut carrier).await;
            stage.ended(conn, by);
            tokio::time::sleep(linger).await;
            return;
        }
    };
    stage.ended(conn, by);
}

/// Opens a connection as soon as the network stops swallowing its packets. Returns `None` if the
/// connection cannot be opened.
async fn connect<N: Net>(
    stage: &SharedStage,
    net: &N,
    conn: ConnId,
    address: SocketAddr,
) -> Option<N::Stream> {
    poll_fn(|context| {
        let view = stage.look(conn, None, context);
        let swallowed = view.weather.black_hole || view.state == LineState::Forgotten;
        if swallowed { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    net.connect(address).await.ok()
}

/// Carries bytes both ways until the connection ends. Returns who ended the connection, or `None`
/// if its client did.
struct Carrier<'a, S> {
    stage: &'a SharedStage,
    conn: ConnId,
    stream: S,
    /// Bytes that have arrived but are still held back by latency.
    inbox: VecDeque<(Instant, Bytes)>,
    /// How the other side ended the connection.
    end: Option<Closer>,
    /// The other side accepts no more bytes.
    deaf: bool,
    /// A slow reader does not read before this time.
    next_sip: Instant,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Carrier<'a, S> {
    fn new(stage: &'a SharedStage, conn: ConnId, stream: S) -> Self {
        let (inbox, next_sip) = (VecDeque::new(), Instant::ZERO);
        Carrier { stage, conn, stream, inbox, end: None, deaf: false, next_sip }
    }

    /// Sends what is due. Returns an error if the other side accepts no more bytes.
    fn send(&mut self, weather: &Weather, context: &mut Context<'_>) -> Result<Sent, ()> {
        let bytes_max = weather.fragment.map_or(usize::MAX, |max| max.max(1) as usize);
        loop {
            let bytes = match self.stage.to_send(self.conn, weather.extra, bytes_max) {
                ToSend::Nothing => {
                    let flushed = Pin::new(&mut self.stream).poll_flush(context);
                    return match flushed {
                        Poll::Ready(Ok(())) => Ok(Sent::All),
                        Poll::Ready(Err(_)) => Err(()),
                        Poll::Pending => Ok(Sent::Some(None)),
                    };
                }
                ToSend::Later(at) => return Ok(Sent::Some(Some(at))),
                ToSend::Now(bytes) => bytes,
            };
            match Pin::new(&mut self.stream).poll_write(context, &bytes) {
                Poll::Ready(Ok(count)) if count > 0 => self.stage.sent(self.conn, count),
                Poll::Ready(_) => return Err(()),
                Poll::Pending => return Ok(Sent::Some(None)),
            }
            if weather.fragment.is_some() {
                // Flush after each fragment, so that every fragment leaves separately.
                let _ = Pin::new(&mut self.stream).poll_flush(context);
            }
        }
    }

    /// Reads what has arrived. Returns the time at which a slow reader may continue.
    fn read(&mut self, weather: &Weather, context: &mut Context<'_>) -> Option<Instant> {
        let now = self.stage.now();
        let mut buffer = [0; READ_BYTES];
        while self.end.is_none() {
            let mut most = weather.fragment.map_or(READ_BYTES, |max| max.max(1) as usize).min(READ_BYTES);
            if let Some(sip) = weather.sip_bytes {
                if now < self.next_sip {
                    return Some(self.next_sip);
                }
                most = most.min(sip.max(1) as usize);
            }
            let mut read = ReadBuf::new(&mut buffer[..most]);
            match Pin::new(&mut self.stream).poll_read(context, &mut read) {
                Poll::Pending if self.deaf => self.end = Some(Closer::Network),
                Poll::Pending => return None,
                Poll::Ready(Ok(())) if read.filled().is_empty() => self.end = Some(Closer::Broker),
                Poll::Ready(Ok(())) => {
                    self.inbox.push_back((now + weather.extra, Bytes::copy_from_slice(read.filled())));
                    self.next_sip = now + SIP;
                }
                Poll::Ready(Err(_)) => self.end = Some(Closer::Network),
            }
        }
        None
    }
}

/// How much was sent.
#[derive(PartialEq, Eq)]
enum Sent {
    All,
    /// Only a part. The rest follows when the network accepts it, or at the given time.
    Some(Option<Instant>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Future for Carrier<'_, S> {
    type Output = Option<Closer>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        loop {
            let LineView { state, weather } = this.stage.look(this.conn, None, context);
            match state {
                LineState::Broken => return Poll::Ready(Some(Closer::Network)),
                LineState::Forgotten => return Poll::Pending,
                // A close travels the same way as the data, so a stall holds it up too.
                LineState::Closing { in_order: false } if weather.stalled_to_broker => return Poll::Pending,
                LineState::Closing { in_order: false } => return Poll::Ready(None),
                LineState::Open | LineState::Closing { in_order: true } => {}
            }
            let mut sent = Sent::Some(None);
            if !weather.stalled_to_broker && !this.deaf {
                match this.send(&weather, context) {
                    Ok(how_much) => sent = how_much,
                    // Keep reading: the broker's last bytes may still arrive.
                    Err(()) => this.deaf = true,
                }
            }
            let more_at = if let Sent::Some(at) = sent { at } else { None };
            if state != LineState::Open {
                let is_done = sent == Sent::All || this.deaf;
                if is_done && Pin::new(&mut this.stream).poll_shutdown(context).is_ready() {
                    return Poll::Ready(None);
                }
                this.stage.look(this.conn, more_at, context);
                return Poll::Pending;
            }
            let sip_at = if weather.stalled_to_client { None } else { this.read(&weather, context) };
            let arrives_at = this.inbox.front().map(|(at, _)| *at).filter(|_| !weather.stalled_to_client);
            if arrives_at.is_none_or(|at| at > this.stage.now()) {
                if arrives_at.is_none() && !weather.stalled_to_client && this.end.is_some() {
                    return Poll::Ready(this.end);
                }
                let next = more_at.into_iter().chain(sip_at).chain(arrives_at).min();
                this.stage.look(this.conn, next, context);
                return Poll::Pending;
            }
            // The client may react to these bytes, so the loop then checks everything again.
            if let Some((_, bytes)) = this.inbox.pop_front() {
                this.stage.received(this.conn, &bytes);
            }
        }
    }
}
