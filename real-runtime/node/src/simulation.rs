//! The interface through which a simulator replaces the host of `quorate serve`.
//!
//! A simulator provides tasks and timers through tokio's own interface. [`VirtualHost`] covers the other
//! sources of nondeterminism that affect a node's behaviour. Files stay real, and keys, salts and nonces stay
//! random. Without the feature `simulation`, no host can be installed.

use std::cell::RefCell;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The size of a simulated host's disk.
pub const DISK_BYTES: u64 = 1 << 40;

/// A network operation in progress.
pub type NetFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + 'a>>;

/// The simulated host on which the current task runs.
pub trait VirtualHost {
    /// The wall clock, as the time since the Unix epoch.
    fn wall(&self) -> Duration;
    /// A number from the run's seed.
    fn random_u64(&self) -> u64;
    /// The duration of the next fsync.
    fn sync_latency(&self) -> Duration;
    /// The time that the next job waits for a blocking thread, or its result for the event loop.
    fn blocking_latency(&self) -> Duration;
    /// The free part of [`DISK_BYTES`].
    fn disk_free_bytes(&self) -> u64;
    fn bind(&self, address: SocketAddr) -> NetFuture<'_, Box<dyn SimListener>>;
    fn connect(&self, address: SocketAddr) -> NetFuture<'_, Box<dyn SimSocket>>;
    /// Posts to a webhook. Returns the status of the response, and its `Retry-After` in seconds.
    fn post(&self, url: &str, body: &str) -> (u16, u64);
}

/// A simulated TCP connection.
pub trait SimSocket: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> SimSocket for S {}

/// A simulated TCP listener.
pub trait SimListener {
    fn address(&self) -> io::Result<SocketAddr>;
    /// The next connection and its peer's address. Cancel safe.
    fn next(&mut self) -> NetFuture<'_, (Box<dyn SimSocket>, SocketAddr)>;
}

impl Debug for dyn SimSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("dyn")
    }
}

impl Debug for dyn SimListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("dyn")
    }
}

thread_local! {
    static HOST: RefCell<Option<Rc<dyn VirtualHost>>> = const { RefCell::new(None) };
}

/// Sets or removes the host of all nodes on this thread.
#[cfg(feature = "simulation")]
pub fn install(host: Option<Rc<dyn VirtualHost>>) {
    HOST.set(host);
}

/// The simulated host. `None` on a real one.
#[inline]
pub fn host() -> Option<Rc<dyn VirtualHost>> {
    if cfg!(feature = "simulation") { HOST.with_borrow(Clone::clone) } else { None }
}

/// Whether this thread runs a simulation.
#[inline]
pub fn is_active() -> bool {
    host().is_some()
}
