//! Moves a socket between threads. A socket is registered with one thread's runtime, so it must be
//! deregistered and registered again.

use crate::transport::admission::ConnectionPermit;
use crate::transport::offload::pipe::SocketInTransit;
use crate::transport::stream::{OffloadedSocket, SecureStream};
use crate::transport::tls::AcceptedConnection;
use socket2::{Domain, Type};
use std::io;
use tokio::net::TcpStream;

/// The stream type that can be offloaded.
pub(super) type Socket = SecureStream<TcpStream>;

/// Deregisters a stream for transfer, and returns its admission permit separately. Returns the
/// stream as the error if its kind cannot migrate or no file descriptor is available.
pub(super) fn pack(
    stream: SecureStream<TcpStream>,
) -> Result<(SocketInTransit<Socket>, Option<ConnectionPermit>), SecureStream<TcpStream>> {
    match stream {
        SecureStream::Plain(socket, permit) => {
            let socket = socket.into_std();
            Ok((Box::new(move || Ok(SecureStream::Plain(TcpStream::from_std(socket?)?, None))), permit))
        }
        SecureStream::Accepted(accepted) => {
            let Ok(placeholder_socket) = placeholder_socket() else {
                return Err(SecureStream::Accepted(accepted));
            };
            let AcceptedConnection { mut stream, identity, permit } = *accepted;
            // A TLS stream must always contain a socket, so it holds a placeholder while its real
            // socket is deregistered.
            let socket = std::mem::replace(&mut stream.get_mut().0.stream, placeholder_socket).into_std();
            let unpack = move || {
                stream.get_mut().0.stream = TcpStream::from_std(socket?)?;
                Ok(SecureStream::Accepted(Box::new(AcceptedConnection { stream, identity, permit: None })))
            };
            Ok((Box::new(unpack), permit))
        }
        SecureStream::Web(_)
        | SecureStream::Certified(..)
        | SecureStream::Dialled(_)
        | SecureStream::Simulated(_)
        | SecureStream::Distant(..) => Err(stream),
    }
}

/// Deregisters `stream` from this thread's runtime so that it can move to another thread, and
/// replaces it with `proxy`. Returns `None` and leaves `stream` unchanged if it cannot migrate.
pub(super) fn replace_with_proxy(
    stream: &mut SecureStream<TcpStream>,
    proxy: OffloadedSocket,
) -> Option<SocketInTransit<Socket>> {
    let before = std::mem::replace(stream, SecureStream::Distant(proxy, None));
    match pack(before) {
        Ok((in_transit, permit)) => {
            if let SecureStream::Distant(_, slot) = stream {
                *slot = permit;
            }
            Some(in_transit)
        }
        Err(before) => {
            *stream = before;
            None
        }
    }
}

/// Replaces the proxy stream with the real socket, if that has been returned.
pub(crate) fn restore_returned_socket(stream: &mut SecureStream<TcpStream>) {
    let SecureStream::Distant(proxy, permit) = stream else { return };
    let Some(mut returned_socket) = proxy.take_returned_socket() else { return };
    match &mut returned_socket {
        SecureStream::Plain(_, slot) => *slot = permit.take(),
        SecureStream::Accepted(accepted) => {
            accepted.permit = permit.take();
            if let Some(identity) = proxy.identity.take() {
                accepted.identity = *identity;
            }
        }
        SecureStream::Web(_)
        | SecureStream::Certified(..)
        | SecureStream::Dialled(_)
        | SecureStream::Simulated(_)
        | SecureStream::Distant(..) => {
            unreachable!("only TCP and accepted TLS sockets are offloaded")
        }
    }
    *stream = returned_socket;
}

/// An unconnected placeholder socket.
fn placeholder_socket() -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    TcpStream::from_std(socket.into())
}
