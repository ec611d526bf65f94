//! The network of a [simulated host](crate::simulation).

use super::{Listener, Net};
use crate::simulation::{Acceptor, Host, Socket};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

pub(super) struct SimulatedNet(pub(super) Rc<dyn Host>);

impl Net for SimulatedNet {
    type Stream = Box<dyn Socket>;
    type Listener = Box<dyn Acceptor>;

    async fn bind(&self, address: SocketAddr) -> io::Result<Self::Listener> {
        self.0.bind(address).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Self::Stream> {
        self.0.connect(address).await
    }
}

impl Listener for Box<dyn Acceptor> {
    type Stream = Box<dyn Socket>;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.address()
    }

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.next().await
    }
}
