//! A network for dry runs, which tests whether addresses can be bound but never listens.
//!
//! No client can therefore connect to a dry run. On Linux, a node can even start concurrently,
//! because with `SO_REUSEADDR` only a listening socket blocks other binds of its address.

use quorate_common::address::Address;
use quorate_node::transport::{Listener, Net, TokioNet};
use socket2::{Domain, Protocol, Socket, Type};
use std::cell::RefCell;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use tokio::net::TcpStream;

/// A `Net` for dry runs, which tests each address by binding it and releasing it at once.
#[derive(Clone)]
pub(super) struct DryRunNet {
    /// Whether a node is running on this data directory. If so, bind errors for addresses in use or
    /// privileged ports are ignored.
    is_running: bool,
    /// The addresses probed so far. A real start would keep them bound, so an overlapping address
    /// is reported as in use.
    bound: Rc<RefCell<Vec<SocketAddr>>>,
}

/// An address whose test bind succeeded.
pub(super) struct DryRunListener(SocketAddr);

impl DryRunNet {
    pub(super) fn new(is_running: bool) -> Self {
        DryRunNet { is_running, bound: Rc::default() }
    }
}

impl Net for DryRunNet {
    type Stream = TcpStream;
    type Listener = DryRunListener;

    async fn bind(&self, address: SocketAddr) -> io::Result<DryRunListener> {
        if self.bound.borrow().iter().any(|other| overlap(address, *other)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        match socket.bind(&address.into()) {
            Err(error)
                if self.is_running
                    && matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) => {}
            bound => bound?,
        }
        self.bound.borrow_mut().push(address);
        Ok(DryRunListener(address))
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        TokioNet.connect(address).await
    }

    async fn look_up(&self, address: &Address) -> io::Result<Vec<SocketAddr>> {
        TokioNet.look_up(address).await
    }
}

impl Listener for DryRunListener {
    type Stream = TcpStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        pending().await
    }
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    let is_same_host = one.ip() == other.ip() || (has_wildcard && one.is_ipv4() == other.is_ipv4());
    is_same_host && one.port() == other.port() && one.port() != 0
}
