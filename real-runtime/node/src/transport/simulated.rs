//! The network of a [simulated host](crate::simulation).

use super::{Listener, Net};
use crate::simulation::{SimListener, SimSocket, VirtualHost};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

pub(super) struct SimulatedNet(pub(super) Rc<dyn VirtualHost>);

impl Net for SimulatedNet {
    type Stream = Box<dyn SimSocket>;
    type Listener = Box<dyn SimListener>;

    async fn bind(&self, address: SocketAddr) -> io::Result<Self::Listener> {
        self.0.bind(address).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Self::Stream> {
        self.0.connect(address).await
    }
}

impl Listener for Box<dyn SimListener> {
    type Stream = Box<dyn SimSocket>;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.address()
    }

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.next().await
    }
}
