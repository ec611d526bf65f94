//! Runs the PROXY, TLS or WebSocket handshakes of a listener concurrently, so that a slow peer does
//! not block the others.

use super::connection_slots::{ConnectionSlots, Protection};
use super::{Listener, RejectedConnection};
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
pub(super) struct HandshakeLimits {
    pub(super) concurrent_max: usize,
    /// The handshake timeout.
    pub(super) handshake_timeout: Duration,
    /// Whether a new connection evicts an old handshake at the limit, instead of waiting.
    pub(super) evicts: bool,
}

pub(super) type HandshakeResult<T> = io::Result<(T, SocketAddr)>;

/// A listener and its accepted connections whose handshake is still in progress.
pub(super) struct HandshakePool<L: Listener, T> {
    listener: L,
    limits: HandshakeLimits,
    running: JoinSet<HandshakeResult<T>>,
    is_under_load: Rc<Cell<bool>>,
    /// Set if handshakes are evicted at the limit.
    slots: Option<ConnectionSlots>,
}

#[derive(Debug, thiserror::Error)]
enum HandshakeFailure<E> {
    #[error("{0}")]
    Failed(E),
    #[error("the peer did not complete the handshake in time")]
    TimedOut,
}

enum Next<S, T> {
    Accepted(io::Result<(S, SocketAddr)>),
    Completed(Result<HandshakeResult<T>, JoinError>),
}

impl<L: Listener, T: 'static> HandshakePool<L, T> {
    pub(super) fn new(listener: L, limits: HandshakeLimits) -> Self {
        let slots = limits.evicts.then(|| ConnectionSlots::new(limits.concurrent_max));
        HandshakePool { listener, limits, running: JoinSet::new(), is_under_load: Rc::default(), slots }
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
    /// `begin` starts the handshake of a new connection or refuses it. An error that wraps a
    /// [`RejectedConnection`] concerns one connection, and any other concerns the listener. Cancel
    /// safe.
    pub(super) async fn next<F, E>(
        &mut self,
        begin: impl Fn(L::Stream, SocketAddr) -> io::Result<F>,
    ) -> HandshakeResult<T>
    where
        F: Future<Output = Result<(T, SocketAddr), E>> + 'static,
        E: fmt::Display + 'static,
    {
        loop {
            self.is_under_load.set(2 * self.running.len() >= self.limits.concurrent_max);
            match self.poll_next().await {
                Next::Completed(Ok(done)) => return done,
                // The handshake was evicted.
                Next::Completed(Err(error)) if error.is_cancelled() => {}
                Next::Completed(Err(error)) => return Err(io::Error::other(error)),
                Next::Accepted(accepted) => {
                    let (stream, peer) = accepted?;
                    let handshake = begin(stream, peer)?;
                    let (handshake_timeout, is_under_load) =
                        (self.limits.handshake_timeout, self.is_under_load.clone());
                    let task = self.running.spawn_local(async move {
                        let done = with_timeout(handshake, handshake_timeout, &is_under_load).await;
                        done.map_err(|error| {
                            io::Error::other(RejectedConnection { peer, why: error.to_string() })
                        })
                    });
                    if let Some(slots) = &mut self.slots {
                        slots.insert(task, Some(peer.ip()), Protection::default());
                    }
                }
            }
        }
    }

    async fn poll_next(&mut self) -> Next<L::Stream, T> {
        let HandshakePool { listener, running, limits, slots, .. } = self;
        let mut accepting = pin!(async {
            if let Some(slots) = slots {
                slots.evict_excess().await;
            }
            listener.accept().await
        });
        poll_fn(|context| {
            if let Poll::Ready(Some(done)) = running.poll_join_next(context) {
                return Poll::Ready(Next::Completed(done));
            }
            // At the limit, stop accepting. The next handshake to finish wakes this task.
            if !limits.evicts && running.len() >= limits.concurrent_max {
                return Poll::Pending;
            }
            accepting.as_mut().poll(context).map(Next::Accepted)
        })
        .await
    }
}

/// Runs `handshake` with the timeout `handshake_timeout`, which is shortened while the listener is
/// under load.
async fn with_timeout<T, E>(
    handshake: impl Future<Output = Result<T, E>>,
    handshake_timeout: Duration,
    is_under_load: &Cell<bool>,
) -> Result<T, HandshakeFailure<E>> {
    let mut handshake = pin!(handshake);
    let mut left = handshake_timeout;
    while !left.is_zero() {
        let step = left.min(TIMEOUT_UNDER_LOAD);
        match timeout(step, handshake.as_mut()).await {
            Ok(done) => return done.map_err(HandshakeFailure::Failed),
            Err(_) if is_under_load.get() => break,
            Err(_) => left -= step,
        }
    }
    Err(HandshakeFailure::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::{Duration, HANDSHAKES_MAX, HandshakeLimits, HandshakePool, Listener, SocketAddr, io};
    use std::future::pending;
    use tokio::io::{Empty, empty};
    use tokio::runtime::{Builder, LocalOptions};

    /// A listen backlog whose connections come from descending ports, down to 0.
    struct Backlog(u16);

    impl Listener for Backlog {
        type Stream = Empty;

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn accept(&mut self) -> io::Result<(Empty, SocketAddr)> {
            let Some(port) = self.0.checked_sub(1) else { return pending().await };
            self.0 = port;
            Ok((empty(), ([127, 0, 0, 1], port).into()))
        }
    }

    #[test]
    fn eviction_reaches_the_end_of_a_stalled_backlog_before_any_timeout() {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build_local(LocalOptions::default());
        let handshake_timeout = Duration::from_secs(10);
        let limits = HandshakeLimits { concurrent_max: HANDSHAKES_MAX, handshake_timeout, evicts: true };
        let mut pool = HandshakePool::new(Backlog(1_024), limits);
        let handshake = |peer: SocketAddr| async move {
            match peer.port() {
                0 => Ok::<_, io::Error>(((), peer)),
                _ => pending().await,
            }
        };
        let first = runtime.expect("a runtime").block_on(pool.next(|_, peer| Ok(handshake(peer))));
        assert_eq!(first.expect("no handshake times out").1.port(), 0);
        assert!(pool.in_progress() <= HANDSHAKES_MAX + 1);
    }
}
