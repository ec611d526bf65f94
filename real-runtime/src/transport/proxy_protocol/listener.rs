//! A listener that may be behind load balancers. It strips the PROXY protocol header and reports
//! the real client's address.

use super::{ProxyHeaderError, read_client_address};
use crate::config::Network;
use crate::transport::handshake_pool::{HandshakeLimits, HandshakePool};
use crate::transport::{Listener, Stream};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

/// A listener with optional PROXY protocol support.
pub enum ProxyListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    /// No proxies are configured, so the peer address is the client's.
    Direct(L),
    /// Connections from the configured proxies start with a PROXY protocol header.
    Behind(Box<Proxied<L>>),
}

/// A listener with proxies in front of it.
pub struct Proxied<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pool: HandshakePool<L, Option<L::Stream>>,
    proxies: Rc<[Network]>,
}

impl<L> ProxyListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    /// Wraps `listener`, expecting a PROXY protocol header on connections from `proxies`.
    pub(in crate::transport) fn new(listener: L, limits: HandshakeLimits, proxies: &Rc<[Network]>) -> Self {
        match proxies.is_empty() {
            true => ProxyListener::Direct(listener),
            false => ProxyListener::Behind(Box::new(Proxied {
                pool: HandshakePool::new(listener, limits),
                proxies: proxies.clone(),
            })),
        }
    }
}

impl<L> Listener for ProxyListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    type Stream = L::Stream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            ProxyListener::Direct(listener) => listener.local_addr(),
            ProxyListener::Behind(proxied) => proxied.pool.local_addr(),
        }
    }

    async fn accept(&mut self) -> io::Result<(L::Stream, SocketAddr)> {
        let Proxied { pool, proxies } = match self {
            ProxyListener::Direct(listener) => return listener.accept().await,
            ProxyListener::Behind(proxied) => &mut **proxied,
        };
        let begin = |mut stream, peer: SocketAddr| {
            let is_proxy = proxies.iter().any(|network| network.contains(peer.ip()));
            Ok(async move {
                if !is_proxy {
                    return Ok::<_, ProxyHeaderError>((Some(stream), peer));
                }
                match read_client_address(&mut stream).await? {
                    Some(client) => Ok((Some(stream), client)),
                    None if L::speaks(&stream).await => Ok((Some(stream), peer)),
                    // The proxy closed the connection without sending data, so this was a health
                    // check.
                    None => Ok((None, peer)),
                }
            })
        };
        loop {
            if let (Some(stream), peer) = pool.next(&begin).await? {
                return Ok((stream, peer));
            }
        }
    }
}

impl<L> fmt::Debug for ProxyListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProxyListener::Direct(_) => "Direct",
            ProxyListener::Behind(_) => "Behind",
        })
    }
}
