//! Runs TLS and WebSocket handshakes concurrently, so that a slow one does not block others.

use super::keys::Keys;
use super::stream::{Accepted, SecureStream};
use super::{PeerKind, SecureListener, admit, certificate, handshake_errors};
use crate::transport::admission::Admission;
use crate::transport::proxy_protocol::listener::ProxyListener;
use crate::transport::websocket::{WebSocketLimits, WebSocketTransport};
use crate::transport::{Listener, RejectedConnection, Stream};
use std::cell::Cell;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

/// Maximum number of concurrent handshakes per listener. Further connections wait in the listen
/// backlog.
pub const HANDSHAKES_MAX: usize = 128;
/// The handshake timeout while at least half of the handshake slots are in use, so that idle
/// connections cannot lock out other clients.
const TIMEOUT_UNDER_LOAD: Duration = Duration::from_secs(1);

/// Limits on the handshakes of one listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandshakeLimits {
    pub(crate) at_once_max: usize,
    /// The handshake timeout.
    pub(crate) patience: Duration,
}

type Done<T> = io::Result<(T, SocketAddr)>;

/// A listener and its accepted connections whose handshake is still in progress.
pub(crate) struct Upgrades<L: Listener, T> {
    listener: L,
    bounds: HandshakeLimits,
    running: JoinSet<Done<T>>,
    is_crowded: Rc<Cell<bool>>,
}

enum Next<S, T> {
    Accepted(io::Result<(S, SocketAddr)>),
    Done(Result<Done<T>, JoinError>),
}

impl<L: Listener, T: 'static> Upgrades<L, T> {
    pub(crate) fn new(listener: L, bounds: HandshakeLimits) -> Self {
        Upgrades { listener, bounds, running: JoinSet::new(), is_crowded: Rc::default() }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Returns the next connection that has completed its handshake, with the client's address.
    /// `begin` starts the handshake of a new connection or refuses it. An error that wraps an
    /// [`RejectedConnection`] concerns one connection, and any other concerns the listener. Cancel safe.
    pub(crate) async fn next<F>(&mut self, begin: impl Fn(L::Stream, SocketAddr) -> io::Result<F>) -> Done<T>
    where
        F: Future<Output = Result<(T, SocketAddr), String>> + 'static,
    {
        loop {
            self.is_crowded.set(2 * self.running.len() >= self.bounds.at_once_max);
            match self.poll_next().await {
                Next::Done(Ok(done)) => return done,
                Next::Done(Err(error)) => return Err(io::Error::other(error)),
                Next::Accepted(accepted) => {
                    let (stream, peer) = accepted?;
                    let handshake = begin(stream, peer)?;
                    let (patience, is_crowded) = (self.bounds.patience, self.is_crowded.clone());
                    self.running.spawn_local(async move {
                        let done = in_time(handshake, patience, &is_crowded).await;
                        done.map_err(|why| io::Error::other(RejectedConnection { peer, why }))
                    });
                }
            }
        }
    }

    async fn poll_next(&mut self) -> Next<L::Stream, T> {
        let Upgrades { listener, running, bounds, .. } = self;
        let mut accepting = pin!(listener.accept());
        poll_fn(|context| {
            if let Poll::Ready(Some(done)) = running.poll_join_next(context) {
                return Poll::Ready(Next::Done(done));
            }
            // At the limit, stop accepting. The next handshake to finish wakes this task.
            if running.len() >= bounds.at_once_max {
                return Poll::Pending;
            }
            accepting.as_mut().poll(context).map(Next::Accepted)
        })
        .await
    }
}

/// Runs `handshake` with the timeout `patience`, which is cut short while the listener is crowded.
async fn in_time<T>(
    handshake: impl Future<Output = Result<T, String>>,
    patience: Duration,
    is_crowded: &Cell<bool>,
) -> Result<T, String> {
    let mut handshake = pin!(handshake);
    let mut left = patience;
    while !left.is_zero() {
        let step = left.min(TIMEOUT_UNDER_LOAD);
        match timeout(step, handshake.as_mut()).await {
            Ok(done) => return done,
            Err(_) if is_crowded.get() => break,
            Err(_) => left -= step,
        }
    }
    Err("its handshake took too long".to_owned())
}

/// A listener that performs TLS handshakes.
pub struct Handshakes<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    upgrades: Upgrades<ProxyListener<L>, SecureStream<L::Stream>>,
    keys: Keys,
    whose: PeerKind,
    /// Admission control, which also counts connections that are still in their handshake.
    admission: Option<Admission>,
}

impl<L> Handshakes<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pub(crate) fn new(
        listener: ProxyListener<L>,
        keys: Keys,
        whose: PeerKind,
        bounds: HandshakeLimits,
        admission: Option<Admission>,
    ) -> Self {
        Handshakes { upgrades: Upgrades::new(listener, bounds), keys, whose, admission }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.upgrades.local_addr()
    }

    pub(crate) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The next connection whose handshake is done.
    pub(crate) async fn next(&mut self) -> Done<SecureStream<L::Stream>> {
        let Handshakes { upgrades, keys, whose, admission } = self;
        let whose = *whose;
        let begin = |stream, peer| {
            let seat = admit(admission.as_ref(), peer)?;
            let keys = keys.clone();
            Ok(async move {
                let accepted = Accepted { seat, ..shake_hands(stream, peer, &keys, whose).await? };
                Ok((SecureStream::Accepted(Box::new(accepted)), peer))
            })
        };
        upgrades.next(begin).await
    }
}

async fn shake_hands<S: Stream>(
    stream: S,
    peer: SocketAddr,
    keys: &Keys,
    whose: PeerKind,
) -> Result<Accepted<S>, String> {
    let acceptor = keys.acceptor(whose);
    let stream =
        acceptor.accept(stream).await.map_err(|error| handshake_errors::not_accepted(whose, &error))?;
    let connection = stream.get_ref().1;
    let peer_certificate = keys
        .admit(whose, peer, connection, acceptor.config())
        .map_err(|error| handshake_errors::refused(whose, &error))?;
    let chain = connection.peer_certificates().filter(|_| whose == PeerKind::Clients);
    let user = chain.and_then(|chain| chain.first()).map(certificate::user).transpose()?;
    Ok(Accepted { stream, user, peer_certificate, seat: None })
}

/// A listener that performs WebSocket upgrades.
pub struct WebSockets<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    upgrades: Upgrades<SecureListener<L>, SecureStream<L::Stream>>,
    web: Rc<WebSocketLimits>,
}

impl<L> WebSockets<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pub(crate) fn new(listener: SecureListener<L>, bounds: HandshakeLimits, web: &WebSocketLimits) -> Self {
        WebSockets { upgrades: Upgrades::new(listener, bounds), web: Rc::new(web.clone()) }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.upgrades.local_addr()
    }

    /// The listener whose connections are upgraded.
    pub(crate) fn below(&self) -> &SecureListener<L> {
        &self.upgrades.listener
    }

    /// The next connection that has completed its WebSocket upgrade.
    pub(crate) async fn next(&mut self) -> Done<SecureStream<L::Stream>> {
        let WebSockets { upgrades, web } = self;
        let begin = |stream, peer| {
            let web = web.clone();
            Ok(async move {
                let stream = WebSocketTransport::accept(stream, &web).await?;
                Ok((SecureStream::Web(Box::new(stream)), peer))
            })
        };
        upgrades.next(begin).await
    }
}

impl<L> fmt::Debug for Handshakes<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshakes").field("running", &self.upgrades.running.len()).finish_non_exhaustive()
    }
}

impl<L> fmt::Debug for WebSockets<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebSockets").field("running", &self.upgrades.running.len()).finish_non_exhaustive()
    }
}
