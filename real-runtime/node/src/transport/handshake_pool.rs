//! Runs the PROXY, TLS or WebSocket handshakes of a listener concurrently, so that a slow peer does
//! not block the others.
//!
//! A peer that has been answered gets the whole timeout, however many others wait. A small device computes
//! for seconds at that point, and if devices evicted each other, none of a crowd would ever finish. So a full
//! listener evicts only peers that have not completed their first message, and otherwise leaves new
//! connections in the listen backlog.

use super::connection_slots::{ConnectionSlots, EvictionGuard};
use super::read_quota::ReadQuota;
use super::unanswered_handshakes::{AnsweredFlag, UnansweredHandshakes};
use super::{Listener, RejectedConnection};
use std::fmt;
use std::future::{Future, pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

/// The default for the number of concurrent handshakes per listener, and the maximum on listeners for
/// members and monitoring. Further connections wait in the listen backlog.
pub const HANDSHAKES_MAX: usize = 128;
/// The memory budget of the client listeners, in handshakes: of one pool, and of all pools together.
const CLIENT_HANDSHAKES_MAX: usize = 4_096;
const ALL_CLIENT_HANDSHAKES_MAX: usize = 8_192;

/// A peer may take this long for its first message, for each slot of a full pool. So the slots of idle
/// sockets turn over fast enough to drain the listen backlog within a client's usual timeout.
const GRACE_PER_SLOT: Duration = Duration::from_millis(8);
const GRACE_MIN: Duration = Duration::from_secs(1);
/// Long enough for a small device to generate the key share of its first TLS 1.3 message.
const GRACE_MAX: Duration = Duration::from_secs(3);

/// The number of concurrent handshakes that the memory budget allows in each of a node's `pools` for clients.
pub fn client_handshakes_max(pools: usize) -> usize {
    (ALL_CLIENT_HANDSHAKES_MAX / pools.max(1)).clamp(HANDSHAKES_MAX, CLIENT_HANDSHAKES_MAX)
}

/// Limits on the handshakes of one listener.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandshakeLimits {
    pub(super) concurrent_max: usize,
    /// The handshake timeout.
    pub(super) handshake_timeout: Duration,
    /// Whether a new connection evicts an old handshake at the limit, even an answered one.
    pub(super) evicts: bool,
}

impl HandshakeLimits {
    /// The age from which an unanswered handshake can be evicted.
    fn grace(&self) -> Duration {
        let slots = u32::try_from(self.concurrent_max).unwrap_or(u32::MAX);
        (GRACE_PER_SLOT * slots).clamp(GRACE_MIN, GRACE_MAX)
    }
}

/// A handshake's share of its pool.
pub(crate) struct HandshakeSlot {
    /// A handshake of several round trips must set this when the peer's first message is complete.
    pub(crate) answered: AnsweredFlag,
    pub(crate) quota: ReadQuota,
}

/// The error of a handshake.
pub(super) trait HandshakeError: fmt::Display {
    /// `InvalidData` if the peer is misconfigured, and `UnexpectedEof` if it left after its first message.
    /// `Other` says nothing about a device: a TCP or HTTP health check can be the cause.
    fn rejection_kind(&self) -> io::ErrorKind {
        io::ErrorKind::Other
    }
}

pub(super) type HandshakeResult<T> = io::Result<(T, SocketAddr)>;

/// A listener and its accepted connections whose handshake is still in progress.
pub(super) struct HandshakePool<L: Listener, T> {
    listener: L,
    limits: HandshakeLimits,
    running: JoinSet<HandshakeResult<T>>,
    unanswered: UnansweredHandshakes,
    quota: ReadQuota,
    /// Set if answered handshakes are evicted too.
    slots: Option<ConnectionSlots>,
}

#[derive(Debug, thiserror::Error)]
enum HandshakeFailure<E> {
    #[error("{0}")]
    Failed(E),
    #[error("the peer did not complete the handshake in time")]
    TimedOut,
    #[error("the peer did not begin the handshake in time, and other connections were waiting")]
    Evicted,
}

enum PoolEvent<S, T> {
    Accepted(io::Result<(S, SocketAddr)>),
    Completed(Result<HandshakeResult<T>, JoinError>),
}

impl<L: Listener, T: 'static> HandshakePool<L, T> {
    pub(super) fn new(listener: L, limits: HandshakeLimits) -> Self {
        let slots = limits.evicts.then(|| ConnectionSlots::new(limits.concurrent_max));
        let (unanswered, quota) = Default::default();
        HandshakePool { listener, limits, running: JoinSet::new(), unanswered, quota, slots }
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
        begin: impl Fn(L::Stream, SocketAddr, HandshakeSlot) -> io::Result<F>,
    ) -> HandshakeResult<T>
    where
        F: Future<Output = Result<(T, SocketAddr), E>> + 'static,
        E: HandshakeError + 'static,
    {
        loop {
            match self.poll_next().await {
                PoolEvent::Completed(Ok(done)) => return done,
                // The handshake was evicted.
                PoolEvent::Completed(Err(error)) if error.is_cancelled() => {}
                PoolEvent::Completed(Err(error)) => return Err(io::Error::other(error)),
                PoolEvent::Accepted(accepted) => {
                    let (stream, peer) = accepted?;
                    let (candidate, eviction) = self.unanswered.insert();
                    let slot =
                        HandshakeSlot { answered: candidate.answered.clone(), quota: self.quota.clone() };
                    // Boxed, because each enclosing future would reserve space for another copy.
                    let handshake =
                        Box::pin(begin(stream, peer, slot).inspect_err(|_| candidate.withdraw())?);
                    let handshake_timeout = self.limits.handshake_timeout;
                    if self.slots.is_some() {
                        candidate.withdraw();
                    }
                    let task = self.running.spawn_local(async move {
                        let done = run(handshake, handshake_timeout, eviction).await;
                        candidate.withdraw();
                        done.map_err(|error| {
                            let kind = match &error {
                                HandshakeFailure::Failed(error) => error.rejection_kind(),
                                HandshakeFailure::TimedOut | HandshakeFailure::Evicted => {
                                    io::ErrorKind::Other
                                }
                            };
                            io::Error::new(kind, RejectedConnection { peer, why: error.to_string() })
                        })
                    });
                    if let Some(slots) = &mut self.slots {
                        slots.insert(task, Some(peer.ip()), EvictionGuard::default());
                    }
                }
            }
        }
    }

    async fn poll_next(&mut self) -> PoolEvent<L::Stream, T> {
        let HandshakePool { listener, running, limits, slots, unanswered, .. } = self;
        // One connection beyond the limit is accepted, so that nobody is evicted unless another peer waits.
        let is_full = running.len() > limits.concurrent_max;
        let mut accepting = pin!(async {
            if let Some(slots) = slots {
                slots.evict_excess().await;
            } else if is_full {
                unanswered.evict_oldest(limits.grace()).await;
                // Stop accepting. The next handshake to finish wakes this task.
                pending::<()>().await;
            }
            listener.accept().await
        });
        poll_fn(|context| {
            if let Poll::Ready(Some(done)) = running.poll_join_next(context) {
                return Poll::Ready(PoolEvent::Completed(done));
            }
            accepting.as_mut().poll(context).map(PoolEvent::Accepted)
        })
        .await
    }
}

/// Runs `handshake` until it ends, `handshake_timeout` elapses, or `eviction` completes.
async fn run<T, E>(
    handshake: impl Future<Output = Result<T, E>>,
    handshake_timeout: Duration,
    eviction: impl Future<Output = ()>,
) -> Result<T, HandshakeFailure<E>> {
    let (mut handshake, mut eviction) = (pin!(timeout(handshake_timeout, handshake)), pin!(eviction));
    poll_fn(|context| match handshake.as_mut().poll(context) {
        Poll::Ready(Ok(done)) => Poll::Ready(done.map_err(HandshakeFailure::Failed)),
        Poll::Ready(Err(_)) => Poll::Ready(Err(HandshakeFailure::TimedOut)),
        Poll::Pending => eviction.as_mut().poll(context).map(|()| Err(HandshakeFailure::Evicted)),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::{
        Duration, HANDSHAKES_MAX, HandshakeLimits, HandshakePool, HandshakeSlot, Listener, SocketAddr,
        client_handshakes_max, io,
    };
    use crate::util::tasks::run_in_virtual_time;
    use std::future::pending;
    use tokio::io::{Empty, empty};
    use tokio::runtime::{Builder, LocalOptions};
    use tokio::time::sleep;

    impl super::HandshakeError for io::Error {}

    /// A listen backlog whose connections come from descending ports, down to 0.
    struct MockListener(u16);

    impl Listener for MockListener {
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
        let handshake_timeout = Duration::from_secs(10);
        let limits = HandshakeLimits { concurrent_max: HANDSHAKES_MAX, handshake_timeout, evicts: true };
        let mut pool = HandshakePool::new(MockListener(1_024), limits);
        let handshake = |peer: SocketAddr| async move {
            match peer.port() {
                0 => Ok::<_, io::Error>(((), peer)),
                _ => pending().await,
            }
        };
        let first = run_in_virtual_time(pool.next(|_, peer, _| Ok(handshake(peer))));
        assert_eq!(first.expect("no handshake times out").1.port(), 0);
        assert!(pool.in_progress() <= HANDSHAKES_MAX + 1);
    }

    #[test]
    fn every_slow_device_finishes_at_its_first_attempt_beside_idle_sockets() {
        const CONNECTIONS: u16 = 20_000;
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build_local(LocalOptions::default())
            .expect("a runtime");
        // Each case has the slots, and the seconds before and after the first message of a device.
        for (concurrent_max, before_s, after_s) in [(HANDSHAKES_MAX, 0, 9), (client_handshakes_max(1), 2, 7)]
        {
            let handshake_timeout = Duration::from_secs(10);
            let limits = HandshakeLimits { concurrent_max, handshake_timeout, evicts: false };
            let mut pool = HandshakePool::new(MockListener(CONNECTIONS), limits);
            let handshake = |peer: SocketAddr, slot: HandshakeSlot| async move {
                if !peer.port().is_multiple_of(4) {
                    pending::<()>().await;
                }
                sleep(Duration::from_secs(before_s)).await;
                slot.answered.set();
                sleep(Duration::from_secs(after_s)).await;
                Ok::<_, io::Error>(((), peer))
            };
            let (mut finished, mut evicted) = (0, 0);
            for _ in 0..CONNECTIONS {
                match runtime.block_on(pool.next(|_, peer, slot| Ok(handshake(peer, slot)))) {
                    Ok(_) => finished += 1,
                    Err(error) => evicted += u16::from(error.to_string().contains("did not begin")),
                }
                assert!(pool.in_progress() <= concurrent_max);
            }
            assert_eq!(finished, CONNECTIONS / 4);
            assert!(evicted > CONNECTIONS / 2, "only {evicted} idle sockets were evicted");
        }
    }
}
