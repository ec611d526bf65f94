//! Holds parked sockets on Linux. Only the file descriptor and the connection ID are kept, and a
//! separate epoll instance reports which sockets become readable.

use super::{IdleSockets, ParkOutcome};
use crate::transport::SecureStream;
use crate::transport::admission::ConnectionPermit;
use crate::transport::io_threads;
use broker_core::ids::ConnId;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::time::Timespec;
use std::collections::BTreeMap;
use std::task::{Context, Poll, ready};
use std::{io, net};
use tokio::io::unix::AsyncFd;
use tokio::net::TcpStream;

/// Maximum number of events per `epoll_wait` call.
const EVENTS_MAX: usize = 256;

/// Parks plaintext TCP sockets. Other transports are not parked, because their state is much larger
/// than the memory that parking would save.
pub(crate) struct EpollIdleSockets {
    epoll: AsyncFd<OwnedFd>,
    sockets: BTreeMap<ConnId, net::TcpStream>,
    /// The permits by which parked connections keep counting towards the connection limits.
    permits: BTreeMap<ConnId, ConnectionPermit>,
    events: Vec<epoll::Event>,
}

impl EpollIdleSockets {
    /// Creates the epoll instance, with no sockets parked.
    ///
    /// # Errors
    /// If the epoll instance cannot be created, for example because no file descriptor is left.
    #[expect(deprecated, reason = "the replacement is unsafe, and an `OwnedFd` meets its requirements")]
    pub(crate) fn new() -> io::Result<Self> {
        let epoll = AsyncFd::new(epoll::create(CreateFlags::CLOEXEC)?)?;
        Ok(EpollIdleSockets {
            epoll,
            sockets: BTreeMap::new(),
            permits: BTreeMap::new(),
            events: Vec::with_capacity(EVENTS_MAX),
        })
    }
}

impl IdleSockets<SecureStream<TcpStream>> for EpollIdleSockets {
    fn put(
        &mut self,
        conn: ConnId,
        mut stream: SecureStream<TcpStream>,
    ) -> ParkOutcome<SecureStream<TcpStream>> {
        io_threads::restore_returned_socket(&mut stream);
        // A TLS socket cannot be parked, so it stays on the I/O thread that has accepted it.
        if let SecureStream::Distant(proxy, _) = &stream
            && proxy.identity.is_none()
        {
            proxy.recall();
            return ParkOutcome::NotYet(stream);
        }
        let SecureStream::Plain(socket, permit) = stream else { return ParkOutcome::Refused(stream) };
        let Ok(socket) = socket.into_std() else { return ParkOutcome::Lost };
        let number = EventData::new_u64(conn.0);
        if epoll::add(&self.epoll, &socket, number, EventFlags::IN | EventFlags::RDHUP).is_err() {
            return TcpStream::from_std(socket).map_or(ParkOutcome::Lost, |socket| {
                ParkOutcome::Refused(SecureStream::Plain(socket, permit))
            });
        }
        self.sockets.insert(conn, socket);
        self.permits.extend(permit.map(|permit| (conn, permit)));
        ParkOutcome::Done
    }

    fn take(&mut self, conn: ConnId) -> Option<io::Result<SecureStream<TcpStream>>> {
        let (socket, permit) = (self.sockets.remove(&conn)?, self.permits.remove(&conn));
        let taken = epoll::delete(&self.epoll, &socket).map_err(io::Error::from);
        let socket = taken.and_then(|()| TcpStream::from_std(socket));
        Some(socket.map(|socket| SecureStream::Plain(socket, permit)))
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConnId> {
        loop {
            if let Some(event) = self.events.pop() {
                return Poll::Ready(ConnId(event.data.u64()));
            }
            // An error means that the tokio runtime is shutting down.
            let Ok(mut ready) = ready!(self.epoll.poll_read_ready(context)) else { return Poll::Pending };
            let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
            let _ = epoll::wait(&self.epoll, spare_capacity(&mut self.events), Some(&at_once));
            if self.events.is_empty() {
                ready.clear_ready();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnId, EpollIdleSockets, IdleSockets as _, ParkOutcome, SecureStream, TcpStream};
    use crate::util::tasks::run;
    use std::future::poll_fn;
    use std::task::Poll;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[test]
    fn parked_socket_is_returned_with_its_unread_data() {
        run(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let mut idle_sockets = EpollIdleSockets::new().expect("an epoll instance");
            let mut clients = Vec::new();
            for number in 1..=3 {
                let address = listener.local_addr().expect("the listener is bound");
                clients.push(TcpStream::connect(address).await.expect("the listener accepts"));
                let (socket, _) = listener.accept().await.expect("a client");
                assert!(matches!(
                    idle_sockets.put(ConnId(number), SecureStream::Plain(socket, None)),
                    ParkOutcome::Done
                ));
            }
            let is_pending =
                poll_fn(|context| Poll::Ready(idle_sockets.poll_next(context).is_pending())).await;
            assert!(is_pending && idle_sockets.take(ConnId(4)).is_none());
            for (number, text) in [(2, "hello"), (1, ""), (3, "bye")] {
                let mut client = clients.remove(if number == 2 { 1 } else { 0 });
                client.write_all(text.as_bytes()).await.expect("the buffer has space");
                drop(client);
                assert_eq!(poll_fn(|context| idle_sockets.poll_next(context)).await, ConnId(number));
                let mut socket =
                    idle_sockets.take(ConnId(number)).expect("the socket is parked").expect("a socket");
                let mut received = String::new();
                socket.read_to_string(&mut received).await.expect("end of stream");
                assert_eq!(received, text);
            }
        });
    }
}
