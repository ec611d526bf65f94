//! Runs the PROXY, TLS or WebSocket handshakes of a listener concurrently, so that a slow peer does
//! not block the others.

use super::{Listener, RejectedConnection};
use std::cell::Cell;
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
pub(super) struct HandshakeLimits {
    pub(super) at_once_max: usize,
    /// The handshake timeout.
    pub(super) patience: Duration,
}

pub(super) type Done<T> = io::Result<(T, SocketAddr)>;

/// A listener and its accepted connections whose handshake is still in progress.
pub(super) struct Upgrades<L: Listener, T> {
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
    pub(super) fn new(listener: L, bounds: HandshakeLimits) -> Self {
        Upgrades { listener, bounds, running: JoinSet::new(), is_crowded: Rc::default() }
    }

    /// The listener that accepts the connections.
    pub(super) fn listener(&self) -> &L {
        &self.listener
    }

    /// Number of handshakes in progress.
    pub(super) fn in_progress(&self) -> usize {
        self.running.len()
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Returns the next connection that has completed its handshake, with the client's address.
    /// `begin` starts the handshake of a new connection or refuses it. An error that wraps an
    /// [`RejectedConnection`] concerns one connection, and any other concerns the listener. Cancel safe.
    pub(super) async fn next<F>(&mut self, begin: impl Fn(L::Stream, SocketAddr) -> io::Result<F>) -> Done<T>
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
