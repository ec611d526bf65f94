//! A listener that moves to another address when its host loses the bound one, as after a new DHCP lease.

use super::Listener;
use futures_util::future::{Either, LocalBoxFuture, select};
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, io};
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Tries to bind a replacement for the listener at the given, lost address.
pub type RebindFn<L> = Rc<dyn Fn(SocketAddr) -> LocalBoxFuture<'static, Option<L>>>;

/// Wraps a listener, and replaces it while it waits for connections.
pub struct RebindingListener<L> {
    pub(super) current: L,
    /// Gets the old and the new address after each move.
    pub(super) on_move: Option<Box<dyn Fn(SocketAddr, SocketAddr)>>,
    rebind: RebindFn<L>,
    /// The wait for a replacement. It is kept between calls, which makes accepting cancel safe.
    replacement: Option<LocalBoxFuture<'static, L>>,
}

impl<L: Listener + 'static> RebindingListener<L> {
    pub fn new(current: L, rebind: RebindFn<L>) -> Self {
        RebindingListener { current, on_move: None, rebind, replacement: None }
    }

    /// The next connection, at whichever address is current.
    pub(super) async fn next(&mut self) -> io::Result<(L::Stream, SocketAddr)> {
        loop {
            let old = self.current.local_addr()?;
            let replacement =
                self.replacement.get_or_insert_with(|| Box::pin(await_replacement(old, self.rebind.clone())));
            let listener = match select(Box::pin(self.current.accept()), replacement).await {
                Either::Left((accepted, _)) => return accepted,
                Either::Right((listener, _)) => listener,
            };
            (self.current, self.replacement) = (listener, None);
            let new = self.current.local_addr()?;
            tracing::warn!(
                name: "address_changed", target: "node",
                %old, %new, "the host has lost an address, so the node listens on the new address of its \
                 host name"
            );
            self.on_move.iter().for_each(|on_move| on_move(old, new));
        }
    }
}

async fn await_replacement<L>(bound: SocketAddr, rebind: RebindFn<L>) -> L {
    loop {
        sleep(CHECK_INTERVAL).await;
        if is_lost(bound)
            && let Some(listener) = rebind(bound).await
        {
            return listener;
        }
    }
}

/// Whether the host no longer has the IP address of `address`. Sends no packet.
pub fn is_lost(mut address: SocketAddr) -> bool {
    address.set_port(0);
    !address.ip().is_unspecified()
        && !address.ip().is_loopback()
        && UdpSocket::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

impl<L> fmt::Debug for RebindingListener<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RebindingListener").finish_non_exhaustive()
    }
}
