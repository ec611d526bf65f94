//! The production network, on tokio's TCP sockets.

use super::{Listener, Net};
use quorate_common::address::Address;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, TcpStream, lookup_host};

/// The listen backlog. The operating system may cap it.
const BACKLOG: i32 = 1024;

/// The host's TCP stack.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokioNet;

impl Net for TokioNet {
    type Stream = TcpStream;
    type Listener = TcpListener;

    async fn bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // Lets a restarted node bind while old connections are still in `TIME_WAIT`.
        socket.set_reuse_address(true)?;
        // Accepted connections inherit these options. TCP keep-alive detects a vanished client even
        // if it has disabled MQTT keep alive. Nagle's algorithm is off because writes are already
        // batched per event-loop turn.
        socket.set_keepalive(true)?;
        socket.set_tcp_nodelay(true)?;
        if address.is_ipv6() {
            // Allows binding both `[::]` and `0.0.0.0`, regardless of the system default.
            socket.set_only_v6(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn look_up(&self, address: &Address) -> io::Result<Vec<SocketAddr>> {
        match address {
            Address::Number(socket_addr) => Ok(vec![*socket_addr]),
            Address::Name(name, port) if name.is_localhost() => {
                Ok(vec![(Ipv4Addr::LOCALHOST, *port).into(), (Ipv6Addr::LOCALHOST, *port).into()])
            }
            Address::Name(name, port) => usable(lookup_host((name.as_str(), *port)).await?),
        }
    }
}

/// Deduplicates resolved addresses, because an address cannot be bound twice. Drops `0.0.0.0` and
/// `[::]`, which DNS servers return for blocked names: binding those would listen on every
/// interface.
fn usable(found: impl Iterator<Item = SocketAddr>) -> io::Result<Vec<SocketAddr>> {
    let mut resolved = Vec::new();
    for socket_addr in found {
        if !socket_addr.ip().to_canonical().is_unspecified() && !resolved.contains(&socket_addr) {
            resolved.push(socket_addr);
        }
    }
    match resolved.is_empty() {
        true => Err(io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no usable address")),
        false => Ok(resolved),
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        TcpListener::accept(self).await
    }

    async fn speaks(stream: &TcpStream) -> bool {
        stream.peek(&mut [0]).await.is_ok_and(|count| count > 0)
    }

    fn into_socket(stream: TcpStream) -> Result<TcpStream, TcpStream> {
        Ok(stream)
    }
}

#[cfg(test)]
mod tests {
    use super::{Listener, Net as _, TokioNet, usable};
    use socket2::SockRef;
    use tokio::runtime::Builder;

    #[test]
    fn resolved_addresses_exclude_duplicates_and_wildcards() {
        let found = |texts: &[&str]| {
            usable(texts.iter().map(|text| text.parse().expect("an address")))
                .map(|resolved| resolved.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        let twice = found(&["192.0.2.1:1", "[2001:db8::1]:1", "192.0.2.1:1", "0.0.0.0:1"]);
        assert_eq!(twice.expect("two are left"), ["192.0.2.1:1", "[2001:db8::1]:1"]);
        assert!(found(&["0.0.0.0:1", "[::]:1"]).is_err());
    }

    #[test]
    fn accepted_connections_inherit_the_options_of_their_listener() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let mut listener =
                TokioNet.bind("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
            let address = listener.local_addr().expect("bound");
            let _peer = TokioNet.connect(address).await.expect("the listener accepts");
            let (stream, _) = Listener::accept(&mut listener).await.expect("a connection");
            assert!(SockRef::from(&stream).keepalive().expect("an option"));
            assert!(stream.nodelay().expect("an option"));
        });
    }
}
