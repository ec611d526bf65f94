//! Moves a socket between threads. A socket is registered with one thread's runtime, so it must be
//! deregistered and registered again.

use crate::transport::admission::Permit;
use crate::transport::offload::pipe::SocketInTransit;
use crate::transport::stream::{OffloadedSocket, SecureStream};
use crate::transport::tls::Accepted;
use socket2::{Domain, Type};
use std::io;
use tokio::net::TcpStream;

/// The stream type that can be offloaded.
pub(super) type Socket = SecureStream<TcpStream>;

/// Deregisters a stream for transfer, and returns its admission permit (`Permit`) separately. Returns
/// the stream as the error if its kind cannot migrate or no file descriptor is available.
pub(super) fn pack(
    stream: SecureStream<TcpStream>,
) -> Result<(SocketInTransit<Socket>, Option<Permit>), SecureStream<TcpStream>> {
    match stream {
        SecureStream::Plain(socket, seat) => {
            let socket = socket.into_std();
            Ok((Box::new(move || Ok(SecureStream::Plain(TcpStream::from_std(socket?)?, None))), seat))
        }
        SecureStream::Accepted(accepted) => {
            let Ok(spare) = spare() else { return Err(SecureStream::Accepted(accepted)) };
            let Accepted { mut stream, user, peer_certificate, seat } = *accepted;
            // A TLS stream must always contain a socket, so it travels with a placeholder.
            let socket = std::mem::replace(stream.get_mut().0, spare).into_std();
            let unpack = move || {
                *stream.get_mut().0 = TcpStream::from_std(socket?)?;
                Ok(SecureStream::Accepted(Box::new(Accepted { stream, user, peer_certificate, seat: None })))
            };
            Ok((Box::new(unpack), seat))
        }
        SecureStream::Web(_) | SecureStream::Dialled(_) | SecureStream::Distant(..) => Err(stream),
    }
}

/// Packs `stream` for transfer and replaces it with the proxy `distant`. Returns `None` and leaves
/// `stream` unchanged if it cannot migrate.
pub(super) fn replace_with_proxy(
    stream: &mut SecureStream<TcpStream>,
    distant: OffloadedSocket,
) -> Option<SocketInTransit<Socket>> {
    let before = std::mem::replace(stream, SecureStream::Distant(distant, None));
    match pack(before) {
        Ok((parcel, seat)) => {
            if let SecureStream::Distant(_, place) = stream {
                *place = seat;
            }
            Some(parcel)
        }
        Err(before) => {
            *stream = before;
            None
        }
    }
}

/// Replaces the proxy stream with the real socket, if that has been returned.
pub(crate) fn settle(stream: &mut SecureStream<TcpStream>) {
    let SecureStream::Distant(distant, seat) = stream else { return };
    let Some(mut home) = distant.take_returned_socket() else { return };
    match &mut home {
        SecureStream::Plain(_, place) => *place = seat.take(),
        SecureStream::Accepted(accepted) => accepted.seat = seat.take(),
        SecureStream::Web(_) | SecureStream::Dialled(_) | SecureStream::Distant(..) => {
            unreachable!("they do not move")
        }
    }
    *stream = home;
}

/// An unconnected placeholder socket.
fn spare() -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    TcpStream::from_std(socket.into())
}
