//! Takes a connection from one thread to another one. Each thread's runtime knows its own sockets only.

use super::pipe::Distant;
use crate::admission::Seat;
use crate::tls::{Accepted, SecureStream};
use socket2::{Domain, Type};
use std::io;
use tokio::net::TcpStream;

/// Unpacks a connection on the thread that calls it.
pub(super) type Parcel = Box<dyn FnOnce() -> io::Result<SecureStream<TcpStream>> + Send>;

/// Packs a connection. Its seat stays here. Gives it back if it has to stay where it is, because it is
/// of another kind, or the system has no file left.
pub(super) fn pack(
    stream: SecureStream<TcpStream>,
) -> Result<(Parcel, Option<Seat>), SecureStream<TcpStream>> {
    match stream {
        SecureStream::Plain(socket, seat) => {
            let socket = socket.into_std();
            Ok((Box::new(move || Ok(SecureStream::Plain(TcpStream::from_std(socket?)?, None))), seat))
        }
        SecureStream::Accepted(accepted) => {
            let Ok(spare) = spare() else { return Err(SecureStream::Accepted(accepted)) };
            let Accepted { mut stream, user, peer_certificate, seat } = *accepted;
            // The state of the encryption travels with something else for a socket, because a stream
            // cannot be without one.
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

/// Packs a connection, and puts `distant` in its place, unless it has to stay.
pub(super) fn send_off(stream: &mut SecureStream<TcpStream>, distant: Distant) -> Option<Parcel> {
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

/// Has a connection do without its pipe once its socket has come back.
pub(crate) fn settle(stream: &mut SecureStream<TcpStream>) {
    let SecureStream::Distant(distant, seat) = stream else { return };
    let Some(mut home) = distant.take_home() else { return };
    match &mut home {
        SecureStream::Plain(_, place) => *place = seat.take(),
        SecureStream::Accepted(accepted) => accepted.seat = seat.take(),
        SecureStream::Web(_) | SecureStream::Dialled(_) | SecureStream::Distant(..) => {
            unreachable!("they do not move")
        }
    }
    *stream = home;
}

/// A socket that is connected with nobody.
fn spare() -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    TcpStream::from_std(socket.into())
}
