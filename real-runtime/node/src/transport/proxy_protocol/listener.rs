//! A listener that may be behind load balancers. It strips the PROXY protocol header and reports
//! the real client's address.

use super::{ProxyHeader, ProxyHeaderError, read_header, tlv};
use crate::transport::handshake_pool::{HandshakeError, HandshakeLimits, HandshakePool};
use crate::transport::{Listener, RejectedConnection, Stream};
use quorate_common::config::{IpNetwork, LoginPolicy};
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
    Behind(Box<ProxiedListener<L>>),
}

/// A listener with proxies in front of it.
pub struct ProxiedListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pool: HandshakePool<L, HeaderResult<L::Stream>>,
    proxies: Rc<[IpNetwork]>,
    login: LoginPolicy,
}

/// The result of a valid PROXY header, or `None` for a health check. A refused certificate is reported here,
/// because the handshake pool's errors name the proxy's address instead of the client's.
type HeaderResult<S> = Option<Result<ForwardedConnection<S>, tlv::CertificateError>>;

/// A connection after its PROXY header.
pub(in crate::transport) struct ForwardedConnection<S> {
    pub(in crate::transport) stream: S,
    /// The user in the client certificate that the proxy has verified.
    pub(in crate::transport) user: Option<Box<str>>,
}

impl<L> ProxyListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    /// Wraps `listener`, expecting a PROXY protocol header on connections from `proxies`. If `login`
    /// uses client certificates, the proxies are trusted to verify them.
    pub(in crate::transport) fn new(
        listener: L,
        limits: HandshakeLimits,
        proxies: &Rc<[IpNetwork]>,
        login: LoginPolicy,
    ) -> Self {
        match proxies.is_empty() && !login.requires_certificate {
            true => ProxyListener::Direct(listener),
            false => ProxyListener::Behind(Box::new(ProxiedListener {
                pool: HandshakePool::new(listener, limits),
                proxies: proxies.clone(),
                login,
            })),
        }
    }

    /// Like [`Listener::accept`], and also returns the user that the proxy reports.
    pub(in crate::transport) async fn accept_forwarded(
        &mut self,
    ) -> io::Result<(ForwardedConnection<L::Stream>, SocketAddr)> {
        let ProxiedListener { pool, proxies, login } = match self {
            ProxyListener::Direct(listener) => {
                let (stream, peer) = listener.accept().await?;
                return Ok((ForwardedConnection { stream, user: None }, peer));
            }
            ProxyListener::Behind(proxied) => &mut **proxied,
        };
        let login = *login;
        let begin = |mut stream, peer: SocketAddr, _| {
            let is_proxy = proxies.iter().any(|network| network.contains(peer.ip()));
            Ok(async move {
                let ProxyHeader { client, tlvs } = match is_proxy {
                    true => read_header(&mut stream).await?,
                    false if login.requires_certificate => return Err(ProxyHeaderError::NotProxy),
                    false => ProxyHeader::from(Some(peer)),
                };
                // A proxy's health check closes the connection without sending data.
                if client.is_none() && !L::speaks(&stream).await {
                    return Ok((None, peer));
                }
                let forwarded =
                    tlv::certified_user(&tlvs, login).map(|user| ForwardedConnection { stream, user });
                Ok((Some(forwarded), client.unwrap_or(peer)))
            })
        };
        loop {
            match pool.next(&begin).await? {
                (Some(Ok(forwarded)), peer) => return Ok((forwarded, peer)),
                (Some(Err(error)), peer) => {
                    return Err(io::Error::other(RejectedConnection { peer, why: error.to_string() }));
                }
                (None, _) => {}
            }
        }
    }
}

impl HandshakeError for ProxyHeaderError {}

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
        self.accept_forwarded().await.map(|(forwarded, peer)| (forwarded.stream, peer))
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
