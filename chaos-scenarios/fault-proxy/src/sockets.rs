//! Non-blocking TCP sockets for the single-threaded loops of the proxy and the built-in broker.

use crate::transport::Transport;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::BorrowedFd;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

/// The longest wait for a socket, and so the resolution of all timers.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
const READ_BYTES: usize = 64 << 10;
/// A peer that leaves more than this unread is treated as closed.
const UNSENT_BYTES_MAX: usize = 64 << 20;

pub(crate) fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), String> {
    let bind = || {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        listener.local_addr().map(|address| (listener, address))
    };
    bind().map_err(|error| format!("cannot listen on {address}: {error}"))
}

/// A set of connections. The caller chooses their keys.
#[derive(Default)]
pub(crate) struct SocketSet {
    open: BTreeMap<u64, Socket>,
    buffer: Vec<u8>,
    /// The errors of TLS and WebSocket, each with the key of its connection.
    pub(crate) errors: Vec<(u64, String)>,
}

struct Socket {
    stream: TcpStream,
    transport: Transport,
}

/// The result of [`SocketSet::wait`].
pub(crate) struct ReadySockets {
    /// Whether each of the other descriptors is readable.
    pub(crate) others: Vec<bool>,
    /// The bytes read from each readable connection, in the order of the keys. No bytes mean that the
    /// connection has ended, and is removed.
    pub(crate) input: Vec<(u64, Vec<u8>)>,
}

impl SocketSet {
    pub(crate) fn insert(&mut self, key: u64, stream: TcpStream, transport: Transport) -> io::Result<()> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        self.open.insert(key, Socket { stream, transport });
        Ok(())
    }

    /// Writes `bytes`, unless the connection is closed.
    pub(crate) fn write(&mut self, key: u64, bytes: &[u8]) {
        if let Some(socket) = self.open.get_mut(&key) {
            self.errors.extend(socket.transport.send(bytes).err().map(|error| (key, error)));
            socket.flush();
        }
    }

    pub(crate) fn close(&mut self, key: u64) {
        self.open.remove(&key);
    }

    /// Waits for at most one tick until a connection or one of `others` is ready.
    pub(crate) fn wait(&mut self, others: &[BorrowedFd<'_>]) -> io::Result<ReadySockets> {
        let mut fds: Vec<PollFd<'_>> = others.iter().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
        fds.extend(self.open.values().map(|socket| {
            let write = if socket.transport.unsent.is_empty() { PollFlags::empty() } else { PollFlags::OUT };
            PollFd::new(&socket.stream, PollFlags::IN | write)
        }));
        match poll(&mut fds, Some(&TICK)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let mut is_ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        let mut is_socket_ready = is_ready.split_off(others.len()).into_iter();
        let mut input = Vec::new();
        self.buffer.resize(READ_BYTES, 0);
        self.open.retain(|key, socket| {
            let is_overfull = socket.transport.unsent.len() > UNSENT_BYTES_MAX;
            if is_socket_ready.next() != Some(true) && !is_overfull {
                return true;
            }
            socket.flush();
            let len = match socket.stream.read(&mut self.buffer) {
                _ if is_overfull => 0,
                Err(error) if is_transient(&error) => return true,
                // A reset ends the connection as a close does.
                read => read.unwrap_or(0),
            };
            let mut mqtt = Vec::new();
            let received = socket.transport.receive(&self.buffer[..len], &mut mqtt);
            socket.flush();
            let is_open = len > 0 && received == Ok(true);
            self.errors.extend(received.err().map(|error| (*key, error)));
            input.extend((!mqtt.is_empty()).then_some((*key, mqtt)));
            input.extend((!is_open).then_some((*key, Vec::new())));
            is_open
        });
        Ok(ReadySockets { others: is_ready, input })
    }
}

impl Socket {
    fn flush(&mut self) {
        if self.transport.unsent.is_empty() {
            return;
        }
        match self.stream.write(&self.transport.unsent) {
            Ok(len) => _ = self.transport.unsent.drain(..len),
            Err(error) if is_transient(&error) => {}
            // The next read reports the broken connection.
            Err(_) => self.transport.unsent.clear(),
        }
    }
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
