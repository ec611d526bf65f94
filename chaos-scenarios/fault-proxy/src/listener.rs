//! A listener that can refuse connections for a while, like the port of a stopped broker.

use crate::sockets;
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};

const BACKLOG: i32 = 128;

pub(crate) struct ProxyListener {
    pub(crate) address: SocketAddr,
    /// `None` while connections are refused.
    pub(crate) socket: Option<TcpListener>,
    /// Holds the port meanwhile, so that no concurrent run gets it.
    reservation: Option<Socket>,
}

impl ProxyListener {
    pub(crate) fn open(address: SocketAddr) -> Result<Self, String> {
        let (socket, address) = sockets::listen(address)?;
        Ok(ProxyListener { address, socket: Some(socket), reservation: None })
    }

    /// Call this in every turn.
    pub(crate) fn set_listening(&mut self, is_listening: bool) -> io::Result<()> {
        if is_listening && self.socket.is_none() {
            let socket = self.reserve()?;
            socket.listen(BACKLOG)?;
            self.socket = Some(socket.into());
        } else if !is_listening {
            self.socket = None;
            self.reservation = match self.reserve() {
                // A starting child process has the old socket until its `exec`. The next turn tries again.
                Err(error) if error.kind() == ErrorKind::AddrInUse => None,
                reserved => Some(reserved?),
            };
        }
        Ok(())
    }

    fn reserve(&mut self) -> io::Result<Socket> {
        if let Some(socket) = self.reservation.take() {
            return Ok(socket);
        }
        let socket = Socket::new(Domain::for_address(self.address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&self.address.into())?;
        Ok(socket)
    }
}
